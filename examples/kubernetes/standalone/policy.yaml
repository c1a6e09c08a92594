# `tidemark policy init` prints a file that explains every field.
defaults:
  mode: observe-only
policies:
  - name: prod
    services: "prod/*"
    mode: enforce
