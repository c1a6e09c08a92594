# Without an -Xmx, Elasticsearch gives the heap of a data node half of its limit, up to 31 GiB. It always exits when the heap is full.
name: Elasticsearch
runs_on: the JVM
images: [elasticsearch]
variables: [ES_JAVA_OPTS]
options: [ELASTICSEARCH_HEAP_SIZE]
default_share: 50%
default_max: 31Gi
exit: {code: 3}
