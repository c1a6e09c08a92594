package simcluster

import (
	"bytes"
	"fmt"
)

// cpuPeriodsPerSecond is how often the kernel renews a container's quota of CPU.
const cpuPeriodsPerSecond = 10

// Metrics returns what the kubelet of a node serves at /metrics/cadvisor. No program has a page cache or waits for a disk.
func (c *Cluster) Metrics(node string) []byte {
	var text bytes.Buffer
	write := func(series, cgroup string, value any) {
		fmt.Fprintf(&text, "container_%s{container=\"\",id=%q} %v %d\n", series, cgroup, value, c.stepTime.UnixMilli())
	}
	write("pressure_cpu_waiting_seconds_total", "/", 1) // This shows that the kernel measures pressure.
	for _, pod := range c.Pods() {
		s := c.sandboxes[pod.UID]
		if s == nil || pod.Spec.NodeName != node {
			continue
		}
		podCgroup := "/kubepods/pod" + string(pod.UID)
		write("spec_memory_limit_bytes", podCgroup, s.cgroup.MemoryLimit)
		for _, container := range s.containers {
			r := container.run
			if r == nil {
				continue
			}
			cgroup := podCgroup + "/" + r.id
			for _, series := range []string{"memory_working_set_bytes", "memory_rss", "memory_usage_bytes"} {
				write(series, cgroup, container.memoryInUse())
			}
			for _, series := range []string{
				"memory_total_active_file_bytes", "oom_events_total", "pressure_memory_waiting_seconds_total", "pressure_io_waiting_seconds_total",
			} {
				write(series, cgroup, 0)
			}
			write("cpu_usage_seconds_total", cgroup, r.cpuSeconds)
			write("spec_cpu_period", cgroup, 1_000_000/cpuPeriodsPerSecond)
			if r.size.CPULimit > 0 {
				write("spec_cpu_quota", cgroup, r.size.CPULimit*1000/cpuPeriodsPerSecond)
				write("cpu_cfs_periods_total", cgroup, c.stepTime.Sub(r.started).Seconds()*cpuPeriodsPerSecond)
				write("cpu_cfs_throttled_periods_total", cgroup, r.throttledSeconds*cpuPeriodsPerSecond)
			}
		}
	}
	return text.Bytes()
}
