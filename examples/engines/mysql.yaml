# MySQL and MariaDB (there the client is mariadb): the buffer pool stays at 60 % of the limit. The server rounds it to its chunks.
# The sidecar reads the limit from a file that the kubelet rewrites after a resize. Add your storage, and see docs/guides/databases.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mysql
  labels: {tidemark.dev/setting-follows-limit: "true"}
spec:
  selector: {matchLabels: {app: mysql}}
  template:
    metadata: {labels: {app: mysql}}
    spec:
      volumes:
        - name: limit
          downwardAPI:
            items: [{path: bytes, resourceFieldRef: {containerName: mysql, resource: limits.memory}}]
      containers:
        - name: mysql
          image: mysql:8.4
          env: [{name: MYSQL_ROOT_PASSWORD, valueFrom: {secretKeyRef: {name: mysql, key: password}}}]
          resources: {requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 2Gi}}
        - name: follow-limit
          image: mysql:8.4
          env: [{name: MYSQL_PWD, valueFrom: {secretKeyRef: {name: mysql, key: password}}}]
          resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 64Mi}}
          volumeMounts: [{name: limit, mountPath: /limit}]
          command:
            - sh
            - -c
            - |
              trap exit TERM
              while :; do
                read -r limit </limit/bytes
                mysql --host 127.0.0.1 --user root --execute "SET GLOBAL innodb_buffer_pool_size = $((limit * 3 / 5))"
                sleep 5
              done
