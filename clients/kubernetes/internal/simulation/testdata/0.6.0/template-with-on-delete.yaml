cluster:
  cgroups:
    uid-5:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342181376
      MemoryRequest: 1342177280
    uid-10:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342181376
      MemoryRequest: 1342177280
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: db-
      generation: 3
      labels:
        app: db
        controller-revision-hash: 8a629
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
              k:{"name":"app"}:
                f:resources:
                  f:limits:
                    f:memory: {}
                  f:requests:
                    f:memory: {}
          f:status:
            f:containerStatuses: {}
            f:initContainerStatuses: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:01:02Z"
      name: db-0
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "41"
      uid: uid-5
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            cpu: 500m
            memory: 1310724Ki
          requests:
            cpu: 500m
            memory: 1310724Ki
      initContainers:
      - image: image:1
        name: migrate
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
          claimName: data-db-0
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:01Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:01:04Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1310724Ki
        containerID: containerd://run18
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run8
            exitCode: 137
            finishedAt: "2026-01-05T12:01:01Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:01Z"
        name: app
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
            startedAt: "2026-01-05T12:01:02Z"
      initContainerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run7
        image: ""
        imageID: ""
        lastState: {}
        name: migrate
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
            containerID: containerd://run7
            exitCode: 0
            finishedAt: "2026-01-05T12:00:01Z"
            reason: Completed
            startedAt: "2026-01-05T12:00:01Z"
      observedGeneration: 3
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:03Z"
      generateName: db-
      generation: 3
      labels:
        app: db
        controller-revision-hash: 8a629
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
              k:{"name":"app"}:
                f:resources:
                  f:limits:
                    f:memory: {}
                  f:requests:
                    f:memory: {}
          f:status:
            f:containerStatuses: {}
            f:initContainerStatuses: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:01:02Z"
      name: db-1
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "42"
      uid: uid-10
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            cpu: 500m
            memory: 1310724Ki
          requests:
            cpu: 500m
            memory: 1310724Ki
      initContainers:
      - image: image:1
        name: migrate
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
          claimName: data-db-1
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:03Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:01:04Z"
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
            finishedAt: "2026-01-05T12:01:01Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:03Z"
        name: app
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
            startedAt: "2026-01-05T12:01:02Z"
      initContainerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run12
        image: ""
        imageID: ""
        lastState: {}
        name: migrate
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
            containerID: containerd://run12
            exitCode: 0
            finishedAt: "2026-01-05T12:00:03Z"
            reason: Completed
            startedAt: "2026-01-05T12:00:03Z"
      observedGeneration: 3
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:03Z"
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
      resourceVersion: "7"
      uid: uid-6
    spec: {}
    status: {}
  - apiVersion: v1
    kind: PersistentVolume
    metadata:
      creationTimestamp: "2026-01-05T12:00:03Z"
      generation: 1
      name: pvc-uid-9
      resourceVersion: "15"
      uid: uid-11
    spec: {}
    status: {}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 1
      name: data-db-0
      namespace: shop
      resourceVersion: "8"
      uid: uid-4
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-4
    status: {}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      creationTimestamp: "2026-01-05T12:00:03Z"
      generation: 1
      name: data-db-1
      namespace: shop
      resourceVersion: "16"
      uid: uid-9
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-9
    status: {}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
      annotations:
        size.tidemark.dev/app: '{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"time":"2026-01-05T12:01:03Z","previous":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"rollback":{"resources":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}}},"main":true,"ownInit":{"migrate":[false,true]},"served":{"memoryBytes":1073741824,"time":"2026-01-05T12:01:01Z"}}'
        tidemark.dev/template-size: 500m CPU, 1342177280 bytes
        time.tidemark.dev/template-size: "2026-01-05T12:01:03Z"
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 2
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              f:tidemark.dev/template-size: {}
              f:time.tidemark.dev/template-size: {}
          f:spec:
            f:template:
              f:metadata:
                f:annotations:
                  f:tidemark.dev/revision: {}
              f:spec:
                f:containers:
                  k:{"name":"app"}:
                    .: {}
                    f:name: {}
                    f:resources:
                      f:limits:
                        f:cpu: {}
                        f:memory: {}
                      f:requests:
                        f:cpu: {}
                        f:memory: {}
        manager: tidemark-agent
        operation: Apply
        time: "2026-01-05T12:01:03Z"
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
            f:podManagementPolicy: {}
            f:replicas: {}
            f:selector: {}
            f:template:
              f:metadata:
                f:labels:
                  .: {}
                  f:app: {}
              f:spec:
                f:containers:
                  k:{"name":"app"}:
                    .: {}
                    f:image: {}
                    f:name: {}
                    f:resources:
                      .: {}
                      f:limits:
                        .: {}
                        f:cpu: {}
                      f:requests:
                        .: {}
                        f:cpu: {}
                f:initContainers:
                  .: {}
                  k:{"name":"migrate"}:
                    .: {}
                    f:image: {}
                    f:name: {}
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
            f:updateStrategy:
              f:type: {}
            f:volumeClaimTemplates: {}
        manager: kubectl
        operation: Update
        time: "2026-01-05T12:00:00Z"
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              .: {}
              f:size.tidemark.dev/app: {}
        manager: tidemark-agent-notes
        operation: Update
        time: "2026-01-05T12:01:03Z"
      name: db
      namespace: shop
      resourceVersion: "43"
      uid: uid-3
    spec:
      podManagementPolicy: OrderedReady
      replicas: 2
      selector:
        matchLabels:
          app: db
      serviceName: ""
      template:
        metadata:
          annotations:
            tidemark.dev/revision: "1767614461000000"
          labels:
            app: db
        spec:
          containers:
          - image: image:1
            name: app
            resources:
              limits:
                cpu: 500m
                memory: 1280Mi
              requests:
                cpu: 500m
                memory: 1280Mi
          initContainers:
          - image: image:1
            name: migrate
            resources:
              limits:
                cpu: 500m
                memory: 1280Mi
              requests:
                cpu: 500m
                memory: 1280Mi
      updateStrategy:
        type: OnDelete
      volumeClaimTemplates:
      - metadata:
          name: data
        spec:
          resources: {}
          storageClassName: network
        status: {}
    status:
      availableReplicas: 0
      currentRevision: 8a629
      observedGeneration: 2
      readyReplicas: 2
      replicas: 2
      updateRevision: "61106"
  programs:
  - Pattern: shop/db-*/app
    Program:
      CPU: 100
      Lasts: 5000000000
      Memory: 1153433600
      Starts: 2000000000
  serial: 25
  time: "2026-01-05T12:01:34Z"
  version: 43
hasPast: false
newPod:
  app:
    CPULimit: 500
    CPURequest: 500
    MemoryLimit: 1342177280
    MemoryRequest: 1342177280
  migrate:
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
  evaluateTime: "2026-01-05T12:00:00Z"
  labels:
    kind: statefulset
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
  revision: "1767614400000000"
  service: shop/db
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
    container: app
    kind: StatefulSet
    name: db
    namespace: shop
    uid: uid-3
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
    kind: statefulset
    tidemark.dev/init-follows: migrate
    tidemark.dev/init-reserves-memory: migrate=1342177280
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
  service: shop/db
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
    container: app
    kind: StatefulSet
    name: db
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
  dataTime: "2026-01-05T12:01:01Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:01:01Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: statefulset
    tidemark.dev/init-follows: migrate
    tidemark.dev/init-reserves-memory: migrate=1342177280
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
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:01 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614461000000"
  service: shop/db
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
    container: app
    kind: StatefulSet
    name: db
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
  dataTime: "2026-01-05T12:01:02.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:01:02.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: statefulset
    tidemark.dev/init-follows: migrate
    tidemark.dev/init-reserves-memory: migrate=1342177280
  lastChange:
    changeTime: "2026-01-05T12:01:02Z"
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
  - code: INIT_RESERVES
    message: its pods reserve 1.25 GiB for the init container "migrate", so less would
      free nothing until that requests less, or has the same resources as this container
  - code: KILLED_FOR_MEMORY
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:01 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614462250000"
  scalingReport:
    agent: simulated
    message: 'StatefulSet shop/db: the pod db-0 is being resized'
    outcome: SCALING_OUTCOME_DEFERRED
    reportTime: "2026-01-05T12:01:03Z"
    revision: "1767614461000000"
  service: shop/db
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
    container: app
    kind: StatefulSet
    name: db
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
  dataTime: "2026-01-05T12:01:03.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:01:03.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: statefulset
    tidemark.dev/init-follows: migrate
  lastChange:
    changeTime: "2026-01-05T12:01:02Z"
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
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:01 UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614463250000"
  scalingReport:
    agent: simulated
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:01:05.100Z"
    revision: "1767614461000000"
  service: shop/db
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
    container: app
    kind: StatefulSet
    name: db
    namespace: shop
    uid: uid-3
signals:
- Metric: memory_kill_bytes
  Replica: db-0
  Service: shop/db
  Time: "2026-01-05T12:01:01Z"
  Value: 1073741824
- Metric: memory_kill_bytes
  Replica: db-1
  Service: shop/db
  Time: "2026-01-05T12:01:01Z"
  Value: 1073741824
