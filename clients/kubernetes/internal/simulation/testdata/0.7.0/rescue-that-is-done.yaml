cluster:
  cgroups:
    uid-6:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342181376
      MemoryRequest: 1073741824
    uid-8:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1342181376
      MemoryRequest: 1073741824
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-94aef-
      generation: 3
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
        time: "2026-01-05T12:00:35Z"
      name: web-94aef-5
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "34"
      uid: uid-6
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
      nodeName: node-0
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
        containerID: containerd://run15
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run9
            exitCode: 137
            finishedAt: "2026-01-05T12:00:34Z"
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
            startedAt: "2026-01-05T12:00:35Z"
      observedGeneration: 3
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-94aef-
      generation: 3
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
        time: "2026-01-05T12:00:35Z"
      name: web-94aef-7
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "35"
      uid: uid-8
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
      nodeName: node-0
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
        containerID: containerd://run16
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run10
            exitCode: 137
            finishedAt: "2026-01-05T12:00:34Z"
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
            startedAt: "2026-01-05T12:00:35Z"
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
  - apiVersion: apps/v1
    kind: Deployment
    metadata:
      annotations:
        size.tidemark.dev/app: '{"goal":{"size":{"limits":{"memory":"1280Mi"},"requests":{"memory":"1280Mi"}},"revision":1767614434000001},"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:34Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true}'
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 2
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
        time: "2026-01-05T12:00:34Z"
      name: web
      namespace: shop
      resourceVersion: "36"
      uid: uid-3
    spec:
      replicas: 2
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
      observedGeneration: 2
      readyReplicas: 2
      replicas: 2
      updatedReplicas: 2
  - apiVersion: apps/v1
    kind: ReplicaSet
    metadata:
      annotations:
        deployment.kubernetes.io/revision: "1"
        size.tidemark.dev/app: '{"goal":{"size":{"limits":{"memory":"1280Mi"},"requests":{"memory":"1280Mi"}},"revision":1767614434000001},"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:34Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true}'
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
      resourceVersion: "26"
      uid: uid-4
    spec:
      replicas: 2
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
      Lasts: 5000000000
      Memory: 1153433600
      Starts: 2000000000
  serial: 20
  time: "2026-01-05T12:01:07Z"
  version: 36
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
    replicas: 2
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
    replicas: 2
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
    kind: deployment
    tidemark.dev/releases: 94aef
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
    replicas: 2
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
    kind: deployment
    tidemark.dev/releases: 94aef=1073741824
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
  service: shop/web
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
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  dataTime: "2026-01-05T12:00:34Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:34Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: deployment
    tidemark.dev/releases: 94aef=1073741824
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
    replicas: 2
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
    replicas: 2
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  dataTime: "2026-01-05T12:00:35.250Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:35.250Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: deployment
    tidemark.dev/releases: 94aef=1073741824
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
    replicas: 2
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
  Replica: web-94aef-7
  Service: shop/web
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
- Metric: memory_kill_bytes
  Replica: web-94aef-5
  Service: shop/web
  Time: "2026-01-05T12:00:34Z"
  Value: 1073741824
