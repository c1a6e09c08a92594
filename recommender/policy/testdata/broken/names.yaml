policies:
  - services: a/*
  - name: default
    services: b/*
  - name: gold
    services: c/*
  - name: gold
    services: d/*
  - name: two words
    services: e/*
  - {name: [], services: f/*}
# Problems:
# 2:5: policies[0]: has no name: write name: gold, or any other that says what it is for
# 3:11: policies[1].name: is reserved for the defaults: choose another one
# 7:11: policies[3].name: is the name of the policy in line 5, too: choose another one
# 9:11: policies[4].name: "two words" is not a name: write up to 63 letters, digits, dots, dashes and underscores
# 11:12: policies[5].name: is a list: write a single value
