# By default, MongoDB takes half of its limit less 1 GB when it starts. The series is that of Percona's exporter.
name: MongoDB
programs: [mongod]
images: [mongo, mongodb, mongodb-community-server, percona-server-mongodb]
setting: wiredTigerCacheSizeGB
options: [--wiredTigerCacheSizeGB, cacheSizeGB]
share_options: [--wiredTigerCacheSizePct, cacheSizePct]
unit: 1Gi
default_share: 50%
reloads: on-command
overhead: {share: 25%, plus: 256Mi}
series:
  setting: mongodb_ss_wt_cache_maximum_bytes_configured
