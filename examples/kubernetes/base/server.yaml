# The server and its sources. One server is enough: after a crash it is back within seconds and has lost nothing.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tidemark
  namespace: tidemark
  labels:
    app.kubernetes.io/name: tidemark
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: tidemark
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidemark
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: server
          image: tidemark # replace with your image
          args:
            - server
            - --listen=:8433
            - --http-listen=:8434
            - --tokens=/etc/tidemark/callers
            - --tls-cert=/etc/tidemark/tls.crt
            - --tls-key=/etc/tidemark/tls.key
            - --clickhouse-addr=clickhouse.clickhouse.svc:9000
          env: &clickhouse
            - name: TIDEMARK_CLICKHOUSE_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: tidemark
                  key: clickhouse-password
          ports:
            - name: grpc
              containerPort: 8433
            - name: http
              containerPort: 8434
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
          resources: # for up to 20,000 services
            requests:
              cpu: 500m
              memory: 256Mi
            limits:
              memory: 512Mi
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts: &files
            - name: files
              mountPath: /etc/tidemark
              readOnly: true
        - name: cron
          image: tidemark
          args: [source, cron, --token-file=/etc/tidemark/source-token]
          resources: &small
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              memory: 64Mi
          securityContext: *restricted
          volumeMounts: *files
        - name: signals
          image: tidemark
          args:
            - source
            - clickhouse
            - --token-file=/etc/tidemark/source-token
            - --clickhouse-addr=clickhouse.clickhouse.svc:9000
          env: *clickhouse
          resources: *small
          securityContext: *restricted
          volumeMounts: *files
      volumes:
        - name: files
          secret:
            secretName: tidemark
---
apiVersion: v1
kind: Service
metadata:
  name: tidemark
  namespace: tidemark
  labels:
    app.kubernetes.io/name: tidemark
spec:
  selector:
    app.kubernetes.io/name: tidemark
  ports:
    - name: grpc
      port: 8433
    - name: http
      port: 8434
