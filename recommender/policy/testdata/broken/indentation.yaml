defaults:
    mode: enforce
  cool_down: 1h
# Problems:
# 3:3: not YAML: did not find expected key while parsing a block mapping that begins in line 1
