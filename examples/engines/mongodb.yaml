# MongoDB: WiredTiger's cache stays at 40 % of the limit.
# The sidecar reads the limit from a file that the kubelet rewrites after a resize. Add your storage, and see docs/guides/databases.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mongodb
  labels: {tidemark.dev/setting-follows-limit: "true"}
spec:
  selector: {matchLabels: {app: mongodb}}
  template:
    metadata: {labels: {app: mongodb}}
    spec:
      volumes:
        - name: limit
          downwardAPI:
            items: [{path: bytes, resourceFieldRef: {containerName: mongod, resource: limits.memory}}]
      containers:
        - name: mongod
          image: mongo:8
          resources: {requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 2Gi}}
        - name: follow-limit
          image: mongo:8
          resources: {requests: {cpu: 10m, memory: 256Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: limit, mountPath: /limit}]
          command:
            - sh
            - -c
            - |
              trap exit TERM
              while :; do
                read -r limit </limit/bytes
                mongosh --quiet --eval "db.adminCommand({setParameter: 1, wiredTigerEngineRuntimeConfig: 'cache_size=$((limit * 2 / 5))'})" >/dev/null
                sleep 30
              done
