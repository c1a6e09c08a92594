package prometheus_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestHistoryShowsWhenWorkloadsSleep(t *testing.T) {
	t.Parallel()
	begin := time.Now().Truncate(10 * time.Minute).Add(-9*time.Hour - 8*time.Minute) // more than one round of history
	minute := func(n int) time.Time { return begin.Add(time.Duration(n) * time.Minute) }
	scale := func(n, replicas int) event {
		return event{minute(n), func(w *workload) { w.Replicas, w.Revision, w.Started = replicas, n, minute(n) }}
	}
	runs := func(length int, starts ...int) events {
		all := events{{time.Time{}, func(w *workload) { w.Kind, w.Replicas = "CronJob", 0 }}}
		for _, n := range starts {
			all = append(all, scale(n, 1), event{minute(n), func(w *workload) { w.Finished = "" }},
				event{minute(n + length), func(w *workload) { w.Finished = "Completed" }})
		}
		return all
	}
	deleted := event{minute(300), func(w *workload) { w.Deleted = minute(300) }}
	tests := map[string]struct {
		events events
		want   [][2]int // minute and replicas
	}{
		"office":      {events{scale(0, 0), scale(30, 2), scale(60, 3), scale(100, 0), scale(400, 1), scale(440, 0)}, [][2]int{{30, 2}, {60, 3}, {100, 0}, {400, 1}, {440, 0}}},
		"long-asleep": {events{scale(0, 0), scale(30, 1), scale(50, 0)}, [][2]int{{30, 1}, {50, 0}}},
		"export":      {runs(3, 30, 200, 400), [][2]int{{30, 1}, {33, 0}, {200, 1}, {203, 0}, {400, 1}, {403, 0}}},
		"frequent":    {runs(2, 30, 36, 42, 48, 100), [][2]int{{30, 1}, {50, 0}, {100, 1}, {102, 0}}},
		"preview":     {events{scale(100, 0), deleted}, nil},
		"old-job":     {append(runs(3, 30), deleted), nil},
	}
	workloads := []workload{database("awake")} // Its usage shows that the source has made further rounds.
	for name, test := range tests {
		workloads = append(workloads, database(name, func(w *workload) { w.Kind, w.At = "Deployment", test.events.apply }))
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: 9 * time.Hour})
	bothWays(t, func(t *testing.T, s *site) {
		for range 2 { // a restart changes nothing
			stop := s.start(prom.URL)
			s.awaitServices("shop/office", "shop/long-asleep", "shop/export", "shop/frequent", "shop/awake")
			s.awaitRounds("shop/awake")
			stop()
			for name, test := range tests {
				if test.want == nil {
					continue
				}
				history := s.history("shop/" + name)
				assert.True(t, history.Asleep, name)
				assert.Equal(t, size.Size{CPUMillis: 1000, MemoryBytes: 128 * mib}, history.Current, name)
				assert.Equal(t, size.Limits{Known: true, MemoryBytes: 128 * mib}, history.Limits, name)
				require.Len(t, history.Changes, len(test.want), "%s: %v", name, history.Changes)
				for i, change := range history.Changes {
					assert.WithinDuration(t, minute(test.want[i][0]), change.Time, time.Minute, name)
					assert.EqualValues(t, test.want[i][1], change.Size.Replicas, name)
				}
			}
		}
		export := s.history("shop/export")
		require.Equal(t, "CronJob", export.Workload.GetKind())
		var cpu int64
		for _, slot := range export.Usage {
			cpu = max(cpu, slot.CPUMillis)
		}
		require.InDelta(t, 500, cpu, 25, "a short run is not averaged over its slot")
	})
}

func TestWorkloadsWakeUpAndJobsAreKilled(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	cluster := prometheustest.NewCluster(database("web"), database("export", func(w *workload) { w.Kind, w.Finished = "CronJob", "Completed" }))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	s := newSite(t)
	stop := s.start(prom.URL)
	s.awaitServices("shop/web", "shop/export")
	require.True(t, s.sizes()["shop/export"].Asleep)

	cluster.Change(0, func(w *workload) { w.Replicas = 0 })
	cluster.Change(1, func(w *workload) { w.Started, w.Finished, w.Memory, w.MemoryLimit = time.Now(), "", 256*mib, 256*mib })
	eventually(t, "a sleep and a run", func() bool {
		sizes := s.sizes()
		return sizes["shop/web"].Asleep && sizes["shop/export"].Size == size.Size{CPUMillis: 1000, MemoryBytes: 256 * mib, Replicas: 1}
	})
	cluster.Change(0, func(w *workload) { w.Replicas = 2 })
	cluster.Change(1, func(w *workload) { w.Finished = "OOMKilled" })
	s.awaitKills("shop/export", 1)
	eventually(t, "a wake-up", func() bool { return s.sizes()["shop/web"].Size.Replicas == 2 })
	stop()
	s.start(prom.URL)
	s.awaitRounds("shop/web")
	signals := s.history("shop/export").Signals
	require.Len(t, signals, 1)
	require.EqualValues(t, 256*mib, signals[0].MemoryBytes)
	require.False(t, s.sizes()["shop/export"].Asleep, "the next run may come soon")
}

func TestJobsOfAnOperatorAreNoReplicasOfItsDatabase(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(
		database("backup", func(w *workload) {
			w.Kind, w.Operator, w.Replicas, w.Started, w.Memory = "CronJob", "pg", 1, time.Now(), 32*mib
		}),
		database("instance", func(w *workload) { w.Operator, w.Replicas = "pg", 2 }))
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL)
	s.awaitServices("shop/pg")
	s.awaitRounds("shop/pg")
	require.Equal(t, size.Size{CPUMillis: 1000, MemoryBytes: 128 * mib, Replicas: 2}, s.sizes()["shop/pg"].Size)
}

func TestSizeThatAnAgentGivesToASleepingWorkloadStays(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(database("web"), database("awake"))
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL)
	s.awaitServices("shop/web", "shop/awake")
	cluster.Change(0, func(w *workload) { w.Replicas = 0 })
	eventually(t, "the sleep", func() bool { return s.sizes()["shop/web"].Asleep })

	reported := s.sizes()["shop/web"]
	reported.Size.MemoryBytes, reported.Limits.MemoryBytes, reported.Time = gib, gib, time.Time{}
	require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{reported}))
	s.awaitRounds("shop/awake") // In each, the source reads what others have stored.
	cluster.Change(0, func(w *workload) { w.Labels = map[string]string{"tier": "silver"} })

	eventually(t, "the new label", func() bool { return s.sizes()["shop/web"].Labels["tier"] == "silver" })
	require.Equal(t, reported.Size, s.sizes()["shop/web"].Size)
}
