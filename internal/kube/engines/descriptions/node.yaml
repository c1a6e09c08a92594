# By default, V8 gives its old space half of the limit that it starts with.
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
reloads: never
overhead: {share: 10%, plus: 128Mi}
exit: {messages: ["JavaScript heap out of memory"]}
