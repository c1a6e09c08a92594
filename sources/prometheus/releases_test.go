package prometheus_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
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
