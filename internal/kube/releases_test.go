package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestReleaseOfAPod(t *testing.T) {
	newPod := func(label, value, image string) *corev1.Pod {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Image: image}}}}
		pod.Labels = map[string]string{label: value}
		return pod
	}
	require.Equal(t, "5d4f8", kube.ReleaseOf(newPod("pod-template-hash", "5d4f8", "web:1")))
	require.Equal(t, "5d4f8", kube.ReleaseOf(newPod("rollouts-pod-template-hash", "5d4f8", "web:1")))
	ofStatefulSet := newPod("controller-revision-hash", "orders-db-5d4f8", "db:1")
	require.Equal(t, "5d4f8", kube.ReleaseOf(ofStatefulSet))
	require.True(t, kube.IsOfRelease(ofStatefulSet, []string{kube.ReleaseOfImages([]string{"db:1"})}), "as Prometheus names it")

	run := kube.ReleaseOf(newPod("job-name", "export-1", "export:1"))
	require.Equal(t, run, kube.ReleaseOf(newPod("job-name", "export-2", "export:1")))
	require.NotEqual(t, run, kube.ReleaseOf(newPod("job-name", "export-2", "export:2")))
}

func TestReleasesOfAService(t *testing.T) {
	killed := []kube.Shortage{{Release: "b", Container: "app", MemoryLimit: 1 << 20}, {Release: "a", Container: "proxy", MemoryLimit: 1 << 20}}
	for name, test := range map[string]struct {
		workload       kube.Workload
		pods           []string // their releases, oldest first
		previous, want string
	}{
		"a canary is killed":          {kube.Workload{Replicas: 2, Shortages: killed}, []string{"a", "b"}, "a", "a,b=1048576"},
		"the kill outlasts its pod":   {kube.Workload{Replicas: 2}, []string{"a", "b"}, "a,b=1048576", "a,b=1048576"},
		"the order outlasts the pods": {kube.Workload{Replicas: 2}, []string{"b", "a"}, "a,b", "a,b"},
		"a rollback":                  {kube.Workload{Replicas: 2}, []string{"a", "a"}, "a,b=1048576", "a"},
		"the canary is being moved":   {kube.Workload{Replicas: 2}, []string{"a"}, "a,b=1048576", "a,b=1048576"},
		"a quota refuses the canary":  {kube.Workload{Replicas: 1, WantedReleases: []string{"a", "b"}}, []string{"a"}, "a,b", "a,b"},
		"a quota refuses a rollback":  {kube.Workload{Replicas: 2, WantedReleases: []string{"a"}}, []string{"a"}, "a,b", "a"},
		"between two runs":            {kube.Workload{HasJobs: true}, []string{""}, "b=1048576", "b=1048576"},
	} {
		t.Run(name, func(t *testing.T) {
			w := test.workload
			for i, release := range test.pods {
				w.Pods = append(w.Pods, kube.Pod{Release: release, Created: time.Unix(int64(i), 0), Containers: []kube.Container{requesting("app", 64)}})
			}
			previous := stored("app", 64)
			previous.Labels = map[string]string{labelname.Releases: test.previous}
			allocations := w.Allocations("shop/web", func(string) *tidemarkv1.Allocation { return previous })
			require.Equal(t, test.want, allocations[0].GetLabels()[labelname.Releases])
		})
	}
}

func TestRollbackWaitsForWhatTheEarlierReleaseUses(t *testing.T) {
	app := requesting("app", 2048)
	app.MemoryUsage = 1100 << 20
	labelAt := func(age time.Duration, previous string) string {
		w := kube.Workload{Replicas: 1, Pods: []kube.Pod{{Release: "a", Created: time.Now().Add(-age), Containers: []kube.Container{app}}}}
		return w.ReleasesLabel("app", map[string]string{labelname.Releases: previous})
	}
	require.Equal(t, "a~1153433600,b=1073741824", labelAt(0, "a,b=1073741824"))
	require.Equal(t, "b=1073741824,a~1153433600", labelAt(0, "b=1073741824"), "the rollback follows a finished release")
	require.Equal(t, "a~1153433600", labelAt(time.Hour, "a,b=1073741824"))
	require.Equal(t, "a", labelAt(0, "a,b"), "nothing was killed")
	app.MemoryUsage = 0
	require.Equal(t, "a,b=1073741824", labelAt(time.Minute, "a,b=1073741824"), "the pod has not started")
}

func TestLabelHasWhatTheReleasesOfACanaryUseAndGet(t *testing.T) {
	const mi = 1 << 20
	type release = recommender.Release
	killed := release{Name: "b", ShortBytes: 1024 * mi}
	for name, test := range map[string]struct {
		canaryMiB      int64
		previous, want []release
	}{
		"usage is not rounded up":   {1024, []release{{Name: "a"}, killed}, []release{{Name: "a", UsedBytes: 400 * mi}, killed}},
		"noise changes nothing":     {1024, []release{{Name: "a", UsedBytes: 395 * mi}, killed}, []release{{Name: "a", UsedBytes: 395 * mi}, killed}},
		"growth counts":             {1024, []release{{Name: "a", UsedBytes: 390 * mi}, killed}, []release{{Name: "a", UsedBytes: 400 * mi}, killed}},
		"old usage is not compared": {1024, []release{{Name: "a", UsedBytes: 900 * mi}}, []release{{Name: "a"}, {Name: "b"}}},
		"a larger template":         {2048, []release{{Name: "a"}}, []release{{Name: "a"}, {Name: "b"}}},
		"only the canary is raised": {2048, []release{{Name: "a"}, killed}, []release{
			{Name: "a", UsedBytes: 400 * mi}, {Name: "b", ShortBytes: 1024 * mi, RaisedBytes: 2048 * mi},
		}},
		"all pods are raised": {1024, []release{{Name: "a"}, {Name: "b", ShortBytes: 512 * mi}}, []release{
			{Name: "a", UsedBytes: 400 * mi}, {Name: "b", ShortBytes: 512 * mi},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			pod := func(release string, limitMiB int64) kube.Pod {
				app := kube.Container{Name: "app", MemoryUsage: 400 * mi}
				app.MemoryLimit = limitMiB * mi
				return kube.Pod{Release: release, Created: time.Unix(1, 0), Containers: []kube.Container{app}}
			}
			w := kube.Workload{Replicas: 2, Pods: []kube.Pod{pod("a", 1024), pod("b", test.canaryMiB)}}
			label := w.ReleasesLabel("app", map[string]string{labelname.Releases: labelname.FormatReleases(test.previous)})
			require.Equal(t, test.want, labelname.ParseReleases(label))
		})
	}
}
