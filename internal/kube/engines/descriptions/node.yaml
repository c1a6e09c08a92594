# By default, V8 gives its old space half of the limit that it starts with, up to 4 GiB. Many versions stop at 2 GiB under a limit
# below 15 GiB, so the setting may be lower than this says.
name: Node.js
programs: [node, nodejs]
images: [node, "nodejs*"]
variables: [NODE_OPTIONS, NODE_ENV]
runtime: true
setting: --max-old-space-size
options: [--max-old-space-size]
share_options: [--max-old-space-size-percentage]
unit: 1Mi
default_share: 50%
default_max: 4Gi
reloads: never
overhead: {share: 10%, plus: 128Mi}
exit: {messages: ["JavaScript heap out of memory"]}
