cluster:
  cgroups:
    uid-5:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
    uid-9:
      CPULimit: 500
      CPURequest: 500
      MemoryLimit: 1073741824
      MemoryRequest: 1073741824
    uid-13:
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
        time: "2026-01-05T12:00:38Z"
      name: db-0
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "34"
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
        lastTransitionTime: "2026-01-05T12:00:38Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1280Mi
        containerID: containerd://run16
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run7
            exitCode: 137
            finishedAt: "2026-01-05T12:00:38Z"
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
          running:
            startedAt: "2026-01-05T12:00:39Z"
      observedGeneration: 2
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:01Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:03Z"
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
      name: db-1
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "35"
      uid: uid-9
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
          claimName: data-db-1
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:03Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:38Z"
        status: "False"
        type: Ready
      containerStatuses:
      - allocatedResources:
          cpu: 500m
          memory: 1Gi
        containerID: containerd://run17
        image: ""
        imageID: ""
        lastState:
          terminated:
            containerID: containerd://run11
            exitCode: 137
            finishedAt: "2026-01-05T12:00:38Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:03Z"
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
            startedAt: "2026-01-05T12:00:39Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:03Z"
  - apiVersion: v1
    kind: Pod
    metadata:
      creationTimestamp: "2026-01-05T12:00:05Z"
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
      name: db-2
      namespace: shop
      ownerReferences:
      - apiVersion: apps/v1
        blockOwnerDeletion: true
        controller: true
        kind: StatefulSet
        name: db
        uid: uid-3
      resourceVersion: "36"
      uid: uid-13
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
          claimName: data-db-2
    status:
      conditions:
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:05Z"
        status: "True"
        type: PodScheduled
      - lastProbeTime: null
        lastTransitionTime: "2026-01-05T12:00:38Z"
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
            containerID: containerd://run15
            exitCode: 137
            finishedAt: "2026-01-05T12:00:38Z"
            reason: OOMKilled
            startedAt: "2026-01-05T12:00:05Z"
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
            startedAt: "2026-01-05T12:00:39Z"
      observedGeneration: 1
      phase: Running
      qosClass: Guaranteed
      startTime: "2026-01-05T12:00:05Z"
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
      creationTimestamp: "2026-01-05T12:00:05Z"
      generation: 1
      name: pvc-uid-12
      resourceVersion: "23"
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
    kind: PersistentVolume
    metadata:
      creationTimestamp: "2026-01-05T12:00:03Z"
      generation: 1
      name: pvc-uid-8
      resourceVersion: "15"
      uid: uid-10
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
      uid: uid-8
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-8
    status: {}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      creationTimestamp: "2026-01-05T12:00:05Z"
      generation: 1
      name: data-db-2
      namespace: shop
      resourceVersion: "24"
      uid: uid-12
    spec:
      resources: {}
      storageClassName: network
      volumeName: pvc-uid-12
    status: {}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata:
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
      name: db
      namespace: shop
      resourceVersion: "32"
      uid: uid-3
    spec:
      podManagementPolicy: OrderedReady
      replicas: 3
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
      replicas: 3
      updateRevision: 4b154
      updatedReplicas: 3
  programs:
  - Pattern: shop/db-*/app
    Program:
      CPU: 100
      Lasts: 5000000000
      Memory: 1153433600
      Starts: 2000000000
  serial: 18
  time: "2026-01-05T12:00:39Z"
  version: 36
hasPast: false
recommendations:
- current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 3
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:00Z"
  labels:
    kind: statefulset
  need:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 3
  policy: default
  reasons:
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  - code: NO_DATA
    message: no memory usage data in the last 8 days
  recommended:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 3
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  revision: "1767614400000000"
  service: shop/db
  sizesReplicas: false
  state: RECOMMENDATION_STATE_NO_DATA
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
    kind: StatefulSet
    name: db
    namespace: shop
    uid: uid-3
- adjustments:
  - cause: KILLED_FOR_MEMORY
    resource: memory
    urgent: true
  current:
    cpuMillis: 500
    memoryBytes: "1073741824"
    replicas: 3
  currentLimits:
    cpuMillis: 500
    memoryBytes: "1073741824"
  dataTime: "2026-01-05T12:00:38Z"
  disruption: DISRUPTION_ROLLING
  evaluateTime: "2026-01-05T12:00:38Z"
  labels:
    kind: statefulset
  need:
    cpuMillis: 500
    memoryBytes: "1288490189"
    replicas: 3
  policy: default
  reasons:
  - code: KILLED_FOR_MEMORY
    message: it was OOM-killed at a limit of 1 GiB on 5 Jan 12:00 UTC
  - code: CRASH_LOOP
    message: it was OOM-killed at least 3 times in the 30 minutes before 5 Jan 12:00
      UTC
  - code: NO_DATA
    message: its typical CPU usage is not known yet
  recommended:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 3
  recommendedLimits:
    cpuMillis: 500
    memoryBytes: "1342177280"
  revision: "1767614438000000"
  service: shop/db
  sizesReplicas: false
  state: RECOMMENDATION_STATE_OK
  target:
    cpuMillis: 500
    memoryBytes: "1342177280"
    replicas: 3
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
  Replica: db-2
  Service: shop/db
  Time: "2026-01-05T12:00:38Z"
  Value: 1073741824
- Metric: memory_kill_bytes
  Replica: db-1
  Service: shop/db
  Time: "2026-01-05T12:00:38Z"
  Value: 1073741824
- Metric: memory_kill_bytes
  Replica: db-0
  Service: shop/db
  Time: "2026-01-05T12:00:38Z"
  Value: 1073741824
