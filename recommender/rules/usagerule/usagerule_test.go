package usagerule_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/rules/usagerule"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const gib = 1 << 30

var (
	now  = time.Date(2026, 5, 3, 12, 0, 0, 0, time.UTC)
	rule = usagerule.Rule{CPUPercentile: 0.95, CPUWindow: 8 * 24 * time.Hour, CPUHeadroom: 0.1, Memory: usagerule.Memory{Headroom: 0.25}}
)

// history is that of a service which used 1 core and 2 GiB for 8 days, apart from the newest slots, whose CPU is given.
func history(newest ...int64) *recommender.History {
	has := size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib, Replicas: 1}
	h := &recommender.History{Now: now, Current: has, Changes: []recommender.Change{{Time: now.AddDate(0, 0, -9), Size: has}}}
	for i := range 8 * 144 {
		slot := recommender.Slot{
			Start:     now.Add(time.Duration(i-8*144) * recommender.SlotLength).Unix(),
			CPUMillis: 1000, MemoryBytes: 2 * gib, CPUReplicas: 1, MemoryReplicas: 1, ThrottlingKnown: true,
		}
		if late := i - 8*144 + len(newest); late >= 0 {
			slot.CPUMillis = newest[late]
		}
		h.Usage = append(h.Usage, slot)
	}
	return h
}

func TestCPU(t *testing.T) {
	const steady = "in the last 8 days, 95 % of its peaks were at most 1 core; with 10 % headroom, that is 1.1 cores"
	for name, test := range map[string]struct {
		newest []int64
		has    int64
		want   int64
		text   string
	}{
		"steady":                  {nil, 4000, 1100, steady},
		"one high slot":           {[]int64{3000}, 4000, 1100, steady},
		"a burst that is over":    {[]int64{3000, 3000, 3000, 3000, 3000, 1000}, 1100, 1100, steady},
		"two high slots":          {[]int64{2000, 3000}, 1100, 2200, "in the last 20 minutes it has twice used at least 2 cores; with 10 % headroom, that is 2.2 cores"},
		"headroom nearly used up": {nil, 1050, 1050, steady + "; CPU grows only when usage comes closer to the request, so it keeps 1.05 cores"},
		"half of it used up":      {nil, 1049, 1100, steady},
		"said to be 0":            {make([]int64, 8*144), 4000, 0, "its CPU usage is reported as 0, which no running service has"},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(test.newest...)
			h.Current.CPUMillis = test.has
			h.Changes[0].Size = h.Current

			need := rule.Need(h)

			require.Equal(t, test.want, need.Size.CPUMillis)
			require.Equal(t, test.text, need.Steps[0].Text)
		})
	}
}

func TestRecurringBurstsAreCovered(t *testing.T) {
	for name, test := range map[string]struct {
		everySlots int
		replicas   int32 // during a burst
		want       int64
	}{
		"in every slot":            {1, 1, 3240},
		"every hour":               {6, 1, 3240},
		"every four hours":         {24, 1, 1080},
		"rare, but with many pods": {24, 20, 3240},
	} {
		t.Run(name, func(t *testing.T) {
			h := history()
			for i := 0; i < len(h.Usage); i += test.everySlots {
				h.Usage[i].CPUPeakMillis, h.Usage[i].CPUReplicas = 3000, test.replicas
			}

			require.Equal(t, test.want, usagerule.Balanced(rule.Memory).Need(h).Size.CPUMillis)
		})
	}
}

func TestShorterWindowForgetsSooner(t *testing.T) {
	h := history(make([]int64, 144)...) // idle for a day
	short := rule
	short.CPUWindow = 24 * time.Hour

	require.EqualValues(t, 1100, rule.Need(h).Size.CPUMillis)
	require.Less(t, short.Need(h).Size.CPUMillis, int64(100))
}

func TestMemoryIsThePeakAndHeadroom(t *testing.T) {
	h := history()
	h.Usage[20].MemoryBytes = 4 * gib

	need := rule.Need(h)

	require.EqualValues(t, 5*gib, need.Size.MemoryBytes)
	require.Equal(t, "in the last 8 days it used at most 4 GiB; with 25 % headroom, that is 5 GiB", need.Steps[1].Text)
}

func TestNothingIsSaidOfWhatIsNotKnown(t *testing.T) {
	need := rule.Need(&recommender.History{Now: now})

	require.Zero(t, need.Size)
	require.Len(t, need.Steps, 2)
}
