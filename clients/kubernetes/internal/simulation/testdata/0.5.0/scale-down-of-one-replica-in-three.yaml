cluster:
  cgroups:
    uid-6:
      CPULimit: 150
      CPURequest: 2000
      MemoryLimit: 738197504
      MemoryRequest: 4294967296
    uid-8:
      CPULimit: 150
      CPURequest: 2000
      MemoryLimit: 738197504
      MemoryRequest: 4294967296
    uid-10:
      CPULimit: 150
      CPURequest: 2000
      MemoryLimit: 738197504
      MemoryRequest: 4294967296
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-a5832-
      generation: 2
      labels:
        app: web
        pod-template-hash: a5832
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
                    f:memory: {}
                  f:requests:
                    f:cpu: {}
                    f:memory: {}
          f:status:
            f:containerStatuses: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:00:02Z"
      name: web-a5832-5
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-a5832
        uid: uid-4
      resourceVersion: "27"
      uid: uid-6
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            cpu: 150m
            memory: 704Mi
          requests:
            cpu: 150m
            memory: 704Mi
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
          cpu: 150m
          memory: 704Mi
        containerID: containerd://run11
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: true
        resources:
          limits:
            cpu: 150m
            memory: 704Mi
          requests:
            cpu: 150m
            memory: 704Mi
        restartCount: 0
        state:
          running:
            startedAt: "2026-01-05T12:00:01Z"
      observedGeneration: 2
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-a5832-
      generation: 2
      labels:
        app: web
        pod-template-hash: a5832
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
                    f:memory: {}
                  f:requests:
                    f:cpu: {}
                    f:memory: {}
          f:status:
            f:containerStatuses: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:00:02Z"
      name: web-a5832-7
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-a5832
        uid: uid-4
      resourceVersion: "28"
      uid: uid-8
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            cpu: 150m
            memory: 704Mi
          requests:
            cpu: 150m
            memory: 704Mi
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
          cpu: 150m
          memory: 704Mi
        containerID: containerd://run12
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: true
        resources:
          limits:
            cpu: 150m
            memory: 704Mi
          requests:
            cpu: 150m
            memory: 704Mi
        restartCount: 0
        state:
          running:
            startedAt: "2026-01-05T12:00:01Z"
      observedGeneration: 2
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-a5832-
      generation: 2
      labels:
        app: web
        pod-template-hash: a5832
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
                    f:memory: {}
                  f:requests:
                    f:cpu: {}
                    f:memory: {}
          f:status:
            f:containerStatuses: {}
        manager: tidemark-agent
        operation: Update
        subresource: resize
        time: "2026-01-05T12:00:02Z"
      name: web-a5832-9
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-a5832
        uid: uid-4
      resourceVersion: "29"
      uid: uid-10
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            cpu: 150m
            memory: 704Mi
          requests:
            cpu: 150m
            memory: 704Mi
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
          cpu: 150m
          memory: 704Mi
        containerID: containerd://run13
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: true
        resources:
          limits:
            cpu: 150m
            memory: 704Mi
          requests:
            cpu: 150m
            memory: 704Mi
        restartCount: 0
        state:
          running:
            startedAt: "2026-01-05T12:00:01Z"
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
  - apiVersion: apps/v1
    kind: Deployment
    metadata:
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 1
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
            f:replicas: {}
            f:selector: {}
            f:strategy:
              f:rollingUpdate:
                .: {}
                f:maxSurge: {}
                f:maxUnavailable: {}
              f:type: {}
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
                        f:memory: {}
                      f:requests:
                        .: {}
                        f:cpu: {}
                        f:memory: {}
        manager: kubectl
        operation: Update
        time: "2026-01-05T12:00:00Z"
      name: web
      namespace: shop
      resourceVersion: "26"
      uid: uid-3
    spec:
      replicas: 3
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
                cpu: "2"
                memory: 4Gi
              requests:
                cpu: "2"
                memory: 4Gi
    status:
      observedGeneration: 1
      readyReplicas: 3
      replicas: 3
      updatedReplicas: 3
  - apiVersion: apps/v1
    kind: ReplicaSet
    metadata:
      annotations:
        deployment.kubernetes.io/revision: "1"
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 2
      labels:
        pod-template-hash: a5832
      name: web-a5832
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: Deployment
        name: web
        uid: uid-3
      resourceVersion: "5"
      uid: uid-4
    spec:
      replicas: 3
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
                cpu: "2"
                memory: 4Gi
              requests:
                cpu: "2"
                memory: 4Gi
    status:
      replicas: 0
  programs:
  - Pattern: shop/web-*/app
    Program:
      CPU: 100
      Lasts: 0
      Memory: 629145600
      Starts: 2000000000
  serial: 19
  time: "2026-01-05T12:00:16Z"
  version: 29
hasPast: true
newPod:
  app:
    CPULimit: 2000
    CPURequest: 2000
    MemoryLimit: 4294967296
    MemoryRequest: 4294967296
recommendations:
- adjustments:
  - cause: NEEDS_LESS_CPU
    resource: cpu
  - cause: NEEDS_LESS_MEMORY
    resource: memory
  brakeEndTime: "2026-01-05T13:00:04Z"
  current:
    cpuMillis: 2000
    memoryBytes: "4294967296"
    replicas: 3
  currentLimits:
    cpuMillis: 2000
    memoryBytes: "4294967296"
  dataTime: "2026-01-05T12:00:00Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:00Z"
  labels:
    kind: deployment
  need:
    cpuMillis: 125
    memoryBytes: "723517440"
    replicas: 3
  policy: default
  reasons:
  - code: NEEDS_LESS_CPU
    message: 98 % of the time in the last 8 days it used at most 0.1 cores
  - code: CPU_USED
    message: it used up to 0.1 cores in the last 60 minutes, and a lower CPU limit
      has to leave room above that
  - code: NEEDS_LESS_MEMORY
    message: in the last 8 days it used at most 600 MiB; with 15 % headroom, that
      is 690 MiB; rounded up to 704 MiB
  recommended:
    cpuMillis: 150
    memoryBytes: "738197504"
    replicas: 3
  recommendedLimits:
    cpuMillis: 150
    memoryBytes: "738197504"
  revision: "1767614400000000"
  scalingReport:
    agent: simulated
    message: 'Deployment shop/web: the node of the pod web-a5832-5 could not resize
      it yet: cannot decrease memory limits: missing container "app" memory usage'
    outcome: SCALING_OUTCOME_DEFERRED
    reportTime: "2026-01-05T12:00:04Z"
    revision: "1767614400000000"
  service: shop/web
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 150
    memoryBytes: "738197504"
    replicas: 3
  targetLimits:
    cpuMillis: 150
    memoryBytes: "738197504"
  triggers:
  - TRIGGER_PERIODIC
  workload:
    container: app
    kind: Deployment
    name: web
    namespace: shop
    uid: uid-3
signals: null
