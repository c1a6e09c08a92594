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

func requesting(name string, mebibytes int64) kube.Container {
	return kube.Container{Name: name, Resources: kube.Resources{MemoryRequest: mebibytes << 20}}
}

func stored(container string, mebibytes int64) *tidemarkv1.Allocation {
	return &tidemarkv1.Allocation{Workload: &tidemarkv1.Workload{Container: container}, Size: &tidemarkv1.Size{MemoryBytes: mebibytes << 20, Replicas: 1}}
}

func TestMainContainerAndSize(t *testing.T) {
	type pods = [][]kube.Container // oldest first
	native, nudged := requesting("log", 512), requesting("app", 64)
	native.NativeSidecar = true
	nudged.MemoryRequest += kube.NudgeBytes
	for name, test := range map[string]struct {
		pods     pods
		previous *tidemarkv1.Allocation
		want     kube.Container
	}{
		"largest request":    {pods{{requesting("app", 64), requesting("db", 128)}}, nil, requesting("db", 128)},
		"largest usage":      {pods{{requesting("app", 64), {Name: "db", MemoryUsage: 1 << 30}}}, nil, requesting("db", 0)},
		"first in the spec":  {pods{{requesting("web", 0), requesting("log", 0)}}, nil, requesting("web", 0)},
		"no known sidecar":   {pods{{native, requesting("istio-proxy", 128), requesting("app", 0)}}, nil, requesting("app", 0)},
		"remembered":         {pods{{requesting("app", 64), requesting("db", 128)}}, stored("app", 32), requesting("app", 64)},
		"by the stored size": {pods{{requesting("app", 64), requesting("db", 128)}}, stored("", 64), requesting("app", 64)},
		"renamed":            {pods{{requesting("new", 64)}}, stored("old", 64), requesting("new", 64)},
		"half resized":       {pods{{requesting("app", 64)}, {requesting("app", 96)}}, stored("app", 64), requesting("app", 64)},
		"newest pod":         {pods{{requesting("app", 96)}, {requesting("app", 80)}}, stored("app", 64), requesting("app", 80)},
		"nudged":             {pods{{nudged}}, nil, requesting("app", 64)},
	} {
		t.Run(name, func(t *testing.T) {
			w := kube.Workload{Replicas: 1}
			for i, containers := range test.pods {
				w.Pods = append(w.Pods, kube.Pod{Created: time.Unix(int64(i), 0), Containers: containers})
			}
			all := w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return test.previous })
			require.Len(t, all, len(test.pods[0]))
			assert.Equal(t, test.want.Name, all[0].GetWorkload().GetContainer())
			assert.Equal(t, test.want.MemoryRequest, all[0].GetSize().GetMemoryBytes())
		})
	}
}

func TestWorkloadWithAnotherUIDStaysLabeledAsRecreated(t *testing.T) {
	var last *tidemarkv1.Allocation
	for i, uid := range []string{"first", "", "first", "first", "second", "second"} {
		w := kube.Workload{UID: uid, Replicas: 1, Pods: []kube.Pod{{Containers: []kube.Container{requesting("app", 64)}}}}
		last = w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return last })[0]
		assert.Equal(t, uid == "second", last.GetLabels()[labelname.Recreated] != "", i)
	}
}

func TestCollidingWorkloads(t *testing.T) {
	set := &kube.Workload{Ref: kube.Ref{Namespace: "prod", Kind: "StatefulSet", Name: "a"}, Replicas: 1}
	deployment := &kube.Workload{Ref: kube.Ref{Namespace: "prod", Kind: "Deployment", Name: "a"}, Replicas: 1}
	chosen, conflict := kube.Resolve([]*kube.Workload{deployment, set}, &tidemarkv1.Allocation{Workload: set.ToAPI("a")})
	assert.Same(t, set, chosen)
	assert.Equal(t, "Deployment prod/a and StatefulSet prod/a", conflict)

	deployment.OptedOut = true
	chosen, conflict = kube.Resolve([]*kube.Workload{deployment, set}, nil)
	assert.Same(t, set, chosen)
	assert.Empty(t, conflict)
}

func TestWorkloadsThatGiveWayDoNotCollide(t *testing.T) {
	workload := func(kind string, replicas int32) *kube.Workload {
		return &kube.Workload{Ref: kube.Ref{Kind: kind, Name: "a"}, Replicas: replicas, HasJobs: kind == "ScaledJob"}
	}
	for name, test := range map[string]struct {
		winner, loser *kube.Workload
		collides      bool
	}{
		"asleep":                   {workload("StatefulSet", 1), workload("Deployment", 0), false},
		"CronJob":                  {workload("Deployment", 1), workload("CronJob", 1), false},
		"CronJob beside a sleeper": {workload("Deployment", 0), workload("CronJob", 1), false},
		"other jobs":               {workload("StatefulSet", 1), workload("ScaledJob", 1), false},
		"both run jobs":            {workload("CronJob", 0), workload("ScaledJob", 1), true},
	} {
		t.Run(name, func(t *testing.T) {
			chosen, conflict := kube.Resolve([]*kube.Workload{test.loser, test.winner}, nil)
			assert.Same(t, test.winner, chosen)
			assert.Equal(t, test.collides, conflict != "")
		})
	}
}

func TestWorkloadWithoutReplicasIsAsleepAndKeepsItsSize(t *testing.T) {
	w, _ := kube.Resolve([]*kube.Workload{{Pods: []kube.Pod{{Containers: []kube.Container{requesting("app", 64)}}}}}, nil)
	require.NotNil(t, w)
	all := w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return nil })
	require.Len(t, all, 1)
	assert.True(t, all[0].GetAsleep())
	assert.True(t, requesting("app", 64).Matches(all[0]))
}

func TestJobsBelongToTheirController(t *testing.T) {
	for owner, want := range map[string]bool{"CronJob": true, "ScaledJob": true, "<none>": false, "": false} {
		ref, ok := kube.WorkloadOf(kube.Ref{Kind: "Job"}, func(kube.Ref) (kube.Ref, bool) { return kube.Ref{Kind: owner}, owner != "" })
		assert.Equal(t, want, ok, owner)
		assert.Equal(t, want, ref.Kind == owner && owner != "", owner)
	}
}

func TestServiceNameUsesLabelsByEitherName(t *testing.T) {
	name, err := kube.ParseServiceName(`{{.Labels.example_com_team_name}}/{{.Kind}}-{{index .Labels "example.com/teamName"}}`)
	require.NoError(t, err)
	w := kube.Workload{Ref: kube.Ref{Kind: "StatefulSet"}, Labels: kube.Labels("StatefulSet", map[string]string{"example.com/teamName": "pay"})}
	service, err := w.ServiceName(name)
	require.NoError(t, err)
	assert.Equal(t, "pay/statefulset-pay", service)

	w.Labels = kube.Labels("StatefulSet", nil)
	_, err = w.ServiceName(name)
	assert.ErrorContains(t, err, "example_com_team_name")
}
