defaults:
	mode: enforce
# Problems:
# 2:1: not YAML: found character that cannot start any token
