# Strimzi's start script gives the heap a share of the limit, unless there is an -Xmx. Its operator gives brokers a maximum of 5 GiB, in a
# variable. Other images have a fixed default that the pod does not show.
name: Kafka
runs_on: the JVM
images: [kafka, cp-kafka, cp-kafka-connect, cp-server, kafka-bridge]
variables: [KAFKA_HEAP_OPTS]
share_options: [STRIMZI_DYNAMIC_HEAP_PERCENTAGE]
share_max_options: [STRIMZI_DYNAMIC_HEAP_MAX]
