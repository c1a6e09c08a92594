package simulation

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

// defaultPolicy has the built-in values: it enforces, and allows rolling restarts.
const defaultPolicy = "defaults: {}"

const inPlaceOnly = "defaults: {disruption: none}"

// scenario is a situation with the outcome that a user expects.
//
// Its script returns an error if the outcome is another. Whatever only leads up to the situation uses require or await instead. Most
// scenarios have a twin that differs in one detail, which shows that this detail decides.
type scenario struct {
	policy string
	script func(*world) error
}

var scenarios = mergeScenarios(
	releaseScenarios, admissionScenarios, deployerScenarios, evictionScenarios, repairScenarios, cpuScenarios, autoscalerScenarios, sentenceScenarios,
	minimumScenarios, keptRoomScenarios, loopScenarios, goalScenarios, leavingScenarios, badReleaseScenarios, jobScenarios, heapScenarios,
	poolScenarios, followingScenarios, dryRunScenarios, rollbackScenarios, forgeryScenarios(),
)

func mergeScenarios(groups ...map[string]scenario) map[string]scenario {
	all := map[string]scenario{}
	for _, group := range groups {
		maps.Copy(all, group)
	}
	return all
}

func TestScenarios(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(scenarios)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, scenarios[name].policy, func(w *world) {
				require.NoError(w.t, scenarios[name].script(w))
				require.False(w.t, w.agent.hasLooped.Load(), "the agent has looped without waiting")
			})
		})
	}
}

// TestRescueAcrossACrash is what the race detector gets, because all scenarios would take it minutes.
func TestRescueAcrossACrash(t *testing.T) {
	testenv.Concurrent(t)
	simulate(t, defaultPolicy, func(w *world) {
		db := database(3, half)
		w.installWithRoom(db)
		w.starve(db, hungry)
		w.crashAfterNextWrite()
		require.NoError(w.t, expectRescued(w, db))
	})
}
