# Size every service but one, which gets no recommendations.
defaults:
  mode: enforce
policies:
  - name: frozen
    services: prod/ledger
    mode: off
