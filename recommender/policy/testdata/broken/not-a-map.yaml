- name: gold
# Problems:
# 1:1: is a list: write fields, such as {hold: ...}
