cluster:
  cgroups:
    uid-5:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
    uid-12:
      CPULimit: 100
      CPURequest: 100
      MemoryLimit: 3221225472
      MemoryRequest: 3221225472
  objects:
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:34Z"
      generateName: neighbour-node-0-0b1af-
      generation: 1
      labels:
        app: neighbour-node-0
        pod-template-hash: 0b1af
      managedFields:
      - apiVersion: v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:ownerReferences: {}
        manager: kube-controller-manager
        operation: Update
        time: "1970-01-01T00:00:01Z"
      name: neighbour-node-0-0b1af-11
      namespace: other
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: ReplicaSet
        name: neighbour-node-0-0b1af
        uid: uid-10
      resourceVersion: "21"
      uid: uid-12
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            cpu: 100m
            memory: 3Gi
          requests:
            cpu: 100m
            memory: 3Gi
      nodeName: node-0
      nodeSelector:
        kubernetes.io/hostname: node-0
      tolerations:
      - key: dedicated
        operator: Exists
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:34Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:34Z"
        status: "True"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 100m
          memory: 3Gi
        containerID: containerd://run13
        image: ""
        imageID: ""
        lastState: {}
        name: app
        ready: true
        resources:
          limits:
            cpu: 100m
            memory: 3Gi
          requests:
            cpu: 100m
            memory: 3Gi
        restartCount: 0
        state:
          running:
            startedAt: "2026-01-05T12:00:34Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:34Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:01Z"
      generateName: db-
      generation: 1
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
      name: db-0
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "28"
      uid: uid-5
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
        lastTransitionTime: "2026-01-05T12:00:35Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run18
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run7
            exitCode: 137
            finishedAt: "2026-01-05T12:00:35Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:01Z"
        name: app
        ready: false
        resources:
          limits:
            cpu: 500m
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 1Gi
        restartCount: 1
        state:
          running:
            startedAt: "2026-01-05T12:00:36Z"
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
        memory: 4Gi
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
      creationTimestamp: "2026-01-05T12:00:33Z"
      generation: 1
      name: other
      resourceVersion: "13"
      uid: uid-8
    spec: {}
    status: {}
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
        size.tidemark.dev/app: '{"size":{"limits":{"cpu":"500m","memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:35Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true,"ahead":true,"served":{"memoryBytes":1073741824,"time":"2026-01-05T12:00:35Z"}}'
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
        time: "2026-01-05T12:00:35Z"
      name: db
      namespace: shop
      resourceVersion: "25"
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
  - apiVersion: apps/v1
    kind: Deployment
    metadata:
      annotations:
        tidemark.dev/opt-out: "true"
      creationTimestamp: "2026-01-05T12:00:33Z"
      generation: 1
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              .: {}
              f:tidemark.dev/opt-out: {}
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
                f:nodeSelector: {}
                f:tolerations: {}
        manager: kubectl
        operation: Update
        time: "2026-01-05T12:00:33Z"
      name: neighbour-node-0
      namespace: other
      resourceVersion: "24"
      uid: uid-9
    spec:
      replicas: 1
      selector:
        matchLabels:
          app: neighbour-node-0
      strategy:
        rollingUpdate:
          maxSurge: 25%
          maxUnavailable: 25%
        type: RollingUpdate
      template:
        metadata:
          labels:
            app: neighbour-node-0
        spec:
          containers:
          - image: image:1
            name: app
            resources:
              limits:
                cpu: 100m
                memory: 3Gi
              requests:
                cpu: 100m
                memory: 3Gi
          nodeSelector:
            kubernetes.io/hostname: node-0
          tolerations:
          - key: dedicated
            operator: Exists
    status:
      observedGeneration: 1
      readyReplicas: 1
      replicas: 1
      updatedReplicas: 1
  - apiVersion: apps/v1
    kind: ReplicaSet
    metadata:
      annotations:
        deployment.kubernetes.io/revision: "1"
        tidemark.dev/opt-out: "true"
      creationTimestamp: "2026-01-05T12:00:34Z"
      generation: 2
      labels:
        pod-template-hash: 0b1af
      name: neighbour-node-0-0b1af
      namespace: other
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: Deployment
        name: neighbour-node-0
        uid: uid-9
      resourceVersion: "17"
      uid: uid-10
    spec:
      replicas: 1
      selector:
        matchLabels:
          app: neighbour-node-0
      template:
        metadata:
          labels:
            app: neighbour-node-0
        spec:
          containers:
          - image: image:1
            name: app
            resources:
              limits:
                cpu: 100m
                memory: 3Gi
              requests:
                cpu: 100m
                memory: 3Gi
          nodeSelector:
            kubernetes.io/hostname: node-0
          tolerations:
          - key: dedicated
            operator: Exists
    status:
      replicas: 0
  programs:
  - Pattern: shop/db-*/app
    Program:
      CPU: 100
      Lasts: 5000000000
      Memory: 1153433600
      Starts: 2000000000
  serial: 18
  time: "2026-01-05T12:00:36Z"
  version: 28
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
  dataTime: "2026-01-05T12:00:35Z"
  disruption: DISRUPTION_NONE
  evaluateTime: "2026-01-05T12:00:35Z"
  killedMemoryBytes: "1073741824"
  labels:
    kind: statefulset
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
  revision: "1767614435000000"
  scalingReport:
    agent: simulated
    constraint: node node-0
    message: 'StatefulSet shop/db: it gets 1Gi of memory instead of 1280Mi: the node
      node-0 has 4Gi of allocatable memory, which is not enough for all of its pods;
      the room is held by pods of other namespaces (3Gi); the pod db-0 is not moved,
      as its policy allows no restart (by `disruption: none`, or by the profile `live`
      or `burstable`); to make room, move another pod off the node or lower its memory
      request'
    outcome: SCALING_OUTCOME_REFUSED
    reportTime: "2026-01-05T12:00:35.050Z"
    revision: "1767614435000000"
  service: shop/db
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  summary:
    code: CONSTRAINED
    rescueBlocked: true
    sentence: 'Would raise memory from 1Gi to 1280Mi because it was OOM-killed at
      1Gi, but it gets 1Gi of memory instead of 1280Mi: the node node-0 has 4Gi of
      allocatable memory, which is not enough for all of its pods.'
    state: Blocked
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
  Time: "2026-01-05T12:00:35Z"
  Value: 1073741824
