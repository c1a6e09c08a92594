defaults: {mode: off}
---
defaults: {mode: enforce}
# Problems:
# 2:1: a second document begins: write everything into one, without another ---
