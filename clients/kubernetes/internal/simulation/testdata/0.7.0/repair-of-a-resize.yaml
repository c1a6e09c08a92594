cluster:
  cgroups:
    uid-5:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: db-
      generation: 2
      labels:
        app: db
        controller-revision-hash: 4b154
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
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:00:34Z"
      name: db-0
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "18"
      uid: uid-5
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
        lastTransitionTime: "2026-01-05T12:00:34Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run10
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run7
            exitCode: 137
            finishedAt: "2026-01-05T12:00:34Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:01Z"
        name: app
        ready: false
        resources:
          limits:
            cpu: 500m
            memory: 1280Mi
          requests:
            cpu: 500m
            memory: 1280Mi
        restartCount: 1
        state:
          terminated:
            containerID: containerd://run10
            exitCode: 137
            finishedAt: "2026-01-05T12:00:35Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:35Z"
      observedGeneration: 2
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
      resourceVersion: "7"
      uid: uid-6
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
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
      annotations:
        size.tidemark.dev/app: '{"goal":{"size":{"limits":{"memory":"1280Mi"},"requests":{"memory":"1280Mi"}},"revision":1767614434000001},"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:34Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true}'
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 1
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
            f:podManagementPolicy: {}
            f:replicas: {}
            f:selector: {}
            f:serviceName: {}
            f:template:
              f:metadata:
                f:labels:
                  f:app: {}
              f:spec:
                f:containers:
                  k:{"name":"app"}:
                    .: {}
                    f:image: {}
                    f:name: {}
                    f:resources:
                      f:limits:
                        f:cpu: {}
                        f:memory: {}
                      f:requests:
                        f:cpu: {}
                        f:memory: {}
            f:updateStrategy:
              f:type: {}
            f:volumeClaimTemplates: {}
        manager: kubectl
        operation: Apply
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
        time: "2026-01-05T12:00:34Z"
      name: db
      namespace: shop
      resourceVersion: "16"
      uid: uid-3
    spec:
      podManagementPolicy: OrderedReady
      replicas: 1
      selector:
        matchLabels:
          app: db
      serviceName: ""
      template:
        metadata:
          labels:
            app: db
        spec:
          containers:
          - image: image:1
            name: app
            resources:
              limits:
                cpu: 500m
                memory: 1Gi
              requests:
                cpu: 500m
                memory: 1Gi
      updateStrategy:
        type: RollingUpdate
      volumeClaimTemplates:
      - metadata:
          name: data
        spec:
          resources: {}
          storageClassName: network
        status: {}
    status:
      availableReplicas: 0
      currentRevision: 4b154
      observedGeneration: 1
      replicas: 1
      updateRevision: 4b154
      updatedReplicas: 1
  programs:
  - Pattern: shop/db-*/app
    Program:
      CPU: 100
      Lasts: 0
      Memory: 1153433600
      Starts: 2000000000
  serial: 10
  time: "2026-01-05T12:00:35Z"
  version: 18
hasPast: false
newPod:
  app:
    CPULimit: 500
    CPURequest: 500
    MemoryLimit: 1342177280
    MemoryRequest: 1342177280
recommendations:
- current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:00Z"
  labels:
    kind: statefulset
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_NONE
  reasons:
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  - code: NO_DATA
    message: no memory usage data in the last 8 days
  recommended:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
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
    replicas: 1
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
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:01.250Z"
  labels:
    kind: statefulset
    tidemark.dev/releases: 4b154
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_NONE
  reasons:
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  - code: NO_DATA
    message: no memory usage data in the last 8 days
  recommended:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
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
    replicas: 1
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
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  dataTime: "2026-01-05T12:00:34Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:34Z"
  labels:
    kind: statefulset
    tidemark.dev/releases: 4b154=1073741824
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_NONE
  provisional:
    cpuMillis: 500
    memoryBytes: "738197504"
    replicas: 1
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
    replicas: 1
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  revision: "1767614434000000"
  service: shop/db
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
    replicas: 1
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
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  dataTime: "2026-01-05T12:00:34Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:34Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: statefulset
    tidemark.dev/releases: 4b154=1073741824
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1288490189"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_NONE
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
  revision: "1767614434000001"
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
    replicas: 1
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
signals:
- Metric: memory_kill_bytes
  Replica: db-0
  Service: shop/db
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
