package agent_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// temporary moves only the CPU limit of a service, whose lasting limit is one core.
func temporary(service string, from, to int32) *tidemarkv1.Recommendation {
	r, lasting := advice(service, 1, 500, 500), &tidemarkv1.Cpu{RequestMillis: 500, LimitMillis: 1000}
	r.CurrentLimits, r.TargetLimits = &tidemarkv1.Limits{CpuMillis: from}, &tidemarkv1.Limits{CpuMillis: to}
	r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting, Target: lasting}
	r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true, Urgent: to > from}}
	return r
}

func withDefaultRate(c *agent.Config) { c.MaxChangesPerMinute = 0 }

func TestTemporaryCPUOfAFleetTakesAMinuteAndDelaysNothingElse(t *testing.T) {
	for name, limits := range map[string][2]int32{"surges": {1000, 2000}, "giving back": {2000, 1000}} {
		t.Run(name, func(t *testing.T) {
			actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
				time.Sleep(100 * time.Millisecond)
				return nil
			}}
			run(t, actuator, withDefaultRate, func(t *testing.T, s *server, _ *agent.Agent) {
				for i := range 2000 {
					s.recommend(temporary(fmt.Sprint("prod/", i), limits[0], limits[1]))
				}
				begun := len(actuator.taken())
				s.recommend(rescue("prod/1999", 2))
				s.recommend(advice("prod/lasting", 1, 2000, 1000))
				require.Equal(t, []string{"prod/1999", "prod/lasting"}, actuator.services())
				time.Sleep(time.Minute)
				require.Equal(t, 1999, begun+len(actuator.taken()))
			})
		})
	}
}

func TestSurgeTakesNoOtherChangePastTheLimit(t *testing.T) {
	memory := make(chan int64, 100)
	actuator := &recorder{answer: func(r *tidemarkv1.Recommendation) error {
		memory <- r.GetTarget().GetMemoryBytes()
		return nil
	}}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 1 }, func(t *testing.T, s *server, _ *agent.Agent) {
		for i := range 5 {
			r := temporary(fmt.Sprint("prod/", i), 1000, 2000)
			r.Target.MemoryBytes /= 2
			s.recommend(r)
			require.EqualValues(t, 1<<30, <-memory)
		}
		time.Sleep(90 * time.Second)
		require.Len(t, memory, 2)
		require.EqualValues(t, 1<<29, <-memory)
		require.Len(t, slices.DeleteFunc(s.outcomes(), func(o tidemarkv1.ScalingOutcome) bool { return o != applied }), 2)
	})
}

type inPlaceRecorder struct {
	recorder
	hasOptedIn bool
}

func (r *inPlaceRecorder) AppliesTemporaryCPU() bool { return r.hasOptedIn }

func TestOnlyActuatorsThatOptInGetTheTemporaryCPUOfPods(t *testing.T) {
	for hasOptedIn, want := range map[bool][]string{false: {"prod/vm"}, true: {"prod/pods", "prod/vm"}} {
		actuator := &inPlaceRecorder{hasOptedIn: hasOptedIn}
		s := run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
			r := temporary("prod/pods", 1000, 2000)
			r.Workload = &tidemarkv1.Workload{Name: "pods"}
			s.recommend(r)
			s.recommend(temporary("prod/vm", 1000, 2000))
			require.Equal(t, want, actuator.services())
		})
		require.EqualValues(t, 2000, s.reports[0].GetLimits().GetCpuMillis())
	}
}

func TestLimitIsNotGivenBackWhenTheServerHasWithdrawnThat(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, nil, func(t *testing.T, s *server, a *agent.Agent) {
		a.TogglePause()
		s.recommend(temporary("prod/a", 2000, 1000))
		s.recommend(temporary("prod/b", 2000, 1000))
		s.latest.Store("prod/a", temporary("prod/a", 2000, 2000))
		a.TogglePause()
		time.Sleep(time.Minute)
		require.Equal(t, []string{"prod/b"}, actuator.services())
	})
}

func TestProgramIsToldTheLastingCPU(t *testing.T) {
	script := `env | sed -n s/^TIDEMARK_TARGET_//p | sort | xargs >&2; exit 1`
	_, err := (&agent.Exec{Command: []string{"sh", "-c", script}, Timeout: time.Minute}).Apply(t.Context(), temporary("prod/a", 1000, 2000))
	require.ErrorContains(t, err, " CPU_LIMIT_MILLIS=2000 CPU_MILLIS=500 LASTING_CPU_LIMIT_MILLIS=1000 LASTING_CPU_MILLIS=500 ")
}
