# TiKV gives its block cache 45 % of the limit that it starts with, and takes five thirds of the cache in all. It does not start under a
# limit below its memory-usage-limit.
name: TiKV
programs: [tikv-server]
images: [tikv]
setting: storage.block-cache.capacity
options: [storage.block-cache.capacity]
short_options: [memory-usage-limit]
default_share: 45%
reloads: on-command
overhead: {share: 67%}
