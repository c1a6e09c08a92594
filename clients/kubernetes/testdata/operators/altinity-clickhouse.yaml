apiVersion: clickhouse.altinity.com/v1
kind: ClickHouseInstallation
metadata: {name: db}
spec:
  configuration:
    clusters:
      - {name: main, templates: {podTemplate: large}, layout: {shardsCount: 1, replicasCount: 2}}
      - {name: side, templates: {podTemplate: small}}
  templates:
    podTemplates:
      - name: small
        spec:
          containers:
            - name: clickhouse
              image: clickhouse/clickhouse-server:25.8
              resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
      - name: large
        spec:
          containers:
            - {name: backup, image: backup}
            - name: clickhouse
              image: clickhouse/clickhouse-server:25.8
              resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
status: {status: Completed}
