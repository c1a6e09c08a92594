cluster:
  cgroups:
    uid-6:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
    uid-8:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
    uid-14:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:02Z"
      generateName: web-94aef-
      generation: 1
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
      name: web-94aef-13
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "20"
      uid: uid-14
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
        lastTransitionTime: "2026-01-05T12:00:02Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:02Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run15
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: false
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
            startedAt: "2026-01-05T12:00:02Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:02Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-94aef-
      generation: 1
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
      name: web-94aef-5
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "10"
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
        lastTransitionTime: "2026-01-05T12:00:01Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run9
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: false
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
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: web-94aef-
      generation: 1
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
      name: web-94aef-7
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: web-94aef
        uid: uid-4
      resourceVersion: "12"
      uid: uid-8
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
        lastTransitionTime: "2026-01-05T12:00:01Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run10
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: false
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
      observedGeneration: 1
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
        tidemark.dev/replicas: from 2 to 3
        time.tidemark.dev/replicas: "2026-01-05T12:00:02Z"
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 2
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:spec:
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
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              .: {}
              f:tidemark.dev/replicas: {}
              f:time.tidemark.dev/replicas: {}
          f:spec:
            f:replicas: {}
        manager: tidemark-agent
        operation: Update
        time: "2026-01-05T12:00:02Z"
      name: web
      namespace: shop
      resourceVersion: "18"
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
                cpu: 500m
                memory: 1Gi
              requests:
                cpu: 500m
                memory: 1Gi
    status:
      observedGeneration: 2
      replicas: 3
      updatedReplicas: 3
  - apiVersion: apps/v1
    kind: ReplicaSet
    metadata:
      annotations:
        deployment.kubernetes.io/revision: "1"
        tidemark.dev/replicas: from 2 to 3
        time.tidemark.dev/replicas: "2026-01-05T12:00:02Z"
      creationTimestamp: "2026-01-05T12:00:01Z"
      generation: 3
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
      resourceVersion: "16"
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
  serial: 15
  time: "2026-01-05T12:00:02Z"
  version: 20
hasPast: false
newPod:
  app:
    CPULimit: 500
    CPURequest: 500
    MemoryLimit: 1073741824
    MemoryRequest: 1073741824
recommendations:
- adjustments:
  - cause: POLICY_SIZE
    resource: replicas
  causes:
  - reason:
      code: POLICY_SIZE
      message: the policy gives at least 3
    resource: replicas
  current:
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
  - code: POLICY_SIZE
    message: the policy gives at least 3 replicas
  recommended:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 3
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  revision: "1767614400000000"
  scalingReport:
    agent: simulated
    message: 'Deployment shop/web: its controller has not seen its latest change'
    outcome: SCALING_OUTCOME_DEFERRED
    reportTime: "2026-01-05T12:00:02Z"
    revision: "1767614400000000"
  service: shop/web
  sizesReplicas: true
  state: RECOMMENDATION_STATE_OK
  summary:
    code: POLICY_SIZE
    sentence: Raising replicas from 2 to 3, because the policy gives at least 3.
    state: Resizing
  target:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 3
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
signals: null
