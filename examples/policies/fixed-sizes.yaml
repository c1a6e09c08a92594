# The platform has four sizes and no others.
defaults:
  mode: enforce
  catalogue:
    - {cpu: 1, memory: 4Gi}
    - {cpu: 2, memory: 8Gi}
    - {cpu: 4, memory: 16Gi}
    - {cpu: 8, memory: 32Gi}
