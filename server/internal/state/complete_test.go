package state_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/state"
)

const (
	storedService = `service: "a/b" revision: 7 current { cpu_millis: 1000 memory_bytes: 1073741824 replicas: 2 } `
	enforced      = `modes { cpu: MODE_ENFORCE memory: MODE_ENFORCE } `

	storedRescue = `recommended { cpu_millis: 1000 memory_bytes: 2147483648 replicas: 2 } target { cpu_millis: 1000 memory_bytes: 2147483648 replicas: 2 }
		state: RECOMMENDATION_STATE_OK disruption: DISRUPTION_RESTART reasons { code: "KILLED_FOR_MEMORY" message: "a replica was killed" }`
	storedSteady = `recommended { cpu_millis: 1000 memory_bytes: 1073741824 replicas: 2 } target { cpu_millis: 1000 memory_bytes: 1073741824 replicas: 2 }
		state: RECOMMENDATION_STATE_OK disruption: DISRUPTION_ROLLING`
)

func parse(t *testing.T, text string) *tidemarkv1.Recommendation {
	t.Helper()
	r := new(tidemarkv1.Recommendation)
	require.NoError(t, prototext.Unmarshal([]byte(storedService+text), r))
	return r
}

// load returns a state that has loaded one answer, and the answer that it serves.
func load(t *testing.T, stored *tidemarkv1.Recommendation) (*state.State, *tidemarkv1.Recommendation) {
	t.Helper()
	encoded, err := proto.Marshal(stored)
	require.NoError(t, err)
	s := state.New(memtables.New().SaveRecommendations)
	require.Empty(t, s.Load([]model.Record{{Service: "a/b", Revision: stored.GetRevision(), Encoded: encoded}}))
	served, err := s.Get("a/b")
	require.NoError(t, err)
	return s, served
}

func TestStoredAnswersAreServedComplete(t *testing.T) {
	for name, c := range map[string]struct{ stored, added string }{
		"a rescue in format 1": {
			storedRescue,
			enforced + `policy_disruption: DISRUPTION_RESTART sizes_replicas: false
			adjustments { resource: "memory" cause: "KILLED_FOR_MEMORY" urgent: true }
			causes { resource: "memory" reason { code: "KILLED_FOR_MEMORY" message: "it was OOM-killed" } urgent: true }
			summary { state: "Resizing" code: "KILLED_FOR_MEMORY" sentence: "Raising memory from 1Gi to 2Gi, because it was OOM-killed." }`,
		},
		"a steady service in format 1": {
			storedSteady,
			enforced + `policy_disruption: DISRUPTION_ROLLING sizes_replicas: false summary { state: "Sized" sentence: "Its size fits its usage." }`,
		},
		"a scale-down that is turned off, in format 8": {
			`recommended { cpu_millis: 500 memory_bytes: 1073741824 replicas: 2 } target { cpu_millis: 1000 memory_bytes: 1073741824 replicas: 2 }
			state: RECOMMENDATION_STATE_HELD disruption: DISRUPTION_ROLLING reasons { code: "OFF" message: "the policy does not size CPU" }`,
			`modes { cpu: MODE_OBSERVE_ONLY memory: MODE_OBSERVE_ONLY } policy_disruption: DISRUPTION_ROLLING sizes_replicas: false withheld: "cpu"
			causes { resource: "cpu" reason { code: "NEEDS_LESS_CPU" message: "it needed less" } obstacle { code: "OFF" message: "the policy does not size CPU" } }
			summary { state: "Observing" code: "OFF" sentence: "Would lower CPU from 1 core to 500m because it needed less, but the policy does not size CPU." }`,
		},
		"CPU that follows the load after an OOM kill, in format 14": {
			`recommended { cpu_millis: 2000 memory_bytes: 1073741824 replicas: 2 } target { cpu_millis: 2000 memory_bytes: 1073741824 replicas: 2 }
			state: RECOMMENDATION_STATE_OK disruption: DISRUPTION_NONE sizes_replicas: true
			reasons { code: "KILLED_FOR_MEMORY" } reasons { code: "FOLLOWS_LOAD" } reasons { code: "OBSERVE_ONLY" }`,
			enforced + `policy_disruption: DISRUPTION_NONE adjustments { resource: "cpu" cause: "NEEDS_MORE_CPU" temporary: true }
			causes { resource: "cpu" reason { code: "NEEDS_MORE_CPU" message: "it needed more" } }
			summary { state: "Resizing" code: "NEEDS_MORE_CPU" sentence: "Raising CPU from 1 core to 2 cores, because it needed more." }`,
		},
		"an ordinary raise after an OOM kill, in format 20": {
			storedRescue + ` sizes_replicas: false adjustments { resource: "memory" cause: "NEEDS_MORE_MEMORY" }`,
			enforced + `policy_disruption: DISRUPTION_RESTART causes { resource: "memory" reason { code: "NEEDS_MORE_MEMORY" message: "it needed more" } }
			summary { state: "Resizing" code: "NEEDS_MORE_MEMORY" sentence: "Raising memory from 1Gi to 2Gi, because it needed more." }`,
		},
		"a first evaluation that has failed, in format 20": {
			`state: RECOMMENDATION_STATE_FAILED`,
			`summary { state: "Failed" code: "EVALUATION_FAILED" sentence: "Keeps its size, because its evaluations keep failing." }`,
		},
		"an answer in format 21": {
			storedRescue + ` modes { cpu: MODE_OFF memory: MODE_UP_ONLY } policy_disruption: DISRUPTION_NONE sizes_replicas: true summary { state: "Waiting" }`,
			``,
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, served := load(t, parse(t, c.stored))
			require.Equal(t, prototext.Format(parse(t, c.stored+" "+c.added)), prototext.Format(served))
			require.False(t, state.Complete(served), "nothing is left to complete")
		})
	}
}

func TestStoredReportSaysInWordsThatAScaleDownHasNotStarted(t *testing.T) {
	for message, isBegun := range map[string]bool{"not started: a pod is not ready": false, "1 of 2 pods": true} {
		s, _ := load(t, parse(t, `recommended { cpu_millis: 500 } target { cpu_millis: 500 memory_bytes: 1073741824 replicas: 2 }
			scaling_report { revision: 7 outcome: SCALING_OUTCOME_DEFERRED message: "`+message+`" }`))
		require.Equal(t, isBegun, s.ScaleDowns(time.Now())["a/b"].Begun, message)
	}
}

func TestStoredReportDoesNotRepeatInWordsThatItHasNotStarted(t *testing.T) {
	const report = ` scaling_report { revision: 7 outcome: SCALING_OUTCOME_DEFERRED message: "not started: a pod is not ready" `
	for _, fields := range []string{report + "}", report + "not_started: true } modes {} summary {}"} {
		_, served := load(t, parse(t, `recommended { cpu_millis: 500 } target { cpu_millis: 500 memory_bytes: 1073741824 replicas: 2 }`+fields))
		require.True(t, served.GetScalingReport().GetNotStarted(), fields)
		require.Equal(t, "a pod is not ready", served.GetScalingReport().GetMessage(), fields)
		require.NotContains(t, prototext.Format(served.GetSummary()), "not started", fields)
	}
}

func TestStoredReasonNamesNoOtherPolicy(t *testing.T) {
	for stored, want := range map[string]string{
		"policy bank may be meant, but its pattern is for names of another form": "another policy may be meant",
		"it has another policy if its main container is vault":                   "another policy may be meant",
		"its team may have settings in namespaces, which could not be read":      "its team may have settings in namespaces, which could not be read",
	} {
		_, served := load(t, parse(t, `recommended {} modes {} summary {} reasons { code: "POLICY_UNCERTAIN" message: "`+stored+`" }`))
		require.Equal(t, want, served.GetReasons()[0].GetMessage())
	}
}

func TestCompletedAnswerGetsANewRevisionOnlyToStoreItsAdjustments(t *testing.T) {
	for stored, isSaved := range map[string]bool{
		storedSteady: false,
		storedRescue: true,
		storedRescue + ` adjustments { resource: "memory" cause: "KILLED_FOR_MEMORY" urgent: true }`: false,
	} {
		s, served := load(t, parse(t, stored))
		evaluate := func() int64 {
			require.NoError(t, s.Put(t.Context(), []state.Answer{{Recommendation: proto.CloneOf(served), Epoch: s.Epoch()}}))
			r, err := s.Get("a/b")
			require.NoError(t, err)
			return r.GetRevision()
		}
		first := evaluate()
		require.Equal(t, isSaved, first != served.GetRevision(), stored)
		require.Equal(t, first, evaluate(), stored)
	}
}
