package recommender_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// followedService uses 1000Mi under a limit of 8Gi. Its owner gave it the first request, and Tidemark each other one, two days apart.
// The last one is 10 days old.
func followedService(mebibytes ...int64) (*recommender.Policy, *recommender.History) {
	h := &recommender.History{Now: noon, HasInPlaceAgent: true, Pods: recommender.Pods{Known: true}, Limits: size.Limits{Known: true, MemoryBytes: 8 << 30}}
	for i, amount := range mebibytes {
		h.Current = size.Size{CPUMillis: 600, MemoryBytes: amount << 20, Replicas: 1}
		change := recommender.Change{Time: noon.Add(-time.Duration(8+2*(len(mebibytes)-i)) * day), Size: h.Current, Limits: h.Limits}
		if i > 0 {
			change.MemoryCause = []string{reason.NeedsLessMemory, reason.Routine}[min(i-1, 1)]
		}
		h.Changes = append(h.Changes, change)
	}
	for at := noon.Add(-recommender.Window); at.Before(noon); at = at.Add(recommender.SlotLength) {
		h.Usage = append(h.Usage, recommender.Slot{Start: at.Unix(), CPUReplicas: 1, CPUMillis: 480, CPUTotalMillis: 480, MemoryReplicas: 1, MemoryBytes: 1000 << 20})
	}
	p := *policy.Default().ForMain("prod/web", "", nil)
	p.Modes.CPU, p.Modes.Memory = recommender.ModeObserveOnly, recommender.ModeEnforce
	return &p, h
}

func TestOnlyASmallLaterStepIsRoutine(t *testing.T) {
	for name, test := range map[string]struct {
		requests []int64
		change   func(*recommender.History)
		want     string
	}{
		"down":             {requests: []int64{8192, 1300}, want: reason.Routine},
		"up":               {requests: []int64{8192, 900}, want: reason.Routine},
		"the first":        {requests: []int64{1300}, want: reason.NeedsLessMemory},
		"a large one":      {requests: []int64{8192, 3000}, want: reason.NeedsLessMemory},
		"without an agent": {[]int64{8192, 1500}, func(h *recommender.History) { h.HasInPlaceAgent = false }, reason.NeedsLessMemory},
		"a rescue": {[]int64{8192, 1300}, func(h *recommender.History) {
			h.Signals = []recommender.Signal{{Time: noon, Kill: true, MemoryBytes: 8 << 30}}
		}, reason.KilledForMemory},
	} {
		p, h := followedService(test.requests...)
		if test.change != nil {
			test.change(h)
		}
		d := recommender.Decide(p, h)
		assert.Equal(t, test.want, d.Adjustment(size.Memory).Cause, name)
		hasRemark := slices.ContainsFunc(d.Reasons, func(why recommender.Reason) bool { return why.Code == reason.Routine })
		assert.Equal(t, test.want == reason.Routine, hasRemark, name)
	}
}

func TestUndoPassesOverRoutineSteps(t *testing.T) {
	p, h := followedService(4096, 1300, 1200, 1100)
	pin, changed, _ := recommender.Undo(p, h, nil, time.Time{})
	require.EqualValues(t, 4096<<20, pin.Size.MemoryBytes)
	require.Equal(t, h.Changes[1].Time, changed)
}

func TestOldRoutineStepsNeedNotBeRead(t *testing.T) {
	p, h := followedService(slices.Concat([]int64{4096}, slices.Repeat([]int64{1100, 1300, 1200}, 12))...)
	condensed := *h
	condensed.Changes = recommender.Condense(h.Changes)
	require.Len(t, condensed.Changes, 3)
	require.Equal(t, recommender.Decide(p, h), recommender.Decide(p, &condensed))
}
