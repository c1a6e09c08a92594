policies:
  - name: by-usage
    services: a/*
    groups: {templates: [{name: small}]}
  - name: names
    services: b/*
    rule: {threshold: {cpu: {templates: [smal]}}}
    groups: {templates: [{name: small}, {name: small}, {name: storage_big}, {cpu: 1}]}
  - name: outside
    services: c/*
    rule: external
    groups: {templates: [{name: small}, {name: large}]}
  - name: both
    services: d/*
    rule: {threshold: {templates: [{name: small, cpu: 1, memory: 1Gi}]}}
    groups: {templates: [{name: small}]}
# Problems:
# 4:25: policies[0].groups.templates: only the rules threshold and external can size groups: write rule: threshold, or groups: {templates: []}
# 7:42: policies[1].rule.threshold.cpu.templates[0]: there is no template "smal": did you mean small?
# 8:41: policies[1].groups.templates[1]: has the name of another one: give each template its own
# 8:63: policies[1].groups.templates[2].name: "storage_big" is not the name of a group: write up to 20 lower-case letters, digits and dashes, such as high-cpu
# 8:77: policies[1].groups.templates[3]: has no name: write one such as name: small
# 12:25: policies[2].groups.templates: an outside recommender gives the count of one group: write one template
# 15:35: policies[3].rule.threshold.templates: rule.threshold.templates has no effect beside groups: move those templates to groups.templates
