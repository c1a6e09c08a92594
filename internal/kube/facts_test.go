package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestInitContainersFollowOrReserve(t *testing.T) {
	type containers = []kube.Container
	for name, test := range map[string]struct {
		containers, inits, template containers
		followed                    string // before
		follows, reserves           string
	}{
		"the same size": {containers{requesting("db", 800)}, containers{requesting("a", 800), requesting("b", 800)}, nil, "", "a,b", ""},
		"its own size":  {containers{requesting("db", 800)}, containers{requesting("a", 100), requesting("b", 512)}, nil, "", "", "b=536870912"},
		"a sidecar's":   {containers{requesting("db", 800), requesting("proxy", 128)}, containers{requesting("a", 128)}, nil, "", "", ""},

		"resized, with a template": {containers{requesting("db", 200)}, containers{requesting("a", 800)}, containers{requesting("db", 800), requesting("a", 800)}, "", "a", ""},
		"resized, without one":     {containers{requesting("db", 200)}, containers{requesting("a", 800)}, nil, "a", "a", ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := kube.Workload{Replicas: 1, Template: test.template, Pods: []kube.Pod{{Containers: test.containers, Inits: test.inits}}}
			previous := stored("db", 800)
			previous.Labels = map[string]string{labelname.InitFollows: test.followed}
			labels := w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return previous })[0].GetLabels()
			assert.Equal(t, test.follows, labels[labelname.InitFollows])
			assert.Equal(t, test.reserves, labels[labelname.InitReservesMemory])
		})
	}
}

func TestRoomIsStillReservedUntilTheLastOldPodIsGone(t *testing.T) {
	pod := func(init int64, sidecars ...kube.Container) kube.Pod {
		return kube.Pod{Containers: append(sidecars, requesting("db", 200)), Inits: []kube.Container{requesting("a", init)}}
	}
	for name, test := range map[string]struct {
		pods []kube.Pod
		want int64 // MiB
	}{
		"resized in place": {[]kube.Pod{pod(800), pod(800)}, 800},
		"one is replaced":  {[]kube.Pod{pod(200), pod(800)}, 800},
		"all are replaced": {[]kube.Pod{pod(200), pod(200)}, 0},
		"beside a sidecar": {[]kube.Pod{pod(800, requesting("proxy", 100))}, 700},
	} {
		w := kube.Workload{Replicas: 2, Template: []kube.Container{requesting("db", 800), requesting("a", 800)}, Pods: test.pods}
		labels := w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return nil })[0].GetLabels()
		assert.Equal(t, test.want<<20, labelname.Amount(labels[labelname.StillReservedMemory]), name)
	}
}

func TestOnlyPodsThatDifferForGoodAreAConflict(t *testing.T) {
	pod := func(name string, mebibytes int64, age time.Duration) kube.Pod {
		return kube.Pod{Name: name, Created: time.Now().Add(-age), Containers: []kube.Container{requesting("db", mebibytes)}, PodFacts: kube.FactsOfKind("Graph")}
	}
	const old, young = 48 * time.Hour, time.Minute
	resized := pod("g-b-0", 400, old)
	resized.ResizedByAgent = true
	flagged := stored("db", 800)
	flagged.Labels = map[string]string{labelname.PodsDiffer: "true"}
	for name, test := range map[string]struct {
		pods     []kube.Pod
		previous *tidemarkv1.Allocation
		differ   bool
	}{
		"roles":                        {[]kube.Pod{pod("g-data-0", 800, young), pod("g-arbiter-0", 100, young)}, nil, true},
		"roles under one name":         {[]kube.Pod{pod("g-0", 800, old), pod("g-1", 100, old)}, nil, true},
		"a role that comes later":      {[]kube.Pod{pod("g-data-0", 800, old), pod("g-arbiter-0", 100, young)}, stored("db", 800), true},
		"and stays":                    {[]kube.Pod{pod("g-data-0", 800, old), pod("g-arbiter-0", 100, old)}, flagged, true},
		"until they are equal":         {[]kube.Pod{pod("g-data-0", 800, old), pod("g-arbiter-0", 800, old)}, flagged, false},
		"a rollout":                    {[]kube.Pod{pod("g-0", 800, old), pod("g-1", 100, young)}, nil, false},
		"a resize by the agent":        {[]kube.Pod{pod("g-a-0", 800, old), resized}, stored("db", 800), false},
		"a resize of equal pods":       {[]kube.Pod{pod("g-0", 800, old), pod("g-1", 400, old)}, stored("db", 800), false},
		"roles from before an upgrade": {[]kube.Pod{pod("g-data-0", 800, old), pod("g-arbiter-0", 100, old)}, stored("db", 100), true},
	} {
		t.Run(name, func(t *testing.T) {
			w := kube.Workload{Ref: kube.Ref{Kind: "Graph", Name: "g"}, Replicas: 2, Pods: test.pods}
			a := w.Allocations("prod/g", func(string) *tidemarkv1.Allocation { return test.previous })[0]
			require.Equal(t, test.differ, a.GetConflict() != "", a.GetConflict())
			require.Equal(t, test.differ, a.GetLabels()[labelname.PodsDiffer] != "")
		})
	}
}
