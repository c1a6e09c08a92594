# Whole cores, each with 4 GiB of memory.
defaults:
  mode: enforce
  memory_per_core: 4Gi
  step: {cpu: 1}
