package recommender_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
)

func TestObservedSignalsAddAReasonAndNothingElse(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h, p := drawHistory(t), drawPolicy(t)
		h.Signals, h.NearLimit, h.Incidents = nil, nil, nil
		without, observing := *h, *p
		mode := rapid.SampledFrom([]recommender.Mode{recommender.ModeEnforce, recommender.ModeObserveOnly})
		observing.Signals = recommender.SignalModes{
			Kill: mode.Draw(t, "kill"), Refusal: mode.Draw(t, "refusal"), NearLimit: mode.Draw(t, "near limit"),
		}
		for i, kind := range rapid.SliceOfN(rapid.SampledFrom([]string{"kill", "refusal", "near limit"}), 1, 5).Draw(t, "signals") {
			signal := recommender.Signal{Time: h.Now.Add(time.Duration(i-5) * time.Minute), Kill: kind == "kill", MemoryBytes: h.Current.MemoryBytes}
			all, counted, mode := &h.Signals, &without.Signals, observing.Signals.Refusal
			switch kind {
			case "kill":
				mode = observing.Signals.Kill
			case "near limit":
				all, counted, mode = &h.NearLimit, &without.NearLimit, observing.Signals.NearLimit
			}
			*all = append(*all, signal)
			if mode == recommender.ModeEnforce {
				*counted = append(*counted, signal)
			}
		}
		signals := slices.Clone(h.Signals)

		got := recommender.Decide(&observing, h)

		require.Equal(t, signals, h.Signals, "the caller's history stays as it is")
		want, would := recommender.Decide(p, &without), recommender.Decide(p, h)
		if would.Target != want.Target || would.TargetLimits != want.TargetLimits || would.Recommended != want.Recommended {
			last := got.Reasons[len(got.Reasons)-1]
			require.Equal(t, "SIGNAL_OBSERVED", last.Code)
			if would.Target != want.Target {
				require.Contains(t, last.Message, would.Target.String())
			}
			want.Reasons = append(want.Reasons, last)
		}
		require.Equal(t, want, got)
	})
}
