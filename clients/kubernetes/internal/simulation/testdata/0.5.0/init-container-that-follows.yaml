cluster:
  cgroups:
    uid-7:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342181376
      MemoryRequest: 1073741824
    uid-24:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342177280
      MemoryRequest: 1342177280
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      annotations:
        init.tidemark.dev/bootstrap-controller: memory
      creationTimestamp: "2026-01-05T12:01:09Z"
      generateName: pg-
      generation: 1
      labels:
        cnpg.io/cluster: pg
        controller-revision-hash: 48d84
      managedFields:
      - apiVersion: v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:ownerReferences: {}
        manager: kube-controller-manager
        operation: Update
        time: "1970-01-01T00:00:01Z"
      name: pg-0
      namespace: shop
      ownerReferences:
      - apiVersion: postgresql.cnpg.io/v1
        blockOwnerDeletion: true
        controller: true
        kind: Cluster
        name: pg
        uid: uid-3
      resourceVersion: "45"
      uid: uid-24
    spec:
      containers:
      - name: postgres
        resources:
          limits:
            cpu: 500m
            memory: 1280Mi
          requests:
            cpu: 500m
            memory: 1280Mi
      initContainers:
      - name: bootstrap-controller
        resources:
          limits:
            cpu: 500m
            memory: 1280Mi
          requests:
            cpu: 500m
            memory: 1280Mi
      nodeName: node-0
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: data-pg-0
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:01:09Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:01:11Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run26
        image: ""
        imageID: ""
        lastState: {}
        name: postgres
        ready: true
        resources:
          limits:
            cpu: 500m
            memory: 1280Mi
          requests:
            cpu: 500m
            memory: 1280Mi
        restartCount: 0
        state:
          running:
            startedAt: "2026-01-05T12:01:09Z"
      initContainerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run25
        image: ""
        imageID: ""
        lastState: {}
        name: bootstrap-controller
        ready: true
        resources:
          limits:
            cpu: 500m
            memory: 1280Mi
          requests:
            cpu: 500m
            memory: 1280Mi
        restartCount: 0
        state:
          terminated:
            containerID: containerd://run25
            exitCode: 0
            finishedAt: "2026-01-05T12:01:09Z"
            reason: Completed
            startedAt: "2026-01-05T12:01:09Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:01:09Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: pg-
      generation: 3
      labels:
        cnpg.io/cluster: pg
        controller-revision-hash: 48d84
      managedFields:
      - apiVersion: v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:ownerReferences: {}
        manager: kube-controller-manager
        operation: Update
        time: "1970-01-01T00:00:01Z"
      - apiVersion: v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
            f:containers:
              k:{"name":"postgres"}:
                f:resources:
                  f:limits:
                    f:memory: {}
                  f:requests:
                    f:memory: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:00:35Z"
      name: pg-1
      namespace: shop
      ownerReferences:
      - apiVersion: postgresql.cnpg.io/v1
        blockOwnerDeletion: true
        controller: true
        kind: Cluster
        name: pg
        uid: uid-3
      resourceVersion: "37"
      uid: uid-7
    spec:
      containers:
      - name: postgres
        resources:
          limits:
            cpu: 500m
            memory: 1310724Ki
          requests:
            cpu: 500m
            memory: 1310724Ki
      initContainers:
      - name: bootstrap-controller
        resources:
          limits:
            cpu: 500m
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 1Gi
      nodeName: node-0
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: data-pg-1
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:01Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:37Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1310724Ki
        containerID: containerd://run19
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run13
            exitCode: 137
            finishedAt: "2026-01-05T12:00:34Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:01Z"
        name: postgres
        ready: true
        resources:
          limits:
            cpu: 500m
            memory: 1310724Ki
          requests:
            cpu: 500m
            memory: 1310724Ki
        restartCount: 1
        state:
          running:
            startedAt: "2026-01-05T12:00:35Z"
      initContainerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run12
        image: ""
        imageID: ""
        lastState: {}
        name: bootstrap-controller
        ready: true
        resources:
          limits:
            cpu: 500m
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 1Gi
        restartCount: 0
        state:
          terminated:
            containerID: containerd://run12
            exitCode: 0
            finishedAt: "2026-01-05T12:00:01Z"
            reason: Completed
            startedAt: "2026-01-05T12:00:01Z"
      observedGeneration: 3
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Node
    metadata:
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 1
      labels:
        kubernetes.io/hostname: node-0
        topology.kubernetes.io/zone: a
      name: node-0
      resourceVersion: "1"
      uid: uid-1
    spec: {}
    status:
      addresses:
      - address: node-0
        type: Hostname
      allocatable:
        cpu: "16"
        memory: 16Gi
        pods: "110"
      daemonEndpoints:
        kubeletEndpoint:
          Port: 10250
      nodeInfo:
        architecture: ""
        bootID: ""
        containerRuntimeVersion: ""
        kernelVersion: ""
        kubeProxyVersion: ""
        kubeletVersion: v1.34.3
        machineID: ""
        operatingSystem: ""
        osImage: ""
        systemUUID: ""
  - apiVersion: v1
    kind: Namespace
    metadata:
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 1
      name: shop
      resourceVersion: "2"
      uid: uid-2
    spec: {}
    status: {}
  - apiVersion: v1
    kind: PersistentVolume
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 1
      name: pvc-uid-4
      resourceVersion: "9"
      uid: uid-8
    spec: {}
    status: {}
  - apiVersion: v1
    kind: PersistentVolume
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 1
      name: pvc-uid-6
      resourceVersion: "13"
      uid: uid-11
    spec: {}
    status: {}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 1
      name: data-pg-0
      namespace: shop
      resourceVersion: "10"
      uid: uid-4
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-4
    status: {}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 1
      name: data-pg-1
      namespace: shop
      resourceVersion: "14"
      uid: uid-6
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-6
    status: {}
  - apiVersion: postgresql.cnpg.io/v1
    kind: Cluster
    metadata:
      annotations:
        size.tidemark.dev/postgres: '{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:34Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true}'
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 1
      managedFields:
      - apiVersion: postgresql.cnpg.io/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
            .: {}
            f:instances: {}
            f:primaryUpdateMethod: {}
            f:primaryUpdateStrategy: {}
            f:resources:
              .: {}
              f:limits:
                .: {}
                f:cpu: {}
                f:memory: {}
              f:requests:
                .: {}
                f:cpu: {}
                f:memory: {}
        manager: kubectl
        operation: Apply
        time: "2026-01-05T12:00:00Z"
      - apiVersion: postgresql.cnpg.io/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              .: {}
              f:size.tidemark.dev/postgres: {}
        manager: tidemark-agent-notes
        operation: Update
        time: "2026-01-05T12:00:34Z"
      name: pg
      namespace: shop
      resourceVersion: "46"
      uid: uid-3
    spec:
      instances: 2
      primaryUpdateMethod: switchover
      primaryUpdateStrategy: unsupervised
      resources:
        limits:
          cpu: 500m
          memory: 1Gi
        requests:
          cpu: 500m
          memory: 1Gi
    status:
      phase: Cluster in healthy state
  programs:
  - Pattern: shop/pg-*/postgres
    Program:
      CPU: 100
      Lasts: 5000000000
      Memory: 1153433600
      Starts: 2000000000
  serial: 26
  time: "2026-01-05T12:01:11Z"
  version: 46
hasPast: false
newPod:
  bootstrap-controller:
    CPULimit: 500
    CPURequest: 500
    MemoryLimit: 1342177280
    MemoryRequest: 1342177280
  postgres:
    CPULimit: 500
    CPURequest: 500
    MemoryLimit: 1342177280
    MemoryRequest: 1342177280
recommendations:
- current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:01.250Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/labels-missing: custom-resource
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  policy: default
  reasons:
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  - code: NO_DATA
    message: no memory usage data in the last 8 days
  recommended:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  revision: "1767614401250000"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_NO_DATA
  target:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  targetLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  triggers:
  - TRIGGER_PERIODIC
  workload:
    container: postgres
    kind: Cluster
    name: pg
    namespace: shop
    uid: uid-3
- adjustments:
  - cause: KILLED_FOR_MEMORY
    resource: memory
    urgent: true
  current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  dataTime: "2026-01-05T12:00:34Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:34Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/labels-missing: custom-resource
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  need:
    cpuMillis: 500
    memoryBytes: "1288490189"
    replicas: 2
  policy: default
  reasons:
  - code: KILLED_FOR_MEMORY
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:00 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614434000000"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  targetLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  triggers:
  - TRIGGER_SIGNAL
  workload:
    container: postgres
    kind: Cluster
    name: pg
    namespace: shop
    uid: uid-3
- current:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:00:35.250Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:35.250Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/labels-missing: custom-resource
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  reasons:
  - code: KILLED_FOR_MEMORY
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:00 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614435250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36.050Z"
    revision: "1767614434000000"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  targetLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  triggers:
  - TRIGGER_PERIODIC
  workload:
    container: postgres
    kind: Cluster
    name: pg
    namespace: shop
    uid: uid-3
- current:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:01:07.250Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:01:07.250Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/labels-missing: custom-resource
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 1
  policy: default
  reasons:
  - code: KILLED_FOR_MEMORY
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:00 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 1
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614467250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36.050Z"
    revision: "1767614434000000"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 1
  targetLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  triggers:
  - TRIGGER_PERIODIC
  workload:
    container: postgres
    kind: Cluster
    name: pg
    namespace: shop
    uid: uid-3
- current:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:01:09.250Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:01:09.250Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/labels-missing: custom-resource
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  meanReplicas: 1.9705882352941178
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  reasons:
  - code: KILLED_FOR_MEMORY
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:00 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614469250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36.050Z"
    revision: "1767614434000000"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  targetLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  triggers:
  - TRIGGER_PERIODIC
  workload:
    container: postgres
    kind: Cluster
    name: pg
    namespace: shop
    uid: uid-3
signals:
- Metric: memory_kill_bytes
  Replica: pg-1
  Service: shop/pg
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
- Metric: memory_kill_bytes
  Replica: pg-0
  Service: shop/pg
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
