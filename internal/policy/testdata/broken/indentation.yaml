defaults:
    mode: enforce
  cool_down: 1h
# Problems:
# 3:3: not YAML: did not find expected key: indent it like the fields beside it, and close the quotes and brackets above
