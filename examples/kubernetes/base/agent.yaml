# The agent. At first it only logs what it would do: remove --dry-run when you are satisfied.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tidemark-agent
  namespace: tidemark
  labels:
    app.kubernetes.io/name: tidemark-agent
spec:
  replicas: 1 # more need --agent-lease, or all of them would act
  strategy:
    type: RollingUpdate # so that the webhook always answers
  selector:
    matchLabels:
      app.kubernetes.io/name: tidemark-agent
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidemark-agent
    spec:
      serviceAccountName: tidemark-agent
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: tidemark # replace with your image
          args:
            - agent
            - kubernetes
            - --name=kubernetes
            - --server=tidemark:8433
            - --tls-ca=/etc/tidemark/tls.crt
            - --token-file=/etc/tidemark/agent-token
            - --namespace=prod # the namespaces in rbac.yaml
            - --admission-listen=:8443
            - --metrics-listen=:8435
            - --dry-run
          ports:
            - name: admission
              containerPort: 8443
            - name: metrics
              containerPort: 8435
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
          livenessProbe:
            timeoutSeconds: 5
            failureThreshold: 6
            httpGet:
              path: /healthz
              port: metrics
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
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
              - key: agent-token
                path: agent-token
