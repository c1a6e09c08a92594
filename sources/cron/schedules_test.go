package cron_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/sources/cron"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// fleet is a server whose evaluations take as long as a test wants, and the processes that run its schedules.
type fleet struct {
	*servertest.Server
	file string
	take time.Duration // of an evaluation
	fail func(service string) bool

	listFails bool

	mu        sync.Mutex // guards the server's connection and all below
	underWay  int
	most      int                 // evaluations at once
	waves     []time.Time         // when evaluations began
	evaluated map[string]int      // how often each service succeeded
	owners    map[time.Time]owner // by slot
	twins     []string            // runs that got a second owner while the first might still work on them
}

// owner is the process that last heard that a run is its own.
type owner struct {
	source string
	heard  time.Time
}

func newFleet(t *testing.T, services int, schedule string) *fleet {
	t.Helper()
	f := &fleet{
		Server: servertest.Start(t), file: filepath.Join(t.TempDir(), "schedules.yaml"), take: time.Second,
		fail: func(string) bool { return false }, evaluated: map[string]int{}, owners: map[time.Time]owner{},
	}
	for i := range services {
		service := fmt.Sprintf("prod/db-%d", i) // without usage, which would only slow its evaluations down
		f.SetSize(service, size.Size{Replicas: 1}, map[string]string{"tier": []string{"gold", "silver"}[i%2]})
		f.Evaluate(t, service)
	}
	f.write(t, schedule)
	wait(time.Second) // so that these evaluations are older than any run
	return f
}

func (f *fleet) write(t *testing.T, schedule string) {
	t.Helper()
	require.NoError(t, os.WriteFile(f.file, []byte("schedules: [{name: test, "+schedule+"}]"), 0o600))
}

// clients are what schedules need of the server.
type clients struct {
	tidemarkv1.RecommendationServiceClient
	tidemarkv1.RunServiceClient
}

func newClients(conn grpc.ClientConnInterface) clients {
	return clients{tidemarkv1.NewRecommendationServiceClient(conn), tidemarkv1.NewRunServiceClient(conn)}
}

// process runs the schedules until it is stopped or killed.
type process struct {
	*fleet
	stop    func()
	cutOff  atomic.Bool // none of its calls arrive
	monitor *monitor.Monitor
}

// kill ends the process. What it still wants to say is heard by nobody.
func (p *process) kill() {
	p.cutOff.Store(true)
	p.stop()
}

func (f *fleet) start(t *testing.T) *process {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	p := &process{fleet: f, monitor: monitor.New("source cron")}
	done := make(chan struct{})
	source := cron.Schedules{Server: newClients(p), File: f.file, Logger: slog.New(slog.DiscardHandler), Monitor: p.monitor}
	go func() {
		defer close(done)
		source.Run(ctx)
	}()
	p.stop = func() { stop(); <-done }
	t.Cleanup(p.kill)
	return p
}

func (p *process) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	panic("no source has a use for streams")
}

func (p *process) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	if _, isList := request.(*tidemarkv1.ListRecommendationsRequest); p.cutOff.Load() || isList && p.listFails {
		return status.Error(codes.Unavailable, "no connection")
	}
	evaluation, isEvaluation := request.(*tidemarkv1.EvaluateRequest)
	if isEvaluation {
		if err := p.evaluate(ctx, evaluation.GetService()); err != nil {
			return err
		}
	}
	p.mu.Lock()
	conn := p.Conn
	p.mu.Unlock()
	if err := conn.Invoke(ctx, method, request, response, options...); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if isEvaluation {
		p.evaluated[evaluation.GetService()]++
	}
	if report, ok := request.(*tidemarkv1.ReportRunRequest); ok && !report.GetNextSlotOnly() { // That call is no report of the run.
		p.noteOwnerLocked(report.GetRun(), response.(*tidemarkv1.ReportRunResponse).GetRun())
	}
	return nil
}

// noteOwnerLocked follows who has which run. f.mu must be held.
func (f *fleet) noteOwnerLocked(report, answer *tidemarkv1.Run) {
	const running = tidemarkv1.RunState_RUN_STATE_RUNNING
	slot := report.GetSlotTime().AsTime()
	before := f.owners[slot]
	switch {
	case report.GetState() != running && before.source == report.GetSource():
		delete(f.owners, slot)
	case answer.GetState() == running && answer.GetSource() == report.GetSource() && answer.GetSlotTime().AsTime().Equal(slot):
		if before.source != report.GetSource() && time.Since(before.heard) <= time.Minute {
			f.twins = append(f.twins, fmt.Sprintf("the run of %s got a second owner after %s", slot, time.Since(before.heard)))
		}
		f.owners[slot] = owner{report.GetSource(), time.Now()}
	}
}

func (p *process) evaluate(ctx context.Context, service string) error {
	p.mu.Lock()
	p.underWay++
	p.most = max(p.most, p.underWay)
	p.waves = append(p.waves, time.Now())
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.underWay--
	}()
	select {
	case <-time.After(p.take):
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	if p.cutOff.Load() {
		return status.Error(codes.Unavailable, "connection lost")
	}
	if p.fail(service) {
		return status.Error(codes.FailedPrecondition, strings.Repeat("broken ", 200)) // longer than the message of a run
	}
	return nil
}

// runs returns all runs, the oldest first.
func (f *fleet) runs(t testing.TB) []*tidemarkv1.Run {
	t.Helper()
	response, err := tidemarkv1.NewRunServiceClient(f.Conn).ListRuns(context.Background(), &tidemarkv1.ListRunsRequest{})
	require.NoError(t, err)
	runs := response.GetRuns()
	slices.SortFunc(runs, func(a, b *tidemarkv1.Run) int { return a.GetSlotTime().AsTime().Compare(b.GetSlotTime().AsTime()) })
	return runs
}

// states lists what became of the slots: "COMPLETE 6/6, SKIPPED*3".
func (f *fleet) states(t testing.TB) string {
	t.Helper()
	var states []string
	for _, run := range f.runs(t) {
		state := strings.TrimPrefix(run.GetState().String(), "RUN_STATE_")
		if run.GetSlots() > 1 {
			state += fmt.Sprintf("*%d", run.GetSlots())
		}
		if run.GetCompletions() > 0 && run.GetState() != tidemarkv1.RunState_RUN_STATE_RUNNING {
			state += fmt.Sprintf(" %d/%d", run.GetSucceeded(), run.GetCompletions())
		}
		states = append(states, state)
	}
	return strings.Join(states, ", ")
}

func TestWhatARunDoes(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	for _, test := range []struct {
		name, schedule string
		broken         int // services that fail, from the first on
		states         string
		took           time.Duration
	}{
		{name: "three waves", schedule: "completions: 6, parallelism: 2", states: "COMPLETE 6/6", took: 3 * time.Second},
		{name: "two waves", schedule: "completions: 6, parallelism: 3", states: "COMPLETE 6/6", took: 2 * time.Second},
		{name: "never more than are missing", schedule: "completions: 3, parallelism: 2", states: "COMPLETE 3/3", took: 2 * time.Second},
		{name: "all", schedule: "parallelism: 4", states: "COMPLETE 10/10", took: 3 * time.Second},
		{name: "all at once", schedule: "parallelism: 2147483647", states: "COMPLETE 10/10", took: time.Second},
		{name: "retries after 10s and 20s", schedule: "backoff_limit: 2", broken: 1, states: "FAILED 9/10", took: 33 * time.Second},
		{name: "by label", schedule: "labels: {tier: g*}", states: "COMPLETE 5/5", took: time.Second},
		{name: "by name", schedule: "services: prod/db-1", states: "COMPLETE 1/1", took: time.Second},
		{name: "nobody", schedule: "services: test/*", states: "COMPLETE"},
		{name: "others fill in", schedule: "completions: 6, parallelism: 6", broken: 2, states: "COMPLETE 6/6", took: 2 * time.Second},
		{name: "one broken service stops no sweep", schedule: "parallelism: 5", broken: 1, states: "FAILED 9/10", took: 2 * time.Second},
		{name: "too many failures", schedule: "parallelism: 1, backoff_limit: 2", broken: 10, states: "FAILED 0/10", took: 3 * time.Second},
		{name: "past its deadline", schedule: "parallelism: 1, active_deadline: 3500ms", states: "FAILED 3/10", took: 4 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 10, `cron: "@hourly", `+test.schedule)
				f.fail = func(service string) bool { return int(service[len(service)-1]-'0') < test.broken }
				f.take = time.Second - time.Nanosecond
				f.start(t)
				wait(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour + time.Minute)))
				require.Equal(t, test.states, f.states(t))
				if test.took > 0 {
					last := f.waves[len(f.waves)-1]
					require.Equal(t, test.took, last.Sub(f.waves[0]).Round(time.Second)+time.Second)
				}
			})
		})
	}
}

func TestTimeoutsAndOutagesCountAgainstTheBackoffLimit(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	for _, test := range []struct {
		name, limit  string
		take         time.Duration
		from, outage time.Duration // since the run began
		listFails    bool
		states       string
		failed       int32
	}{
		{name: "timeouts", limit: "backoff_limit: 5", take: time.Minute, states: "FAILED 0/10", failed: 6},
		{name: "timeouts without a limit", take: time.Minute, states: "RUNNING"},
		{name: "a restart", limit: "backoff_limit: 1", from: 5 * time.Second, outage: 9 * time.Second, states: "COMPLETE 10/10", failed: 1},
		{name: "a short outage", limit: "backoff_limit: 6", from: 5 * time.Second, outage: 9 * time.Minute, states: "COMPLETE 10/10", failed: 6},
		{name: "a long outage", limit: "backoff_limit: 6", from: 5 * time.Second, outage: 11 * time.Minute, states: "FAILED 4/10", failed: 7},
		{name: "an outage without a limit", from: 5 * time.Second, outage: 30 * time.Minute, states: "COMPLETE 10/10"},
		{name: "no list of services", limit: "backoff_limit: 2", listFails: true, states: "FAILED", failed: 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 10, `cron: "@hourly", parallelism: 4, `+test.limit)
				f.take, f.listFails = cmp.Or(test.take, 3*time.Second), test.listFails
				p := f.start(t)
				wait(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour + test.from)))
				p.cutOff.Store(test.outage > 0)
				wait(test.outage)
				p.cutOff.Store(false)
				wait(10 * time.Minute)
				require.Equal(t, test.states, f.states(t))
				require.Equal(t, test.failed, f.runs(t)[0].GetFailed())
			})
		})
	}
}

func TestWhatHappensWhenARunIsLongerThanItsPeriod(t *testing.T) {
	testenv.Concurrent(t)
	for policy, states := range map[string]string{
		"allow":                          "COMPLETE 6/6, COMPLETE 6/6, COMPLETE 6/6, COMPLETE 6/6, COMPLETE 6/6, RUNNING, RUNNING",
		"forbid":                         "COMPLETE 6/6, SKIPPED, COMPLETE 6/6, SKIPPED, RUNNING, SKIPPED",
		"forbid, starting_deadline: 10s": "COMPLETE 6/6, SKIPPED*2, COMPLETE 6/6, SKIPPED*2, RUNNING",
		"replace":                        "REPLACED 2/6, REPLACED 2/6, REPLACED 2/6, REPLACED 2/6, REPLACED 2/6, REPLACED 2/6, RUNNING",
	} {
		t.Run(policy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 6, `cron: "* * * * *", parallelism: 1, concurrency_policy: `+policy)
				f.take = 23 * time.Second
				f.start(t)
				f.start(t)
				wait(time.Until(time.Now().Truncate(time.Minute).Add(7*time.Minute + 45*time.Second)))
				require.Equal(t, states, f.states(t))
			})
		})
	}
}

// TestBadFileChangesNothing edits the schedules while they are followed.
func TestBadFileChangesNothing(t *testing.T) {
	testenv.Concurrent(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, "every: 10s, starting_deadline: 2s")
		p := f.start(t)
		wait(15 * time.Second)
		for _, damage := range []func() error{
			func() error { return os.WriteFile(f.file, []byte("schedules: [{name: test, evry: 10s}]"), 0o600) },
			func() error { return os.WriteFile(f.file, nil, 0o600) },
			func() error { return os.Remove(f.file) },
		} {
			require.NoError(t, damage())
			wait(time.Minute)
			require.Contains(t, strings.Join(p.monitor.State().GetProblems(), ""), f.file)
		}
		f.write(t, "every: 10s, suspend: true")
		wait(20 * time.Second)
		require.Regexp(t, `^(COMPLETE 1/1, ){19}SKIPPED\*2$`, f.states(t))
		require.Empty(t, p.monitor.State().GetProblems())
	})
}

func TestSuspendedScheduleHasNoNextRun(t *testing.T) {
	testenv.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, "every: 1h")
		f.start(t)
		wait(70 * time.Minute)
		ended := f.runs(t)[0].GetReportTime().AsTime()
		for _, step := range []struct {
			suspend bool
			length  time.Duration
		}{{true, time.Minute}, {false, time.Minute}, {true, 2 * time.Hour}, {false, time.Minute}} {
			f.write(t, fmt.Sprint("every: 1h, suspend: ", step.suspend))
			wait(step.length)
			runs := f.runs(t)
			require.Equal(t, step.suspend, runs[len(runs)-1].GetNextSlotTime() == nil, step)
			require.Equal(t, ended, runs[0].GetReportTime().AsTime())
		}
		require.Equal(t, "COMPLETE 1/1, SKIPPED*2", f.states(t))
	})
}

func TestEditedScheduleStartsNothingBeforeItIsDue(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	for _, after := range []string{`cron: "@hourly"`, `cron: "5 * * * *"`, "every: 20m"} {
		t.Run(after, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 1, `cron: "@hourly"`)
				f.start(t)
				wait(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour + time.Minute)))
				require.Equal(t, "COMPLETE 1/1", f.states(t))
				require.NoError(t, os.WriteFile(f.file, []byte(`schedules: [{name: other, cron: "@yearly"}]`), 0o600))
				wait(3*time.Hour + 10*time.Minute)
				f.write(t, after)
				wait(8 * time.Minute)
				require.Equal(t, "COMPLETE 1/1", f.states(t))
				wait(time.Hour)
				require.Contains(t, f.states(t), "COMPLETE 1/1, COMPLETE 1/1")
			})
		})
	}
}

// TestEverySlotIsAccountedForOnce has two processes run one schedule while they are killed or stopped, the server goes away, and the
// schedule is suspended, at any moment.
func TestEverySlotIsAccountedForOnce(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	rapid.Check(t, func(rt *rapid.T) {
		const period = 30 * time.Second
		parallelism := rapid.IntRange(1, 3).Draw(rt, "parallelism")
		policy := rapid.SampledFrom([]string{"allow", "forbid", "replace"}).Draw(rt, "policy")
		extra := rapid.SampledFrom([]string{"", ", starting_deadline: 5s", ", completions: 2", ", active_deadline: 20s"}).Draw(rt, "extra")
		take := time.Duration(rapid.IntRange(0, 60).Draw(rt, "seconds")) * time.Second
		steps := rapid.SliceOfN(rapid.SampledFrom([]string{"wait", "kill 0", "kill 1", "kill all", "stop 0", "suspend", "resume", "server"}), 5, 30).Draw(rt, "steps")
		pauses := rapid.SliceOfN(rapid.IntRange(0, 70_000), len(steps), len(steps)).Draw(rt, "milliseconds")

		problem := ""
		synctest.Test(t, func(t *testing.T) {
			schedule := fmt.Sprintf("every: %s, parallelism: %d, concurrency_policy: %s%s", period, parallelism, policy, extra)
			f := newFleet(t, 4, schedule)
			f.take = take
			processes := []*process{f.start(t), f.start(t)}
			restart := func(i int) {
				processes[i].kill()
				processes[i] = f.start(t)
			}
			for i, step := range steps {
				wait(time.Duration(pauses[i]) * time.Millisecond)
				switch step {
				case "kill 0":
					restart(0)
				case "kill 1":
					restart(1)
				case "stop 0":
					processes[0].stop()
					restart(0)
				case "kill all":
					processes[0].kill()
					processes[1].kill()
					wait(time.Duration(pauses[i]) * time.Millisecond)
					restart(0)
					restart(1)
				case "suspend":
					f.write(t, schedule+", suspend: true")
				case "resume":
					f.write(t, schedule)
				case "server":
					f.Fail(fmt.Errorf("%w: gone", clickhouse.ErrUnavailable))
					wait(2 * time.Duration(pauses[i]) * time.Millisecond) // often longer than a run may be silent
					f.Fail(nil)
				}
			}
			f.write(t, schedule)
			wait(4 * period)
			problem = f.unaccounted(t, period)
			if states := f.states(t); policy != "replace" && strings.Contains(states, "LOST") {
				problem += "a run was not taken over: " + states
			}
			if policy == "forbid" && f.most > parallelism {
				problem += fmt.Sprintf("%d evaluations at once", f.most)
			}
		})
		if problem != "" {
			rt.Fatal(problem)
		}
	})
}

// unaccounted says what is wrong with the list of runs: slots that are left out or in it twice, or that two processes had at once.
func (f *fleet) unaccounted(t testing.TB, period time.Duration) string {
	t.Helper()
	runs := f.runs(t)
	if len(runs) == 0 {
		return "there are no runs"
	}
	next := runs[0].GetSlotTime().AsTime()
	for _, run := range runs {
		slot, last := run.GetSlotTime().AsTime(), run.GetLastSlotTime().AsTime()
		if !slot.Equal(next) || last.Sub(slot) != time.Duration(run.GetSlots()-1)*period {
			return fmt.Sprintf("%s should be %s and has %d slots until %s", slot, next, run.GetSlots(), last)
		}
		next = last.Add(period)
	}
	if time.Since(next) > 2*period {
		return fmt.Sprintf("nothing since %s", next)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Join(f.twins, "; ")
}
