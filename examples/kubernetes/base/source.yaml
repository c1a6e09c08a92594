# The source of sizes, OOM kills and usage. Run one for each cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tidemark-source
  namespace: tidemark
  labels:
    app.kubernetes.io/name: tidemark-source
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: tidemark-source
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidemark-source
    spec:
      serviceAccountName: tidemark-source
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: source
          image: tidemark # replace with your image
          args:
            - source
            - kubernetes
            - --server=tidemark:8433
            - --tls-ca=/etc/tidemark/tls.crt
            - --token-file=/etc/tidemark/source-token
            - --metrics-listen=:8435
            - --sizings-writer=tidemark
            # - --skip-usage # if `tidemark source prometheus` runs too
            # - --kubelet-insecure-tls # if the kubelets sign their own certificates, as with kubeadm and kind
          ports:
            - name: metrics
              containerPort: 8435
          livenessProbe:
            timeoutSeconds: 5
            failureThreshold: 6
            httpGet: {path: /healthz, port: metrics}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: files
              mountPath: /etc/tidemark
              readOnly: true
      volumes:
        - name: files
          secret:
            secretName: tidemark
            items:
              - key: tls.crt
                path: tls.crt
              - key: source-token
                path: source-token
