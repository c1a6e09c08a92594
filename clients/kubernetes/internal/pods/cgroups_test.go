package pods

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// The count slows the nudges down. If they reset it themselves, the agent would patch a pod every second for as long as it is down.
func TestOnlyANewLimitResetsTheCountOfNudges(t *testing.T) {
	limitedTo := func(bytes int64) *corev1.Pod {
		resources := corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: *Memory.Quantity(bytes)}}
		return &corev1.Pod{Spec: corev1.PodSpec{NodeName: "node", Containers: []corev1.Container{{Name: "db", Resources: resources}}}}
	}
	for name, limit := range map[string]int64{"mebibytes": 1 << 30, "megabytes": 1e9, "uneven": 1_288_490_189} {
		t.Run(name, func(t *testing.T) {
			cgroups, pod, now := NewCgroups(), limitedTo(limit/2), time.Now()
			resize := func(bytes int64) (nudges int) {
				old := pod
				pod = limitedTo(bytes)
				cgroups.Observe(old, pod, now)
				stale := cgroups.Stale([]corev1.Pod{*pod}, now)
				require.Len(t, stale, 1)
				return stale[pod.UID].Nudges
			}
			require.Zero(t, resize(limit))
			for count := 1; count <= 32; count++ {
				cgroups.CountNudge(pod, now)
				limit = kube.Nudge(limit)
				require.Equal(t, count, resize(limit))
			}
			require.Zero(t, resize(limit+16<<20))
		})
	}
}

func TestOnlyKubeletsWithoutTheFixAreRepaired(t *testing.T) {
	for version, isFixed := range map[string]bool{
		"": false, "v1.34.12": false, "v1.35.4": false, "v1.35.11-eks-1a2b3c": true, "v1.36.3": false, "v1.36.7+k3s1": true, "v1.37.0-gke.100": true,
	} {
		node := &corev1.Node{Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KubeletVersion: version}}}
		require.Equal(t, isFixed, HasCgroupFix(node), version)
	}
}
