# nothing but a comment
# Problems:
# 1:1: the file is empty: write defaults, policies or both
