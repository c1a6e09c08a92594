cluster:
  cgroups:
    uid-6:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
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
                    f:cpu: {}
                  f:requests:
                    f:cpu: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:00:47Z"
      name: web-94aef-5
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "22"
      uid: uid-6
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
      nodeName: node-0
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:01Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:03Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run7
        image: ""
        imageID: ""
        lastState: {}
        name: app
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
          running:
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
  - apiVersion: apps/v1
    kind: Deployment
    metadata:
      annotations:
        size.tidemark.dev/app: '{"goal":{"lentCPU":{"limits":{"cpu":"1"},"requests":{"cpu":"1"}},"revision":1767614446500000},"size":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:46Z","main":true,"temporaryFailure":{"size":{"limits":{"cpu":"1"},"requests":{"cpu":"1"}},"reason":"the
          node of the pod web-94aef-5 has refused the resize (Resize is infeasible
          for Guaranteed Pods alongside CPU Manager policy \"static\")","until":"2026-01-05T13:00:47Z","nodes":["node-0"]}}'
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
        time: "2026-01-05T12:00:47Z"
      name: web
      namespace: shop
      resourceVersion: "24"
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
        size.tidemark.dev/app: '{"goal":{"lentCPU":{"limits":{"cpu":"1"},"requests":{"cpu":"1"}},"revision":1767614446500000},"size":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:46Z","main":true,"temporaryFailure":{"size":{"limits":{"cpu":"1"},"requests":{"cpu":"1"}},"reason":"the
          node of the pod web-94aef-5 has refused the resize (Resize is infeasible
          for Guaranteed Pods alongside CPU Manager policy \"static\")","until":"2026-01-05T13:00:47Z","nodes":["node-0"]}}'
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
      resourceVersion: "23"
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
      CPU: 1500
      Lasts: 0
      Memory: 629145600
      Starts: 2000000000
  serial: 13
  time: "2026-01-05T12:00:58Z"
  version: 24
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
- current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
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
  - cause: CPU_AT_LIMIT
    resource: cpu
    temporary: true
    urgent: true
  causes:
  - reason:
      code: CPU_AT_LIMIT
      message: it was throttled at 500m
    resource: cpu
    urgent: true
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
  dataTime: "2026-01-05T12:00:46.500Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:46.500Z"
  labels:
    kind: deployment
    tidemark.dev/releases: 94aef
  lastingCpu:
    current:
      limitMillis: 500
      requestMillis: 500
    recommended:
      limitMillis: 500
      requestMillis: 500
    target:
      limitMillis: 500
      requestMillis: 500
  modes:
    cpu: MODE_ENFORCE
    memory: MODE_ENFORCE
  need:
    cpuMillis: 1000
    memoryBytes: "1073741824"
    replicas: 1
  policy: default
  policyDisruption: DISRUPTION_ROLLING
  provisional:
    cpuMillis: 500
    memoryBytes: "738197504"
    replicas: 1
  reasons:
  - code: CPU_AT_LIMIT
    message: it was throttled at its CPU limit of 0.5 cores on 5 Jan 12:00 UTC
  - code: MISSING_DATA
    message: 'no scale-down of memory: no usage data in the last 8 days; it waits
      until all replicas have reported usage for the last 3 hours, and for 90 % of
      the last 8 days'
  recommended:
    cpuMillis: 1000
    memoryBytes: "1073741824"
    replicas: 1
  recommendedLimits:
    cpuMillis: 1000
    memoryBytes: "1073741824"
  revision: "1767614446500000"
  scalingReport:
    agent: simulated
    constraint: node node-0
    message: 'Deployment shop/web: it gets 500m of cpu instead of 1: the node of the
      pod web-94aef-5 has refused the resize (Resize is infeasible for Guaranteed
      Pods alongside CPU Manager policy "static"); to make room, move another pod
      off the node or lower its cpu request'
    outcome: SCALING_OUTCOME_REFUSED
    reportTime: "2026-01-05T12:00:47Z"
    revision: "1767614446500000"
  service: shop/web
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: CONSTRAINED
    sentence: 'Would raise CPU from 500m to 1 core because it was throttled at 500m,
      but it gets 500m of cpu instead of 1: the node of the pod web-94aef-5 has refused
      the resize (Resize is infeasible for Guaranteed Pods alongside CPU Manager policy
      "static").'
    state: Blocked
  target:
    cpuMillis: 1000
    memoryBytes: "1073741824"
    replicas: 1
  targetLimits:
    cpuMillis: 1000
    memoryBytes: "1073741824"
  triggers:
  - TRIGGER_SIGNAL
  workload:
    container: app
    kind: Deployment
    name: web
    namespace: shop
    uid: uid-3
signals:
- Metric: cpu_saturated_cores
  Replica: web-94aef-5
  Service: shop/web
  Time: "2026-01-05T12:00:46Z"
  Value: 0.5
