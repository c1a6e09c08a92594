policies:
  - name: a
    services: ["*", a/b/c, "prod/[a", {a: b}, "prod/{a,b}"]
  - name: b
    labels: {tier: "["}
# Problems:
# 3:16: policies[0].services[0]: "*" has no tenant: write tenant/name, such as "prod/orders-*", or "*/orders" for any tenant
# 3:28: policies[0].services[2]: "prod/[a" is not a glob: close each [ with ], and put \ in front of a literal character
# 3:39: policies[0].services[3]: is a map of fields: write a single value
# 3:47: policies[0].services[4]: "prod/{a,b}" matches no service: for several names write a list, such as ["prod/orders", "prod/users"]
# 5:20: policies[1].labels.tier: "[" is not a glob: close each [ with ], and put \ in front of a literal character
