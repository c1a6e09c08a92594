package kube_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestKilledPodIsNamedWhileItIsSmallerThanItsService(t *testing.T) {
	killed := func(container string, mebibytes int64) []kube.KilledContainer {
		return []kube.KilledContainer{{Pod: "a-1", Container: container, MemoryLimit: mebibytes << 20}}
	}
	named := map[string]string{labelname.UndersizedPod: "a-1"}
	for name, test := range map[string]struct {
		kind     string
		killed   []kube.KilledContainer
		previous map[string]string
		pod      string
		isOver   bool
	}{
		"smaller":             {kind: "DaemonSet", killed: killed("db", 512), pod: "a-1"},
		"of an operator":      {kind: "Cluster", killed: killed("db", 512), pod: "a-1"},
		"of a job":            {kind: "CronJob", killed: killed("db", 512), pod: "a-1"},
		"at the size":         {killed: killed("db", 800)},
		"without a limit":     {killed: killed("db", 0)},
		"another container":   {killed: killed("proxy", 64)},
		"raised":              {killed: killed("db", 800), previous: named, isOver: true},
		"removed":             {previous: named, isOver: true},
		"over for some time":  {previous: map[string]string{labelname.UndersizedUntil: "2026-01-05T12:00:00Z"}, isOver: true},
		"a run that has died": {kind: "CronJob", previous: named},
	} {
		t.Run(name, func(t *testing.T) {
			pods := []kube.Pod{{Name: "a-0", Containers: []kube.Container{requesting("db", 800)}}}
			w := kube.Workload{Ref: kube.Ref{Kind: test.kind}, Replicas: 2, Pods: pods, Killed: test.killed}
			previous := stored("db", 800)
			previous.Labels = test.previous
			labels := w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return previous })[0].GetLabels()
			assert.Equal(t, test.pod, labels[labelname.UndersizedPod])
			assert.Equal(t, test.isOver, labels[labelname.UndersizedUntil] != "")
		})
	}
}

func TestLargerPodGivesItsServiceItsSizeOnceItIsKilledWithIt(t *testing.T) {
	for name, test := range map[string]struct {
		oldLimit, newLimit, want int64 // in MiB
		killed                   string
		atOwnersLimit            bool
	}{
		"a release that raises too little": {1024, 2048, 2048, "db", true},
		"a release that adds a limit":      {0, 900, 900, "db", true},
		"a release that lowers the limit":  {1024, 900, 1024, "db", true},
		"a rescue that is under way":       {1024, 1280, 1024, "db", false},
		"a kill of another container":      {1024, 2048, 1024, "proxy", true},
	} {
		old, released := requesting("db", 800), requesting("db", 800)
		old.MemoryLimit, released.MemoryLimit = test.oldLimit<<20, test.newLimit<<20
		w := kube.Workload{
			Replicas: 2,
			Pods:     []kube.Pod{{Name: "a-0", Containers: []kube.Container{old}}, {Name: "a-1", Containers: []kube.Container{released}}},
			Killed:   []kube.KilledContainer{{Pod: "a-1", Container: test.killed, MemoryLimit: released.MemoryLimit, AtOwnersLimit: test.atOwnersLimit}},
		}
		service := stored("db", 800)
		service.Limits = &tidemarkv1.Limits{MemoryBytes: old.MemoryLimit}
		for range 2 { // The size stays.
			service = w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return service })[0]
			assert.Equal(t, test.want<<20, service.GetLimits().GetMemoryBytes(), name)
		}
	}
}

func TestKillIsNotConfirmedWhileAnotherPodHasAStaleLimit(t *testing.T) {
	for want, other := range map[string]kube.KilledContainer{
		"2000": {Container: "db", ConfirmedLimit: 2000},
		"1000": {Container: "proxy", HasStaleLimit: true},
		"":     {Container: "db", HasStaleLimit: true},
	} {
		w := kube.Workload{
			Replicas: 2, Pods: []kube.Pod{{Containers: []kube.Container{requesting("db", 800)}}},
			Killed: []kube.KilledContainer{{Container: "db", ConfirmedLimit: 1000}, other},
		}
		labels := w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return nil })[0].GetLabels()
		assert.Equal(t, want, labels[labelname.ConfirmedKill])
	}
}
