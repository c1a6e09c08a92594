# Creates or migrates the tables in your ClickHouse. Run kubectl create -f schema.yaml before each install and upgrade.
apiVersion: batch/v1
kind: Job
metadata:
  generateName: tidemark-schema-
  namespace: tidemark
spec:
  ttlSecondsAfterFinished: 86400
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: schema
          image: tidemark # replace with your image
          args: [schema, apply, "--clickhouse-addr=clickhouse.clickhouse.svc:9000"]
          env:
            - name: TIDEMARK_CLICKHOUSE_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: tidemark
                  key: clickhouse-password
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
