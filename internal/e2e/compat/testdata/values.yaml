# Values that the last release accepts.
image: {registry: "registry.example:5000", tag: 12345678}
imagePullSecrets: [{name: login}]
commonLabels: {team: platform, app.kubernetes.io/name: other}
clusterName: eu
schedules: [{name: nightly, cron: "0 3 * * *"}]
log: {format: json}
server:
  prices: {cpu: 20.5, memory: 3}
  ports: {grpc: 9433, http: 9434}
  nodeSelector: {disk: ssd}
  livenessProbe: {}
sources:
  kubernetes: {kubeletInsecureTLS: true, extraArgs: [--scrape-interval=30s]}
  prometheus: {url: "http://prometheus:9090", existingSecret: prometheus}
tls: {enabled: true, extraHosts: [tidemark.example, "2001:db8::1"]}
service: {type: LoadBalancer, annotations: {a: b}, loadBalancerSourceRanges: [192.0.2.0/24]}
ingress: {enabled: true, className: nginx, host: ops.example, path: /tidemark, tlsSecret: ops}
grpcIngress: {enabled: true, host: tidemark.example}
networkPolicy: {enabled: true, from: [{namespaceSelector: {matchLabels: {team: platform}}}]}
dashboard: {enabled: true, annotations: {grafana_folder: Platform}}
serviceAccount: {annotations: {a: b}}
extraObjects: [{apiVersion: v1, kind: ConfigMap, metadata: {name: extra}, data: {a: "{{b}}"}}]
podLabels: {app.kubernetes.io/component: other}
podAnnotations: {a: b}
nodeSelector: {pool: system}
tolerations: [{operator: Exists}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {team: platform}}}]
extraEnv: [{name: TIDEMARK_LOG_LEVEL, value: debug}]
extraVolumes: [{name: extra, configMap: {name: extra}}]
extraVolumeMounts: [{name: extra, mountPath: /extra}]
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
