cluster:
  cgroups:
    uid-22:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342177280
      MemoryRequest: 1073741824
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:01:31Z"
      generateName: web-94aef-
      generation: 2
      labels:
        app: web
        pod-template-hash: 94aef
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
        time: "2026-01-05T12:01:31Z"
      name: web-94aef-21
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "47"
      uid: uid-22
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
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:01:31Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:01:33Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run23
        image: ""
        imageID: ""
        lastState: {}
        name: app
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
            startedAt: "2026-01-05T12:01:31Z"
      observedGeneration: 2
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:01:31Z"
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
    count: 5
    eventTime: null
    firstTimestamp: "2026-01-05T12:01:08Z"
    involvedObject:
      kind: ReplicaSet
      name: web-94aef
      namespace: shop
      uid: uid-4
    kind: Event
    lastTimestamp: "2026-01-05T12:01:27Z"
    message: 'Error creating: pods "web-94aef-18" is forbidden: ValidatingAdmissionPolicy
      ''house-rule'' with binding ''house-rule'' denied request: too much memory'
    metadata:
      creationTimestamp: "2026-01-05T12:01:08Z"
      generation: 1
      name: uid-4.FailedCreate
      namespace: shop
      resourceVersion: "35"
      uid: uid-14
    reason: FailedCreate
    reportingComponent: ""
    reportingInstance: ""
    source: {}
  - apiVersion: apps/v1
    kind: Deployment
    metadata:
      annotations:
        size.tidemark.dev/app: '{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:34Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true,"denial":{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"instead":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"reason":"pods
          \"web-94aef-18\" is forbidden: ValidatingAdmissionPolicy ''house-rule''
          with binding ''house-rule'' denied request: too much memory","time":"2026-01-05T12:01:30Z","until":"2026-01-05T13:01:30Z"},"served":{"memoryBytes":1073741824,"time":"2026-01-05T12:00:34Z"}}'
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 3
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
            f:replicas: {}
            f:selector: {}
            f:strategy:
              f:rollingUpdate:
                f:maxSurge: {}
                f:maxUnavailable: {}
              f:type: {}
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
        time: "2026-01-05T12:01:30Z"
      name: web
      namespace: shop
      resourceVersion: "48"
      uid: uid-3
    spec:
      replicas: 1
      selector:
        matchLabels:
          app: web
      strategy:
        rollingUpdate:
          maxSurge: 25%
          maxUnavailable: 25%
        type: RollingUpdate
      template:
        metadata:
          labels:
            app: web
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
    status:
      observedGeneration: 3
      readyReplicas: 1
      replicas: 1
      updatedReplicas: 1
  - apiVersion: apps/v1
    kind: ReplicaSet
    metadata:
      annotations:
        deployment.kubernetes.io/revision: "1"
        size.tidemark.dev/app: '{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:34Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true,"denial":{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"instead":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"reason":"pods
          \"web-94aef-18\" is forbidden: ValidatingAdmissionPolicy ''house-rule''
          with binding ''house-rule'' denied request: too much memory","time":"2026-01-05T12:01:30Z","until":"2026-01-05T13:01:30Z"},"served":{"memoryBytes":1073741824,"time":"2026-01-05T12:00:34Z"}}'
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 2
      labels:
        pod-template-hash: 94aef
      name: web-94aef
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: Deployment
        name: web
        uid: uid-3
      resourceVersion: "39"
      uid: uid-4
    spec:
      replicas: 1
      selector:
        matchLabels:
          app: web
      template:
        metadata:
          labels:
            app: web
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
    status:
      replicas: 0
  programs:
  - Pattern: shop/web-*/app
    Program:
      CPU: 100
      Lasts: 0
      Memory: 629145600
      Starts: 2000000000
  serial: 25
  time: "2026-01-05T12:01:33Z"
  version: 48
hasPast: false
newPod:
  app:
    CPULimit: 500
    CPURequest: 500
    MemoryLimit: 1073741824
    MemoryRequest: 1073741824
recommendations:
- current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:00Z"
  labels:
    kind: deployment
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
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
    replicas: 1
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  revision: "1767614400000000"
  service: shop/web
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
    kind: Deployment
    name: web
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
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:34Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: deployment
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 500
    memoryBytes: "1288490189"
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
  revision: "1767614434000000"
  service: shop/web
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
    kind: Deployment
    name: web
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
    replicas: 1
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:00:35.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:35.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: deployment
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
  revision: "1767614435250000"
  scalingReport:
    agent: simulated
    followUp: true
    outcome: SCALING_OUTCOME_APPLIED
    reportTime: "2026-01-05T12:01:31Z"
    revision: "1767614435250000"
  service: shop/web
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
    container: app
    kind: Deployment
    name: web
    namespace: shop
    uid: uid-3
signals:
- Metric: memory_kill_bytes
  Replica: web-94aef-5
  Service: shop/web
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
