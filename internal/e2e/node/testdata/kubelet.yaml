apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
tlsCertFile: /etc/tls.crt
tlsPrivateKeyFile: /etc/tls.key
authentication: {x509: {clientCAFile: /etc/client.crt}}
cgroupDriver: cgroupfs
clusterDNS: [10.0.2.15]
clusterDomain: cluster.local
containerLogMonitorInterval: 10m
makeIPTablesUtilChains: false
runtimeRequestTimeout: 10m
singleProcessOOMKill: false
systemReserved: {}
volumePluginDir: /etc/volume-plugins
