cluster:
  cgroups:
    uid-26:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342177280
      MemoryRequest: 1342177280
    uid-29:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342177280
      MemoryRequest: 1342177280
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:10:45Z"
      generateName: pg-
      generation: 1
      labels:
        cnpg.io/cluster: pg
        controller-revision-hash: e0b3c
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
      resourceVersion: "55"
      uid: uid-29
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
        lastTransitionTime: "2026-01-05T12:10:45Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:10:47Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run31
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
            startedAt: "2026-01-05T12:10:45Z"
      initContainerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run30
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
            containerID: containerd://run30
            exitCode: 0
            finishedAt: "2026-01-05T12:10:45Z"
            reason: Completed
            startedAt: "2026-01-05T12:10:45Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:10:45Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:10:41Z"
      generateName: pg-
      generation: 1
      labels:
        cnpg.io/cluster: pg
        controller-revision-hash: e0b3c
      managedFields:
      - apiVersion: v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:ownerReferences: {}
        manager: kube-controller-manager
        operation: Update
        time: "1970-01-01T00:00:01Z"
      name: pg-1
      namespace: shop
      ownerReferences:
      - apiVersion: postgresql.cnpg.io/v1
        blockOwnerDeletion: true
        controller: true
        kind: Cluster
        name: pg
        uid: uid-3
      resourceVersion: "49"
      uid: uid-26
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
          claimName: data-pg-1
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:10:41Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:10:43Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run28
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
            startedAt: "2026-01-05T12:10:41Z"
      initContainerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run27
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
            containerID: containerd://run27
            exitCode: 0
            finishedAt: "2026-01-05T12:10:41Z"
            reason: Completed
            startedAt: "2026-01-05T12:10:41Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:10:41Z"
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
        field.tidemark.dev/1377ac5c: '{"field":"spec.resources","from":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"to":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"time":"2026-01-05T12:10:38Z"}'
        size.tidemark.dev/postgres: '{"goal":{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"revision":1767614434000001},"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"origin":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:10:38Z","main":true}'
        tidemark.dev/hand-over: resources
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 2
      managedFields:
      - apiVersion: postgresql.cnpg.io/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              .: {}
              f:tidemark.dev/hand-over: {}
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
              f:requests:
                .: {}
                f:cpu: {}
        manager: kubectl
        operation: Apply
        time: "2026-01-05T12:00:00Z"
      - apiVersion: postgresql.cnpg.io/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              f:field.tidemark.dev/1377ac5c: {}
          f:spec:
            f:resources:
              f:limits:
                f:memory: {}
              f:requests:
                f:memory: {}
        manager: tidemark-agent
        operation: Update
        time: "2026-01-05T12:10:38Z"
      - apiVersion: postgresql.cnpg.io/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              f:size.tidemark.dev/postgres: {}
        manager: tidemark-agent-notes
        operation: Update
        time: "2026-01-05T12:10:39Z"
      name: pg
      namespace: shop
      resourceVersion: "56"
      uid: uid-3
    spec:
      instances: 2
      primaryUpdateMethod: switchover
      primaryUpdateStrategy: unsupervised
      resources:
        limits:
          cpu: 500m
          memory: 1280Mi
        requests:
          cpu: 500m
          memory: 1280Mi
    status:
      phase: Cluster in healthy state
  programs:
  - Pattern: shop/pg-*/postgres
    Program:
      CPU: 100
      Lasts: 5000000000
      Memory: 1153433600
      Starts: 2000000000
  serial: 31
  time: "2026-01-05T12:11:39Z"
  version: 56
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
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:01.250Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  summary:
    code: NO_DATA
    sentence: 'Keeps its size for now: its typical CPU usage is not known yet.'
    state: Learning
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
- causes:
  - obstacle:
      code: MISSING_DATA
      message: too little of its usage is known
    reason:
      code: NEEDS_LESS_MEMORY
      message: it used at most 600Mi
    resource: memory
  current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  dataTime: "2026-01-05T12:00:34Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:34Z"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
  provisional:
    cpuMillis: 500
    memoryBytes: "738197504"
    replicas: 2
  reasons:
  - code: MISSING_DATA
    message: 'no scale-down of memory: no usage data in the last 8 days; it waits
      until all replicas have reported usage for the last 3 hours, and for 90 % of
      the last 8 days'
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  revision: "1767614434000000"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_HELD
  summary:
    code: MISSING_DATA
    sentence: Would lower memory from 1Gi to about 704Mi because it used at most 600Mi,
      but too little of its usage is known.
    state: Learning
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
  causes:
  - reason:
      code: KILLED_FOR_MEMORY
      message: it was OOM-killed at 1Gi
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
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:34Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1288490189"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raising memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Resizing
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
- causes:
  - obstacle:
      code: KILLED_FOR_MEMORY
      message: it was OOM-killed at 1Gi
    reason:
      code: NEEDS_LESS_MEMORY
      message: it used at most 600Mi
    resource: memory
  current:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:00:35.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:35.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:10:00Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:10:00Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767615000000000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
  dataTime: "2026-01-05T12:10:39.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:10:39.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767615039250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
  dataTime: "2026-01-05T12:10:41.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:10:41.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824,e0b3c
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  meanReplicas: 1.996875
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767615041250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
  dataTime: "2026-01-05T12:10:43.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:10:43.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824,e0b3c
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  meanReplicas: 1.9968847352024923
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767615043250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
  dataTime: "2026-01-05T12:10:45.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:10:45.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824,e0b3c
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  meanReplicas: 1.9937888198757765
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767615045250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:10:46.500Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:10:46.500Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: 48d84=1073741824,e0b3c~1207959552
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  meanReplicas: 1.9938008523827975
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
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
  revision: "1767615046500000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:11:11Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:11:11Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: cluster
    tidemark.dev/init-follows: bootstrap-controller
    tidemark.dev/releases: e0b3c~1207959552
    tidemark.dev/setting-in-request: "true"
    tidemark.dev/stateful: "true"
  lastChange:
    changeTime: "2026-01-05T12:00:35Z"
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
  meanReplicas: 1.9940276222471072
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  policy: default
  policyDisruption: DISRUPTION_ROLLING
  reasons:
  - code: KILLED_FOR_MEMORY
    message: its release 48d84 was OOM-killed at a limit of 1 GiB on 5 Jan 12:00 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767615071000000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:00:36Z"
    revision: "1767614434000001"
  service: shop/pg
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: KILLED_FOR_MEMORY
    sentence: Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi.
    state: Sized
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
  Replica: pg-0
  Service: shop/pg
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
- Metric: memory_kill_bytes
  Replica: pg-1
  Service: shop/pg
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
