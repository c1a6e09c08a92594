package cron_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// midRun returns a fleet of ten services that take 11 seconds each, 40 seconds into a run at the full hour, and the source of that run.
func midRun(t *testing.T, schedule string, broken ...string) (*fleet, *process) {
	t.Helper()
	f := newFleet(t, 10, "parallelism: 1, "+schedule)
	f.take, f.fail = 11*time.Second, func(service string) bool { return slices.Contains(broken, service) }
	wait(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour - 10*time.Second)))
	first := f.start(t)
	wait(50 * time.Second)
	return f, first
}

// restartServer replaces the server after a pause.
func (f *fleet) restartServer(t *testing.T, pause time.Duration) {
	t.Helper()
	f.Stop(t)
	wait(pause)
	restarted := servertest.StartOn(t, f.Tables, server.Config{})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.Server = restarted
}

func TestAnotherSourceFinishesTheRunOfOneThatIsGone(t *testing.T) {
	testenv.Concurrent(t)
	for _, test := range []struct {
		name, schedule  string
		end             func(*process)
		broken          []string
		within          time.Duration
		states, message string
		evaluated       int
		failed          int32
	}{
		{name: "killed", end: (*process).kill, within: 3 * time.Minute, states: "COMPLETE 10/10", message: "taken over from ", evaluated: 10},
		{name: "stopped", end: func(p *process) { p.stop() }, within: 85 * time.Second, states: "COMPLETE 10/10", message: "resumed", evaluated: 10},
		{name: "completions", schedule: "completions: 6", end: (*process).kill, within: 2 * time.Minute, states: "COMPLETE 6/6", evaluated: 6},
		{
			name: "past its deadline", schedule: "active_deadline: 90s", end: (*process).kill, within: 70 * time.Second,
			states: "FAILED 3/10", message: "past its deadline", evaluated: 3,
		},
		{
			name: "the deadline stays", schedule: "active_deadline: 130s", end: (*process).kill, within: 95 * time.Second,
			states: "FAILED 5/10", message: "past its deadline", evaluated: 5,
		},
		{
			name: "a broken service counts once", end: (*process).kill, broken: []string{"prod/db-0"}, within: 3 * time.Minute,
			states: "FAILED 9/10", evaluated: 9, failed: 1,
		},
		{
			name: "no service counts twice in its place", schedule: "completions: 10", end: (*process).kill, broken: []string{"prod/db-0"},
			within: 3 * time.Minute, states: "FAILED 9/10", evaluated: 9, failed: 1,
		},
		{
			name: "earlier failures count", schedule: "backoff_limit: 1", end: (*process).kill, broken: []string{"prod/db-0"},
			within: 90 * time.Second, states: "FAILED 2/10", message: "backoff limit", evaluated: 2, failed: 2,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, first := midRun(t, `cron: "@hourly", `+test.schedule, test.broken...)
				before := f.runs(t)[0]
				f.start(t)
				f.start(t)
				wait(time.Second)
				test.end(first)
				wait(test.within)
				require.Equal(t, test.states, f.states(t))
				run := f.runs(t)[0]
				require.Contains(t, run.GetMessage(), test.message)
				require.Equal(t, test.failed, run.GetFailed())
				require.NotEqual(t, before.GetSource(), run.GetSource())
				require.Equal(t, before.GetStartTime().AsTime(), run.GetStartTime().AsTime())
				require.Equal(t, slices.Repeat([]int{1}, test.evaluated), slices.Collect(maps.Values(f.evaluated)))
				require.Equal(t, 1, f.most)
				require.Empty(t, f.twins)
			})
		})
	}
}

func TestConcurrencyPolicyCountsALostRunAsActive(t *testing.T) {
	testenv.Concurrent(t)
	for policy, states := range map[string]string{
		"allow":   "COMPLETE 10/10, RUNNING, RUNNING",
		"forbid":  "RUNNING, SKIPPED",
		"replace": "LOST 3/10, REPLACED 4/10, RUNNING",
	} {
		t.Run(policy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, first := midRun(t, `cron: "0,2,3 * * * *", concurrency_policy: `+policy)
				first.kill()
				wait(90 * time.Second) // the run is lost, and the next one is due
				require.Equal(t, "LOST 3/10", f.states(t))
				f.start(t)
				wait(map[string]time.Duration{"allow": 85 * time.Second, "forbid": time.Minute, "replace": time.Minute}[policy])
				require.Equal(t, states, f.states(t))
			})
		})
	}
}

func TestSourceThatComesBackLeavesItsRunToTheNewOwner(t *testing.T) {
	testenv.Concurrent(t)
	synctest.Test(t, func(t *testing.T) {
		f, first := midRun(t, `cron: "@hourly"`)
		before := f.runs(t)[0].GetSource()
		second := f.start(t)
		first.cutOff.Store(true)
		wait(80 * time.Second)
		first.cutOff.Store(false)
		wait(20 * time.Second)
		require.Equal(t, "RUNNING", f.states(t))
		require.NotEqual(t, before, f.runs(t)[0].GetSource())

		second.kill()
		wait(3 * time.Minute)
		require.Equal(t, "COMPLETE 10/10", f.states(t))
		require.Equal(t, before, f.runs(t)[0].GetSource(), "it takes the run over in turn")
		require.Equal(t, slices.Repeat([]int{1}, 10), slices.Collect(maps.Values(f.evaluated)))
		require.Equal(t, 1, f.most)
	})
}

func TestOnlyADeadSourceLosesItsRunToAnOutage(t *testing.T) {
	testenv.Concurrent(t)
	for name, outage := range map[string]func(*testing.T, *fleet){
		"server": func(t *testing.T, f *fleet) { f.restartServer(t, 5*time.Minute) },
		"ClickHouse": func(_ *testing.T, f *fleet) {
			f.Fail(fmt.Errorf("%w: gone", clickhouse.ErrUnavailable))
			wait(5 * time.Minute)
			f.Fail(nil)
		},
	} {
		for _, dies := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, source dies: %t", name, dies), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f, first := midRun(t, `cron: "@hourly"`)
					before := f.runs(t)[0].GetSource()
					f.start(t)
					if dies {
						first.kill()
					}
					outage(t, f)
					first.cutOff.Store(true) // the other source reconnects sooner
					wait(12 * time.Second)
					first.cutOff.Store(false)
					wait(3 * time.Minute)
					require.Equal(t, "COMPLETE 10/10", f.states(t))
					require.Equal(t, dies, f.runs(t)[0].GetSource() != before)
					require.Len(t, f.evaluated, map[bool]int{true: 3, false: 10}[dies && name == "server"], "a new server evaluates everything")
				})
			})
		}
	}
}
