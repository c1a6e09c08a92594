# What monitoring stacks leave out by default: drops names the series that the source reads and the stack does not keep, and
# drops_labels the labels that the stack removes from cAdvisor's series. The lists come from the stacks' configuration; no stack was run.
#
# No stack exports the labels or annotations of workloads by default. Those series are listed only where a filter drops them too.

- name: kube-prometheus-stack
  source: >-
    prometheus-community/helm-charts, kube-prometheus-stack 88.5.3: values.yaml, kubelet.serviceMonitor.cAdvisorMetricRelabelings
  drops:
    - container_cpu_system_seconds_total
    - container_memory_swap
    - container_spec_cpu_period
    - container_spec_memory_limit_bytes
  drops_labels: []

# The stack also removes the label uid from the series of kube-state-metrics.
- name: victoria-metrics-k8s-stack
  source: >-
    VictoriaMetrics/helm-charts, victoria-metrics-k8s-stack 0.91.2: values.yaml, kubelet.vmScrape and kube-state-metrics.vmScrape
  drops: []
  drops_labels: [id, name]

# The chart also drops the CPU, memory, disk and pressure series of a pod's own cgroup, and the disk series of virtual devices.
- name: grafana-k8s-monitoring
  source: >-
    grafana/k8s-monitoring-helm, k8s-monitoring 4.4.0: charts/feature-cluster-metrics/default-allow-lists
  drops:
    - container_cpu_system_seconds_total
    - container_memory_failures_total
    - container_memory_max_usage_bytes
    - container_memory_total_active_file_bytes
    - container_oom_events_total
    - container_pressure_cpu_stalled_seconds_total
    - container_pressure_cpu_waiting_seconds_total
    - container_pressure_io_stalled_seconds_total
    - container_pressure_io_waiting_seconds_total
    - container_pressure_memory_stalled_seconds_total
    - container_pressure_memory_waiting_seconds_total
    - container_spec_cpu_period
    - container_spec_memory_limit_bytes
    - kube_deployment_annotations
    - kube_deployment_labels
    - kube_deployment_owner
    - kube_horizontalpodautoscaler_info
    - kube_horizontalpodautoscaler_spec_target_metric
    - kube_pod_annotations
    - kube_pod_container_state_started
    - kube_pod_container_status_last_terminated_exitcode
    - kube_pod_container_status_running
    - kube_pod_container_status_terminated_reason
    - kube_pod_created
    - kube_pod_deletion_timestamp
    - kube_pod_status_qos_class
    - kube_pod_status_ready
    - kube_pod_status_ready_time
    - kube_replicationcontroller_owner
    - kubelet_cpu_manager_pinning_requests_total
  drops_labels: []

# The keep list has kube_pod_init_container_*, which as a regular expression matches no series.
- name: azure-monitor
  source: >-
    Azure/prometheus-collector 7.1.1, minimal ingestion profile:
    otelcollector/shared/configmap/mp/tomlparser-default-targets-metrics-keep-list.go
  drops:
    - container_cpu_system_seconds_total
    - container_memory_failures_total
    - container_memory_max_usage_bytes
    - container_memory_total_active_file_bytes
    - container_memory_usage_bytes
    - container_oom_events_total
    - container_pressure_cpu_stalled_seconds_total
    - container_pressure_cpu_waiting_seconds_total
    - container_pressure_io_stalled_seconds_total
    - container_pressure_io_waiting_seconds_total
    - container_pressure_memory_stalled_seconds_total
    - container_pressure_memory_waiting_seconds_total
    - container_spec_memory_limit_bytes
    - kube_cronjob_info
    - kube_deployment_owner
    - kube_horizontalpodautoscaler_info
    - kube_horizontalpodautoscaler_spec_target_metric
    - kube_job_owner
    - kube_pod_container_status_last_terminated_exitcode
    - kube_pod_container_status_last_terminated_timestamp
    - kube_pod_container_status_terminated_reason
    - kube_pod_init_container_state_started
    - kube_pod_init_container_status_last_terminated_exitcode
    - kube_pod_init_container_status_last_terminated_reason
    - kube_pod_init_container_status_last_terminated_timestamp
    - kube_pod_spec_volumes_persistentvolumeclaims_info
    - kube_pod_status_qos_class
    - kube_pod_status_ready
    - kube_pod_status_ready_time
    - kube_replicationcontroller_owner
    - kube_statefulset_replicas
    - kubelet_cpu_manager_pinning_requests_total
  drops_labels: []

# GKE's kube-state-metrics has no kube_pod_owner, so the source cannot work with these lists.
- name: gke
  source: >-
    GoogleCloudPlatform/prometheus-engine at 2ffde4ec7: examples/cadvisor-metrics.yaml and examples/kubelet-metrics.yaml;
    docs.cloud.google.com/kubernetes-engine/docs/how-to/kube-state-metrics, as updated on 2026-10-22
  drops:
    - container_cpu_system_seconds_total
    - container_memory_cache
    - container_memory_failures_total
    - container_memory_max_usage_bytes
    - container_memory_swap
    - container_memory_total_active_file_bytes
    - container_memory_usage_bytes
    - container_oom_events_total
    - container_pressure_cpu_stalled_seconds_total
    - container_pressure_cpu_waiting_seconds_total
    - container_pressure_io_stalled_seconds_total
    - container_pressure_io_waiting_seconds_total
    - container_pressure_memory_stalled_seconds_total
    - container_pressure_memory_waiting_seconds_total
    - container_spec_cpu_period
    - container_spec_memory_limit_bytes
    - kube_cronjob_annotations
    - kube_cronjob_info
    - kube_cronjob_labels
    - kube_daemonset_annotations
    - kube_daemonset_labels
    - kube_deployment_annotations
    - kube_deployment_labels
    - kube_deployment_owner
    - kube_horizontalpodautoscaler_info
    - kube_job_owner
    - kube_node_info
    - kube_pod_annotations
    - kube_pod_container_info
    - kube_pod_container_resource_limits
    - kube_pod_container_resource_requests
    - kube_pod_container_state_started
    - kube_pod_container_status_last_terminated_exitcode
    - kube_pod_container_status_last_terminated_reason
    - kube_pod_container_status_last_terminated_timestamp
    - kube_pod_container_status_restarts_total
    - kube_pod_container_status_running
    - kube_pod_container_status_terminated_reason
    - kube_pod_created
    - kube_pod_deletion_timestamp
    - kube_pod_info
    - kube_pod_init_container_info
    - kube_pod_init_container_resource_limits
    - kube_pod_init_container_resource_requests
    - kube_pod_init_container_state_started
    - kube_pod_init_container_status_last_terminated_exitcode
    - kube_pod_init_container_status_last_terminated_reason
    - kube_pod_init_container_status_last_terminated_timestamp
    - kube_pod_init_container_status_restarts_total
    - kube_pod_init_container_status_running
    - kube_pod_init_container_status_terminated_reason
    - kube_pod_owner
    - kube_pod_spec_volumes_persistentvolumeclaims_info
    - kube_pod_status_qos_class
    - kube_pod_status_ready
    - kube_pod_status_ready_time
    - kube_pod_status_reason
    - kube_replicaset_owner
    - kube_replicationcontroller_owner
    - kube_statefulset_annotations
    - kube_statefulset_labels
    - kubelet_cpu_manager_pinning_requests_total
  drops_labels: []

# These are GKE's lists for the kubelet, beside a kube-state-metrics that is scraped without a filter.
- name: gke-with-own-kube-state-metrics
  source: >-
    GoogleCloudPlatform/prometheus-engine at 2ffde4ec7: examples/cadvisor-metrics.yaml and examples/kubelet-metrics.yaml
  drops:
    - container_cpu_system_seconds_total
    - container_memory_cache
    - container_memory_failures_total
    - container_memory_max_usage_bytes
    - container_memory_swap
    - container_memory_total_active_file_bytes
    - container_memory_usage_bytes
    - container_oom_events_total
    - container_pressure_cpu_stalled_seconds_total
    - container_pressure_cpu_waiting_seconds_total
    - container_pressure_io_stalled_seconds_total
    - container_pressure_io_waiting_seconds_total
    - container_pressure_memory_stalled_seconds_total
    - container_pressure_memory_waiting_seconds_total
    - container_spec_cpu_period
    - container_spec_memory_limit_bytes
    - kubelet_cpu_manager_pinning_requests_total
  drops_labels: []

# OpenShift keeps container_fs_* for a pod's own cgroup, but the source reads those of containers.
- name: openshift
  source: >-
    openshift/cluster-monitoring-operator at f581865b4 (August 2026): assets/control-plane/service-monitor-kubelet.yaml and
    assets/kube-state-metrics/deployment.yaml
  drops:
    - container_fs_reads_bytes_total
    - container_fs_reads_total
    - container_fs_writes_total
    - container_memory_failures_total
    - kube_cronjob_annotations
    - kube_daemonset_annotations
    - kube_deployment_annotations
    - kube_pod_annotations
    - kube_pod_container_status_running
    - kube_pod_created
    - kube_pod_init_container_status_running
    - kube_statefulset_annotations
  drops_labels: []
