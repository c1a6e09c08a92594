# `tidemark up` runs ClickHouse, creates the tables, and replaces the containers cron and signals.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tidemark
  namespace: tidemark
spec:
  template:
    spec:
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: server
          args:
            - up
            - --listen=:8433
            - --http-listen=:8434
            - --tokens=/etc/tidemark/callers
            - --tls-cert=/etc/tidemark/tls.crt
            - --tls-key=/etc/tidemark/tls.key
            - --policy=/etc/policy/policy.yaml
          env: # also for the commands that kubectl exec runs
            - {name: TIDEMARK_DATA, value: /var/lib/tidemark}
            - {name: TIDEMARK_TOKEN_FILE, value: /etc/tidemark/operator-token}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            timeoutSeconds: 5
          resources:
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tidemark}
            - {name: policy, mountPath: /etc/policy, readOnly: true}
        - {name: cron, $patch: delete}
        - {name: signals, $patch: delete}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: tidemark-data}
        - name: policy
          configMap: {name: tidemark}
