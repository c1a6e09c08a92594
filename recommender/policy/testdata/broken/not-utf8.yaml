defaults:
  mode: ÿþ
# Problems:
# 2:9: not YAML: invalid leading UTF-8 octet (value: 255): save the file as UTF-8 text
