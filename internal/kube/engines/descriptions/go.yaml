# Go collects garbage harder as it nears GOMEMLIMIT, which prevents a kill only under a higher limit. Its series shows the largest number
# if there is no such setting, and that says nothing about the caches of a database that is written in Go.
name: Go
runtime: true
setting: GOMEMLIMIT
options: [GOMEMLIMIT]
share_options: [AUTOMEMLIMIT, --auto-gomemlimit.ratio]
reloads: never
overhead: {share: 10%}
series:
  in_process: true
  setting: go_gc_gomemlimit_bytes{container!=""} < 1e18
