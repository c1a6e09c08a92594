defaults:
	mode: enforce
# Problems:
# 2:1: not YAML: found a tab: indent with spaces
