# memcached refuses items only with -M, or if a slab class has nothing to evict. Evictions are what a cache is for.
name: memcached
programs: [memcached]
images: [memcached]
setting: -m
options: [MEMCACHED_CACHE_SIZE]
short_options: [-m, --memory-limit]
unit: 1Mi
reloads: on-command
overhead: {share: 10%, plus: 32Mi}
series:
  setting: memcached_limit_bytes
  refusals: memcached_slab_items_outofmemory_total
