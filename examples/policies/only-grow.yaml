# Services in production may only grow. All others may also shrink.
defaults:
  mode: enforce
policies:
  - name: production
    services: "prod/*"
    mode: up-only
