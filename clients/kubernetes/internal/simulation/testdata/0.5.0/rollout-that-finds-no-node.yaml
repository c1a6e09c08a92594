cluster:
  cgroups:
    uid-5:
      CPULimit: 0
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
        controller-revision-hash: 944b1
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
      resourceVersion: "14"
      uid: uid-5
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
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
        lastTransitionTime: "2026-01-05T12:00:03Z"
        message: In-place resize of containers with swap is not supported
        observedGeneration: 2
        reason: Infeasible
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
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 1Gi
        restartCount: 0
        state:
          running:
            startedAt: "2026-01-05T12:00:01Z"
      observedGeneration: 2
      phase: Running
      qosClass: Burstable
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      annotations:
        tidemark.dev/revision: "1767614400250000"
      creationTimestamp: "2026-01-05T12:00:09Z"
      generateName: db-
      generation: 1
      labels:
        app: db
        controller-revision-hash: 8cfe2
      managedFields:
      - apiVersion: v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:ownerReferences: {}
        manager: kube-controller-manager
        operation: Update
        time: "1970-01-01T00:00:01Z"
      name: db-1
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "36"
      uid: uid-20
    spec:
      containers:
      - image: image:1
        name: app
        resources:
          limits:
            memory: 1280Mi
          requests:
            cpu: 500m
            memory: 1280Mi
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: data-db-1
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:09Z"
        message: '0/1 nodes are available: 1 node(s) had a reason of their own.'
        reason: Unschedulable
        status: "False"
        type: PodScheduled
      phase: Pending
      qosClass: Burstable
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
      creationTimestamp: "2026-01-05T12:00:03Z"
      generation: 1
      name: pvc-uid-10
      resourceVersion: "20"
      uid: uid-14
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
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      creationTimestamp: "2026-01-05T12:00:03Z"
      generation: 1
      name: data-db-1
      namespace: shop
      resourceVersion: "21"
      uid: uid-10
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-10
    status: {}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
      annotations:
        size.tidemark.dev/app: '{"size":{"limits":{"memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"template":{"limits":{"memory":"1280Mi"},"requests":{"cpu":"500m","memory":"1280Mi"}},"time":"2026-01-05T12:00:06Z","previous":{"limits":{"memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"rollback":{"resources":{"limits":{"memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}}},"main":true}'
        tidemark.dev/template-size: 500m CPU, 1342177280 bytes
      creationTimestamp: "2026-01-05T12:00:00Z"
      generation: 2
      managedFields:
      - apiVersion: apps/v1
        fieldsType: FieldsV1
        fieldsV1:
          f:metadata:
            f:annotations:
              f:tidemark.dev/template-size: {}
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
                        f:memory: {}
                      f:requests:
                        f:cpu: {}
                        f:memory: {}
        manager: tidemark-agent
        operation: Apply
        time: "2026-01-05T12:00:06Z"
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
                      f:limits: {}
                      f:requests:
                        .: {}
                        f:cpu: {}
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
        time: "2026-01-05T12:00:06Z"
      name: db
      namespace: shop
      resourceVersion: "35"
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
            tidemark.dev/revision: "1767614400250000"
          labels:
            app: db
        spec:
          containers:
          - image: image:1
            name: app
            resources:
              limits:
                memory: 1280Mi
              requests:
                cpu: 500m
                memory: 1280Mi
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
      currentRevision: 944b1
      observedGeneration: 2
      readyReplicas: 1
      replicas: 2
      updateRevision: 8cfe2
      updatedReplicas: 1
  programs:
  - Pattern: shop/db-*/app
    Program:
      CPU: 100
      Lasts: 0
      Memory: 629145600
      Starts: 2000000000
  serial: 20
  time: "2026-01-05T12:00:09Z"
  version: 36
hasPast: false
newPod:
  app:
    CPULimit: 0
    CPURequest: 500
    MemoryLimit: 1342177280
    MemoryRequest: 1342177280
recommendations:
- adjustments:
  - cause: POLICY_SIZE
    resource: memory
  current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  currentLimits:
    memoryBytes: "1073741824"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:00.250Z"
  labels:
    kind: statefulset
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 2
  policy: default
  reasons:
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  - code: NO_DATA
    message: no memory usage data in the last 8 days
  - code: POLICY_SIZE
    message: no memory usage data in the last 8 days; the policy gives at least 1.25
      GiB
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  recommendedLimits:
    memoryBytes: "1342177280"
  revision: "1767614400250000"
  scalingReport:
    agent: simulated
    message: 'StatefulSet shop/db: changed the template, which replaces its pods:
      memory from 1Gi to 1280Mi'
    outcome: SCALING_OUTCOME_DEFERRED
    reportTime: "2026-01-05T12:00:08.350Z"
    revision: "1767614400250000"
  service: shop/db
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 2
  targetLimits:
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
