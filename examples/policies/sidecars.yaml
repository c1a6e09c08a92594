# Let the proxies of a service mesh scale down too. Sidecars that no policy names are only scaled up.
defaults:
  mode: enforce
policies:
  - name: proxies
    containers: [istio-proxy, linkerd-proxy]
    min: {cpu: 50m, memory: 128Mi}
