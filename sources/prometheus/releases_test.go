package prometheus_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

func TestHistoryTellsARollbackFromTheNextRelease(t *testing.T) {
	t.Parallel()
	ago := func(minutes int) time.Time {
		return time.Now().Add(-time.Duration(minutes) * time.Minute).Truncate(time.Second)
	}
	release := func(revision, minutes int) event {
		started := ago(minutes)
		return event{started, func(w *workload) {
			w.Revision, w.Rollouts, w.Started, w.Killed, w.Restarts = revision, w.Rollouts+1, started, time.Time{}, 0
		}}
	}
	tests := map[string]struct {
		then       events
		killCounts bool
	}{
		"rolled-back":     {events{release(0, 120)}, false},
		"then-released":   {events{release(0, 120), release(2, 90)}, false},
		"fixed-forward":   {events{release(2, 120)}, true},
		"still-running":   {nil, true},
		"released-again":  {events{release(0, 120), release(1, 90)}, true},
		"undone-the-next": {events{release(2, 120), release(1, 90)}, true},
	}
	var workloads []workload
	var names []string
	for name, test := range tests {
		all := append(events{release(1, 180), {ago(150), oomKill(ago(150))}}, test.then...)
		workloads = append(workloads, database(name, func(w *workload) { w.Kind, w.At = "Deployment", all.apply }))
		names = append(names, "shop/"+name)
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: 5 * time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 4 * time.Hour })
	slices.Sort(names)
	s.awaitServices(names...)
	for name, test := range tests {
		s.awaitKills("shop/"+name, 1)
		s.awaitRounds("shop/" + name)
		require.Equal(t, test.killCounts, s.evaluate("shop/"+name).GetKilledMemoryBytes() > 0, "%s: %v", name, s.history("shop/"+name).Releases)
	}
}

// canaryOf returns the one pod of a later release of a Deployment. It exists between two times, and fills its limit.
func canaryOf(name string, begin, end time.Time, then events) workload {
	return database(name, func(w *workload) {
		w.Kind, w.Revision, w.Started, w.Deleted, w.UsedCPU = "Deployment", 1, begin, end, 0.1
		w.Memory, w.MemoryLimit = 2*gib, 2*gib
		w.NoLabels, w.Without = true, []string{"kube_deployment_spec_replicas"} // The earlier release describes the Deployment.
		w.At = func(w *workload, at time.Time) {
			if at.Before(begin) {
				w.Replicas, w.Undescribed = 0, true
			}
			then.apply(w, at)
			w.UsedMemory = w.MemoryLimit
		}
	})
}

func steadyDeployment(name string) workload {
	return database(name, func(w *workload) {
		w.Kind, w.Replicas, w.Memory, w.MemoryLimit, w.UsedMemory, w.UsedCPU = "Deployment", 2, 2*gib, 2*gib, 400*mib, 0.1
	})
}

// requireSameAsSteady compares a service with "shop/steady", which has had no bad release.
func (s *site) requireSameAsSteady(service string) {
	s.t.Helper()
	want, got := s.evaluate("shop/steady"), s.evaluate(service)
	require.Equal(s.t, want.GetRecommended().String(), got.GetRecommended().String(), "%s: %v", service, s.history(service).Releases)
	require.Equal(s.t, want.GetProvisional().String(), got.GetProvisional().String(), "%s: %v", service, s.history(service).Releases)
	savings, err := s.Client.GetSavings(s.t.Context(), &tidemarkv1.GetSavingsRequest{})
	require.NoError(s.t, err)
	for _, row := range savings.GetServices() {
		require.EqualValues(s.t, 400*mib, row.GetPeak().GetMemoryBytes(), row.GetService())
		require.InDelta(s.t, 100, row.GetPeak().GetCpuMillis(), 5, row.GetService())
	}
}

func TestRollbackInTheHistoryLeavesNoTrace(t *testing.T) {
	t.Parallel()
	// The rollback comes shortly before a slot ends, as Prometheus goes on for some minutes with a container that is gone.
	end := time.Now().Add(-time.Hour).Truncate(10 * time.Minute).Add(-3 * time.Minute)
	before := func(minutes int) time.Time { return end.Add(-time.Duration(minutes) * time.Minute) }
	canary := canaryOf("leaked", before(30), end, events{
		{before(25), oomKill(before(25))}, {before(24), resize(4 * gib)}, {before(15), oomKill(before(15))}, {before(14), resize(16 * gib)},
	})
	burned := steadyDeployment("burned")
	burned.At = func(w *workload, at time.Time) {
		switch {
		case at.After(end):
			w.Rollouts, w.Started = 2, end
		case at.After(before(60)):
			w.Revision, w.Rollouts, w.Started, w.UsedCPU, w.UsedMemory = 1, 1, before(60), 2, gib
		}
	}
	cluster := prometheustest.NewCluster(steadyDeployment("steady"), steadyDeployment("leaked"), canary, burned)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 28 * time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 27 * time.Hour })
	s.awaitServices("shop/burned", "shop/leaked", "shop/steady")
	s.awaitKills("shop/leaked", 2)
	s.awaitRounds("shop/leaked")
	s.evaluate("shop/burned")
	s.requireSameAsSteady("shop/leaked")
	s.requireSameAsSteady("shop/burned")
}

func TestRaisesOfACanaryAreListedAndEndWithItsRollback(t *testing.T) {
	t.Parallel()
	// The canary is not in the prepared history, whose series would go on for five minutes after its rollback.
	canary := canaryOf("web", time.Now().Add(2*time.Second), time.Time{}, nil)
	cluster := prometheustest.NewCluster(canary, steadyDeployment("web"), steadyDeployment("steady"))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 3 * time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 2 * time.Hour })
	s.awaitServices("shop/steady", "shop/web")
	awaitLabel := func(pattern string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			assert.Regexp(t, pattern, s.sizes()["shop/web"].Labels[labelname.Releases])
		}, patience, tick)
	}
	awaitLabel("rev0,rev1")
	var want []int64
	for kills := range 2 {
		cluster.Change(0, oomKill(time.Now()))
		s.awaitKills("shop/web", kills+1)
		limit := s.evaluate("shop/web").GetTargetLimits().GetMemoryBytes()
		cluster.Change(0, resize(float64(limit)))
		awaitLabel(fmt.Sprintf(`\^%d$`, limit))
		want = append(want, limit)
	}
	cluster.Change(0, func(w *workload) { w.Deleted = time.Now() })
	awaitLabel(`^rev0~\d+$`)
	s.requireSameAsSteady("shop/web")

	history, err := s.Client.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "shop/web"})
	require.NoError(t, err)
	var listed []int64
	for _, raise := range history.GetReleaseRaises() {
		listed = append(listed, raise.GetToBytes())
	}
	require.Equal(t, want, listed)
}
