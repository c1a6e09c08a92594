# With only the image set, this installs one pod that recommends sizes and changes nothing. docs/start/kubernetes.md goes on from there,
# and docs/operate/chart.md has other setups.

image:
  registry: ""
  repository: "" # required; `make image` builds the image
  tag: "" # by default the chart's appVersion, which only a release has; `make image` prints the tag of another build
  digest: "" # sha256:..., in place of the tag
  pullPolicy: IfNotPresent
imagePullSecrets: [] # [{name: registry-login}]

# Changing either of these renames all objects, including the volume claim.
nameOverride: ""
fullnameOverride: ""
commonLabels: {}

# Name of this cluster, if several report to one server. Services are then called CLUSTER/NAMESPACE/WORKLOAD in place of
# NAMESPACE/WORKLOAD. Set it from the start: a renamed service has no history.
clusterName: ""

# The policy file (docs/guides/policies.md), as YAML or as text: --set-file policy=policy.yaml. Reloaded without a restart.
# A service is only observed until the policy gives it another mode.
policy: {}
#  defaults: {mode: up-only}
#  policies:
#    - {name: staging, services: "staging/*", mode: enforce}

# Stop all changes, even after an OOM kill. Unlike `tidemark hold`, this needs no ClickHouse. It takes effect without a restart.
hold: false

# Before an upgrade changes the policy, a hook Job runs `tidemark policy check` on the server's nodes. If that fails, nothing changes.
policyCheck:
  enabled: true

# Schedules (docs/guides/schedules.md), as a list or as the text of a file. They replace sources.period. Reloaded without a restart,
# except when you add the first or remove the last.
schedules: []
#  - {name: nightly, cron: "0 3 * * *", time_zone: Europe/Berlin}

log:
  level: info
  format: text # or json

server:
  # false for a cluster that only reports to a central server.
  enabled: true
  # HOST:PORT at which sources and the agent reach the server. By default this release's Service.
  address: ""
  # More than one needs clickhouse.addresses. With several, a PodDisruptionBudget lets one go at a time.
  replicas: 1
  # Share of services that may scale down within an hour, or "off".
  brake: 5%
  # Workers and retries (docs/operate/production.md).
  workers: 2
  batchSize: 500
  maxAttempts: 5
  minBackoff: 1s
  maxBackoff: 5m
  # Monthly prices of one core and one GiB, to show what nodes cost and what requests are worth.
  prices: {cpu: 0, memory: 0, currency: USD}
  # URL of the console behind a proxy. By default that of ingress.
  externalURL: ""
  # Of the container and the Service. http serves the console, the HTTP API, metrics and probes.
  ports: {grpc: 8433, http: 8434}
  extraArgs: []
  # Includes the embedded ClickHouse, which sizes itself by the memory limit. Capacity in docs/operate/production.md says
  # how many services these values serve.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 2Gi}

# The volume of the embedded ClickHouse. `helm uninstall` keeps the claim, and the next install of that name uses it again.
persistence:
  enabled: true # with false, the data is lost with the pod
  existingClaim: ""
  size: 10Gi
  # A volume that ignores fsGroup, such as a hostPath, must be writable by the user 65532.
  # These three cannot change once the claim exists. To move the data, take a backup, name a new existingClaim, and restore the backup.
  # To return to the old claim, upgrade with the earlier values instead of using `helm rollback`.
  storageClass: "" # by default the cluster's; "-" for none
  volumeName: "" # a PersistentVolume that you created
  accessModes: [ReadWriteOnce]
  annotations: {}

clickhouse:
  # HOST:PORT of your ClickHouse servers (native protocol). Without any, ClickHouse is embedded in the server.
  addresses: []
  database: tidemark
  user: default
  # Secret with the password. Without it, the embedded ClickHouse gets a generated password, and yours is given none.
  existingSecret: ""
  passwordKey: password
  # The rest applies only with addresses.
  tls:
    enabled: false
    existingSecret: "" # with ca.crt; by default the system's CAs
  # A hook Job runs `tidemark schema apply` before each install and upgrade.
  migrations:
    enabled: true
    # A user who may create and alter tables, and a Secret with its passwordKey. By default those above.
    user: ""
    existingSecret: ""
    extraArgs: [] # [--cluster=main, --history-days=180]
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {memory: 256Mi}

# With the embedded ClickHouse the sources run inside the server. Otherwise each has a Deployment.
sources:
  # How often each service is evaluated. An OOM kill is evaluated at once.
  period: 10m
  # Template for service names, such as "{{.Namespace}}/{{.Kind}}-{{.Name}}". See clusterName for the default.
  serviceName: ""
  # Label of nodes that names their pool (docs/guides/bill.md). Those of Karpenter, EKS, GKE and AKS are known.
  poolLabel: ""
  kubernetes:
    enabled: true
    # The only namespaces that it may read. By default all.
    namespaces: []
    # Kubelets are verified with the cluster's CA, with ca.crt of this Secret, or with ca-bundle.crt of this ConfigMap, as on OpenShift.
    kubeletCASecret: ""
    kubeletCAConfigMap: ""
    # For kubelets that sign their own certificates, as with kubeadm and kind.
    kubeletInsecureTLS: false
    # Lets the source read ConfigMaps, to find the memory settings of databases. It keeps only amounts of them, and never reads a Secret.
    # Without this, the memory limit of such a database does not fall until you state its setting.
    readConfigMaps: true
    extraArgs: []
  prometheus:
    # Take usage, with its history, from a Prometheus that scrapes the kubelets and kube-state-metrics.
    url: ""
    backfill: 8d
    # Secret with http.yaml (HTTP client settings as for promtool) and the files that it names by relative paths.
    existingSecret: ""
    extraArgs: []
  # Of those Deployments.
  metricsPorts: {kubernetes: 8436, prometheus: 8437, cron: 8438, clickhouse: 8439}
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 512Mi}

# A Sizing beside each workload shows its team the recommendation: `kubectl get sizings` (docs/reference/sizings.md).
sizings:
  # The Kubernetes source writes them, or else the Prometheus source, which then gets access to this cluster.
  enabled: true
  # Install and upgrade their CustomResourceDefinition, unless something else has installed it. Needs rbac.create. An uninstall deletes it
  # with all Sizings, so upgrade a cluster's second release then, which installs its own. Without this, apply files/sizings.yaml yourself.
  # Under Argo CD, set it to false in the second release.
  installCRD: true

agent:
  # Existing namespaces whose workloads the agent resizes. Without these or clusterWide there is no agent. Needs Kubernetes 1.33.
  namespaces: []
  # In place of that list, give the agent its rights in the whole cluster (docs/operate/security.md). It then works in every namespace,
  # present or future, except kube-system, kube-public, kube-node-lease and the release's own.
  clusterWide: false
  # With clusterWide, work only in those of them whose labels match. It takes matchLabels and matchExpressions.
  namespaceSelector: {} # {matchLabels: {sizing: tidemark}}
  # Only log what would change.
  dryRun: false
  # All replicas serve the webhook, so that it outlives a drain, and one acts (docs/operate/chart.md). auto is two, but only
  # one if Helm sees a cluster of one node, with hostNetwork, or without rbac.create. An agent without a webhook always runs once.
  # With your own roles, two need get, create and update on Leases, and list on pods, in the release's namespace.
  replicas: auto
  # Let the agent read the pods of all namespaces, so that it knows what is free on a node and which pods wait for CPU that it has lent
  # (docs/reference/agent.md). It can then read their environment variables too.
  watchAllPods: true
  # The kinds of which the agent may create and delete copies, for policies with groups (docs/guides/replicas.md).
  groups: [] # [deployments, tidbclusters]
  # Operators whose custom resources the agent changes, and gets the rights for (docs/guides/resize.md): altinity-clickhouse,
  # argo-rollouts, cloudnative-pg, percona-mongodb, strimzi, tidb, zalando-postgres.
  operators: []
  # Descriptions of further kinds, by a name of your choice.
  customOperators: {}
  # The admission webhook gives new pods the size that was last applied.
  webhook:
    enabled: true
    port: 8443
    timeoutSeconds: 2
    # https://HOST:PORT, for an API server that cannot reach Services.
    url: ""
    # Secret with tls.crt and tls.key for FULLNAME-agent.NAMESPACE.svc, or for the host of url. By default it is generated.
    existingSecret: ""
    # The CA of that Secret in PEM format, or annotations that have it injected: {cert-manager.io/inject-ca-from: NAMESPACE/NAME}.
    caBundle: ""
    annotations: {}
    # If not empty, a NetworkPolicy lets only these peers and the agent's replicas call the webhook. List the addresses from which your
    # API servers connect, such as [{ipBlock: {cidr: 172.16.0.0/28}}]. If one is missing, new pods start with their template's size.
    allowFrom: []
  metricsPort: 8435
  extraArgs: [] # [--max-changes-per-minute=10]
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}

# Be the recommender of the VerticalPodAutoscalers that name Tidemark (docs/guides/vpa.md). VPA must be installed.
vpa:
  enabled: false
  # The only namespaces that it may read and write in. By default all.
  namespaces: []
  metricsPort: 8440
  extraArgs: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 512Mi}

# Be an external scaler of KEDA, at FULLNAME-keda.NAMESPACE.svc (docs/guides/replicas.md). KEDA must be installed.
keda:
  enabled: false
  # The only namespaces that it may read. By default all.
  namespaces: []
  port: 8441
  # Where KEDA runs. The chart puts a client certificate there, for the ClusterTriggerAuthentication FULLNAME-keda.NAMESPACE.
  operatorNamespace: keda
  # Instead of all that: a Secret with the scaler's tls.crt and tls.key, and in ca.crt the CA of KEDA's client certificate.
  existingSecret: ""
  # Or no TLS: whoever reaches the port can read the numbers of replicas.
  insecure: false
  metricsPort: 8442
  extraArgs: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 512Mi}

auth:
  # Secret with the server's file `tokens`, and a token each under `operator`, `source` and `agent` (docs/operate/security.md). Without a
  # server, the last two are enough. By default it is generated, with a `viewer` too.
  existingSecret: ""
  # Further lines for the generated file, as `tidemark token` prints them. They hold no secrets. Reloaded without a restart.
  extraTokens: []

# TLS for gRPC, the console and the HTTP API. A call through `kubectl port-forward` needs none.
tls:
  # With false, the pods send their tokens without TLS. That is for a service mesh that encrypts all traffic.
  enabled: true
  # Secret with tls.crt and tls.key for FULLNAME.NAMESPACE.svc, or for the host of server.address. By default it is generated.
  # Without a server it needs only the CA, and the default is the system's CAs.
  existingSecret: ""
  # Key of the CA in that Secret, or "" for the system's CAs.
  caKey: ca.crt
  # Further names and IP addresses for the generated certificate.
  extraHosts: []

service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []

# For the console and the HTTP API. The chart sets the backend protocol as the Service's appProtocol, and for ingress-nginx.
ingress:
  enabled: false
  className: ""
  host: ""
  path: /
  tlsSecret: ""
  annotations: {}

# For the command line, and for the sources and agents of other clusters.
grpcIngress:
  enabled: false
  className: ""
  host: ""
  tlsSecret: ""
  annotations: {}

# Let only this release's pods and these peers connect to the server. List your ingress controller and Prometheus.
networkPolicy:
  enabled: false
  from: []

# These two need the Prometheus operator. Give them the labels that your Prometheus selects.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
  relabelings: []
  # Series that name services: those that need attention, and nine with the sizes of each. They are scraped with a token.
  serviceAlerts: true
  serviceSizes: false
  # The key of that token in the Secret of tokens. By default it is `viewer`; with auth.existingSecret, nothing is scraped until you name one.
  tokenKey: ""
prometheusRule:
  enabled: false
  labels: {}
  disabledAlerts: []

# A ConfigMap for Grafana's dashboard sidecar.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}

# Each component has a ServiceAccount with the name of its Deployment.
serviceAccount:
  create: true
  annotations: {}
rbac:
  create: true

# Address of the Kubernetes API server, for pods that cannot reach its Service.
apiServer:
  host: ""
  port: 443

# Further manifests, such as an HTTPRoute or a Certificate. They are not templates.
extraObjects: []

# The rest applies to all pods. The same key under server, sources, agent, vpa, keda or clickhouse.migrations replaces it for those pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {} # by default, servers prefer different nodes
topologySpreadConstraints: []
priorityClassName: ""
hostNetwork: false # needs the privileged pod security level
dnsPolicy: "" # by default the cluster's DNS, also with hostNetwork
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
startupProbe: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}
readinessProbe: {periodSeconds: 5, timeoutSeconds: 5}
livenessProbe: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
podSecurityContext:
  runAsNonRoot: true
  # Set these three to null where the platform assigns IDs, as OpenShift does.
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch # or each start would make every data file group-writable
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
