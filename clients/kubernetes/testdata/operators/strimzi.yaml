apiVersion: kafka.strimzi.io/v1
kind: KafkaNodePool
metadata: {name: db}
spec: # without resources: the pods have those of the Kafka
  replicas: 2
  roles: [broker]
  storage: {type: ephemeral}
status: {observedGeneration: 1}
