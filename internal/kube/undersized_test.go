package kube_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/labelname"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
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
