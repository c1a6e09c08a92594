# Follow your own recommender, whose advice "tidemark source external" fetches. Bounds, steps and modes still apply.
policies:
  - name: advised
    labels: {sized-by: advisor}
    mode: enforce
    rule: {external: {max_age: 30m}}
    max_change: {up: 100%, down: 25%}
