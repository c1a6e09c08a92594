# The agent's admission webhook gives new pods the size that was last applied. The agent fills in the caBundle.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: tidemark-agent
webhooks:
  - name: size.tidemark.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore # without the agent, pods start with the size of their template
    timeoutSeconds: 2
    reinvocationPolicy: IfNeeded # for sidecars that later webhooks inject
    clientConfig:
      service:
        namespace: tidemark
        name: tidemark-agent
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, tidemark]
    rules:
      # Evictions pass unchanged. Before the agent replaces a pod, a dry run of one proves that the webhook is reachable.
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods, pods/eviction]
---
apiVersion: v1
kind: Service
metadata:
  name: tidemark-agent
  namespace: tidemark
spec:
  selector:
    app.kubernetes.io/name: tidemark-agent
  ports:
    - port: 443
      targetPort: admission
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidemark-agent-admission
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [tidemark-agent]
    verbs: [list, watch, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidemark-agent-admission
subjects:
  - kind: ServiceAccount
    name: tidemark-agent
    namespace: tidemark
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidemark-agent-admission
