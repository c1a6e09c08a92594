apiVersion: v2
name: tidemark
description: Recommends CPU, memory and replicas for every workload, and applies them where you allow it.
type: application
version: 0.7.0
appVersion: 0.7.0
keywords: [autoscaling, rightsizing, oom, clickhouse]
