package model_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestOnlyMoreMemoryForLackOfMemoryIsARescue(t *testing.T) {
	for _, test := range []struct {
		code     string
		trigger  tidemarkv1.Trigger
		target   int64
		isRescue bool
	}{
		{reason.KilledForMemory, tidemarkv1.Trigger_TRIGGER_SIGNAL, 2 << 30, true},
		{reason.NearMemoryLimit, tidemarkv1.Trigger_TRIGGER_PERIODIC, 2 << 30, true},
		{reason.RefusedForMemory, tidemarkv1.Trigger_TRIGGER_MANUAL, 2 << 30, true},
		{reason.CrashLoop, tidemarkv1.Trigger_TRIGGER_SIGNAL, 1 << 30, false},
		{reason.NeedsMoreMemory, tidemarkv1.Trigger_TRIGGER_SIGNAL, 2 << 30, false}, // after an eviction, or a custom signal
		{reason.PolicySize, tidemarkv1.Trigger_TRIGGER_SIGNAL, 2 << 30, false},
	} {
		current, target := size.Size{MemoryBytes: 1 << 30}, size.Size{MemoryBytes: test.target}
		decision := recommender.Decision{Current: current, Target: target, Reasons: []recommender.Reason{{Code: test.code}}}
		assert.Equal(t, test.isRescue, decision.IsRescue(), "for the server: %v", test)
		assert.Equal(t, test.isRescue, model.IsRescue(&tidemarkv1.Recommendation{
			Current: model.SizeToAPI(current), Target: model.SizeToAPI(target),
			Reasons: []*tidemarkv1.Reason{{Code: test.code}}, Triggers: []tidemarkv1.Trigger{test.trigger},
		}), "for agents: %v", test)
	}
}
