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
      generation: 3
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
      name: db-0
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "19"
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
        lastTransitionTime: "2026-01-05T12:00:03Z"
        status: "True"
        type: Ready
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:02Z"
        message: the kubelet refuses it
        observedGeneration: 3
        reason: Deferred
        status: "True"
        type: PodResizePending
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
        size.tidemark.dev/app: '{"size":{"limits":{"cpu":"1","memory":"1280Mi"},"requests":{"cpu":"1","memory":"1280Mi"}},"template":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"time":"2026-01-05T12:00:02Z","previous":{"limits":{"cpu":"500m","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"main":true,"ahead":true,"refusal":{"size":{"limits":{"cpu":"1"},"requests":{"cpu":"1"}},"reason":"the
          node node-0 has no room, as the kubelet says","until":"2026-01-05T12:00:17Z","nodes":["node-0"]}}'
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
        time: "2026-01-05T12:00:02Z"
      name: db
      namespace: shop
      resourceVersion: "20"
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
      readyReplicas: 1
      replicas: 1
      updateRevision: 4b154
      updatedReplicas: 1
  programs:
  - Pattern: shop/db-*/app
    Program:
      CPU: 100
      Lasts: 0
      Memory: 629145600
      Starts: 2000000000
  serial: 13
  time: "2026-01-05T12:00:03Z"
  version: 20
hasPast: false
newPod:
  app:
    CPULimit: 1000
    CPURequest: 1000
    MemoryLimit: 1342177280
    MemoryRequest: 1342177280
recommendations:
- adjustments:
  - cause: POLICY_SIZE
    resource: cpu
  - cause: POLICY_SIZE
    resource: memory
  current:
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
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 1
  policy: default
  reasons:
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  - code: NO_DATA
    message: no memory usage data in the last 8 days
  - code: POLICY_SIZE
    message: its typical CPU usage is not known yet; the policy gives at least 1 core
  - code: POLICY_SIZE
    message: no memory usage data in the last 8 days; the policy gives at least 1.25
      GiB
  recommended:
    cpuMillis: 1000
    memoryBytes: "1342177280"
    replicas: 1
  recommendedLimits:
    cpuMillis: 1000
    memoryBytes: "1342177280"
  revision: "1767614400000000"
  scalingReport:
    agent: simulated
    constraint: node node-0
    message: 'StatefulSet shop/db: it gets 500m of cpu instead of 1: the node node-0
      has no room, as the kubelet says; new pods get 1 CPU and 1280Mi memory; to make
      room, move another pod off the node or lower its cpu request, or delete the
      pod db-0'
    outcome: SCALING_OUTCOME_REFUSED
    reportTime: "2026-01-05T12:00:02.050Z"
    revision: "1767614400000000"
  service: shop/db
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 1000
    memoryBytes: "1342177280"
    replicas: 1
  targetLimits:
    cpuMillis: 1000
    memoryBytes: "1342177280"
  triggers:
  - TRIGGER_PERIODIC
  workload:
    container: app
    kind: StatefulSet
    name: db
    namespace: shop
    uid: uid-3
signals: null
