# Redis and Valkey: maxmemory stays at three quarters of the limit. Lowering it evicts keys at once, or makes writes fail.
# The sidecar reads the limit from a file that the kubelet rewrites after a resize. Add your storage, and see docs/guides/databases.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis
  labels: {tidemark.dev/setting-follows-limit: "true"}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      volumes:
        - name: limit
          downwardAPI:
            items: [{path: bytes, resourceFieldRef: {containerName: redis, resource: limits.memory}}]
      containers:
        - name: redis
          image: redis:8
          resources: {requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 2Gi}}
        - name: follow-limit
          image: redis:8
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 32Mi}}
          volumeMounts: [{name: limit, mountPath: /limit}]
          command:
            - sh
            - -c
            - |
              trap exit TERM
              while :; do
                read -r limit </limit/bytes
                redis-cli config set maxmemory $((limit * 3 / 4)) >/dev/null
                sleep 5
              done
