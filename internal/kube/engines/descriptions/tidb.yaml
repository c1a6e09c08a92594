# TiDB cancels queries when it reaches 80 % of its limit. Another value is a variable in SQL, which the pod does not show.
name: TiDB
programs: [tidb-server]
images: [tidb]
setting: tidb_server_memory_limit
short_options: [server-memory-quota]
default_share: 80%
reloads: on-command
overhead: {share: 25%}
