# These programs have a start script that chooses the heap, so the JVM's own default does not apply.
name: a Java server
runs_on: the JVM
images: [activemq-artemis, cassandra, cp-zookeeper, flink, keycloak, logstash, neo4j, nexus3, nifi, opensearch, pulsar, solr, sonarqube, spark, trino, zookeeper]
variables: ["BPL_JVM_*"]
options: [MAX_HEAP_SIZE, OPENSEARCH_HEAP_SIZE, SOLR_HEAP, ZK_SERVER_HEAP, ZOO_HEAP_SIZE]
unit: 1Mi
