# A JVM reads the size of its heap once. It reads _JAVA_OPTIONS after its command line, and all other variables before. Its series are
# those of Micrometer and of the JMX exporter, old and new.
name: the JVM
programs: [java]
images: [amazoncorretto, eclipse-temurin, ibm-semeru-runtimes, jetty, "openjdk*", sapmachine, tomcat, "zulu-openjdk*"]
variables: [JAVA_TOOL_OPTIONS, JDK_JAVA_OPTIONS, _JAVA_OPTIONS, "*JAVA_OPTS*", "*JVM_OPTS", "*JVM_ARGS", CATALINA_OPTS, JAVA_HOME, "SPRING_*"]
runtime: true
setting: -Xmx
options: [-Xmx, "-XX:MaxHeapSize"]
share_options: ["-XX:MaxRAMPercentage", JAVA_MAX_MEM_RATIO]
overriding_variables: [_JAVA_OPTIONS]
default_share: 25%
reloads: never
overhead: {share: 25%, plus: 128Mi}
exit:
  code: 3
  option: "-XX:+ExitOnOutOfMemoryError"
  messages: ["java.lang.OutOfMemoryError: Java heap space", "java.lang.OutOfMemoryError: GC overhead limit exceeded"]
series:
  in_process: true
  setting:
    - sum without (id) (jvm_memory_max_bytes{area="heap"} > 0)
    - jvm_memory_bytes_max{area="heap"}
  filled:
    - sum without (id) (max_over_time(jvm_memory_committed_bytes{area="heap"}[5m]))
    - max_over_time(jvm_memory_bytes_committed{area="heap"}[5m])
