package recommender_test

import (
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// wantsCPU is a rule that always asks for so many millicores.
type wantsCPU int64

func (w wantsCPU) Need(*recommender.History) (need recommender.Need) {
	need.Set(size.CPU, int64(w), "as configured")
	return need
}

func TestChangeComesWhenItsMessageSays(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	nights := []recommender.Hours{
		{Days: [7]bool{time.Friday: true}, From: time.Hour, To: 2 * time.Hour, Zone: time.UTC},
		{Days: [7]bool{time.Tuesday: true}, From: 22 * time.Hour, To: 2 * time.Hour, Zone: berlin},
	}
	sundays := []recommender.Hours{{Days: [7]bool{time.Sunday: true}, From: 150 * time.Minute, To: 4 * time.Hour, Zone: berlin}}
	down := func(d time.Duration) recommender.Directions[time.Duration] {
		return recommender.Directions[time.Duration]{Down: d}
	}
	type policy = recommender.Policy
	type resizes = [][2]float64 // minutes ago and cores, after 4 cores at first
	for _, test := range []struct {
		name, code string
		policy     policy
		wants      wantsCPU
		resizes    resizes
		age, shift time.Duration // of the usage, and of now
	}{
		{name: "cool-down", code: "COOL_DOWN", policy: policy{CoolDown: down(day)}, wants: 1000, resizes: resizes{{60.5, 3}}},
		{name: "cool-down ends outside hours", code: "COOL_DOWN", policy: policy{CoolDown: down(day), LowerHours: nights}, wants: 1000, resizes: resizes{{60, 3}}},
		{name: "hours", code: "OUTSIDE_HOURS", policy: policy{LowerHours: nights}, wants: 1000},
		{name: "hours within a cool-down", code: "OUTSIDE_HOURS", policy: policy{CoolDown: down(3 * day), LowerHours: nights}, wants: 1000, resizes: resizes{{60, 3}}},
		{name: "summer time skips the start", code: "OUTSIDE_HOURS", policy: policy{LowerHours: sundays}, wants: 1000, shift: -37 * day},
		{name: "new", code: "NEW_SERVICE", wants: 1000, age: 5 * time.Hour},
		{name: "new, with hours", code: "NEW_SERVICE", policy: policy{LowerHours: nights}, wants: 1000, age: 5 * time.Hour},
		{name: "raises", code: "TOO_MANY_RAISES", wants: 9000, resizes: resizes{{900, 5}, {700.2, 6}, {500, 7}, {300, 8}}},
		{
			name: "doublings", code: "TOO_MANY_RAISES", policy: policy{MaxChange: recommender.Directions[float64]{Up: 1}}, wants: 40_000,
			resizes: resizes{{900, 8}, {700, 12}, {500, 20}, {300, 32}},
		},
		{name: "reverts", code: "TAKEN_BACK", wants: 1000, resizes: resizes{{50, 1}, {40, 4}, {30, 1}, {20, 4}, {10, 1}, {1.5, 4}}},
		{name: "a revert expires", code: "TAKEN_BACK", wants: 1000, resizes: resizes{{1450, 1}, {1437, 4}, {30, 1}, {20, 4}, {10, 1}, {1, 4}}},
		{name: "in parts", code: "LARGEST_CHANGE", policy: policy{CoolDown: down(day), MaxChange: recommender.Directions[float64]{Down: 0.25}}, wants: 1000},
	} {
		t.Run(test.name, func(t *testing.T) {
			now := noon.Add(test.shift)
			changes := []recommender.Change{{Time: now.Add(-10 * day), Size: has(4, 4, 1)}}
			for _, r := range test.resizes {
				changes = append(changes, recommender.Change{Time: now.Add(-time.Duration(r[0] * float64(time.Minute))), Size: has(r[1], 4, 1)})
			}
			test.policy.Rule = test.wants
			decideAt := func(at time.Time) recommender.Decision {
				h := steady(changes[len(changes)-1].Size, 100, gib)
				h.Now, h.Changes = at, changes
				for i := range h.Usage {
					h.Usage[i].Start += at.Truncate(slot).Unix() - noon.Unix()
				}
				if test.age > 0 {
					h.Usage = h.Since(now.Add(-test.age))
				}
				return recommender.Decide(&test.policy, h)
			}
			d := decideAt(now)
			i := slices.IndexFunc(d.Reasons, func(r recommender.Reason) bool { return r.Code == test.code })
			require.NotEqual(t, -1, i, d.Reasons)
			promised, err := time.Parse("2006 2 Jan 15:04 UTC", "2026 "+regexp.MustCompile(`\d+ \w+ \S+ UTC$`).FindString(d.Reasons[i].Message))
			require.NoError(t, err, d.Reasons[i].Message)
			if d.Target != d.Current {
				changes = append(changes, recommender.Change{Time: now, Size: d.Target})
			}
			for at := promised.Add(-time.Minute); at.After(now); at = at.Add(-time.Hour) {
				require.Equal(t, d.Target, decideAt(at).Target, at)
			}
			require.NotEqual(t, d.Target, decideAt(promised).Target)
		})
	}
}

func TestReplicasAreSizedOnlyByAPolicyThatDecidesThem(t *testing.T) {
	for name, test := range map[string]struct {
		policy     string
		autoscaler recommender.Autoscaler
		replicas   int64
		want       bool
	}{
		"usage":          {policy: "", replicas: 2},
		"minimum":        {policy: "min: {replicas: 2}", replicas: 2, want: true},
		"threshold":      {policy: "rule: threshold", replicas: 2, want: true},
		"without advice": {policy: "rule: external", replicas: 2, want: true},
		"off":            {policy: "rule: threshold, mode: {replicas: off}", replicas: 2},
		"autoscaled":     {policy: "rule: threshold", autoscaler: recommender.Autoscaler{Name: "a", Follows: true}, replicas: 2},
		"asleep":         {policy: "rule: threshold"},
	} {
		h := steady(has(1, 2, test.replicas), 500, gib)
		h.Autoscaler, h.Asleep = test.autoscaler, test.replicas == 0
		require.Equal(t, test.want, recommender.Decide(defaultsWith(t, test.policy), h).SizesReplicas, name)
	}
}

func TestMissingRequestIsWithheldUnlessThePolicySetsIt(t *testing.T) {
	for _, sets := range []bool{false, true} {
		h := steady(has(0, 2, 1), 500, gib)
		h.Limits.Known = true
		p := defaultsWith(t, "")
		p.Rule, p.SetMissingRequests = wantsCPU(1000), sets
		d := recommender.Decide(p, h)
		require.Equal(t, !sets, d.Withheld[size.CPU])
	}
}

func TestObservedServiceIsRecommendedTheLimitsThatItWouldGet(t *testing.T) {
	h := steady(has(1, 2, 1), 500, gib)
	h.Limits = size.Limits{Known: true, MemoryBytes: 5 * gib}
	h.Changes[0].Limits = h.Limits
	h.Signals = []recommender.Signal{{Time: noon, Kill: true, MemoryBytes: 5 * gib}}
	policy := *defaultsWith(t, "")
	enforced := recommender.Decide(&policy, h)
	policy.Modes.Memory = recommender.ModeObserveOnly
	observed := recommender.Decide(&policy, h)
	require.Equal(t, h.Limits, observed.TargetLimits)
	require.Equal(t, enforced.TargetLimits, observed.RecommendedLimits)
	require.Equal(t, 6*gib, observed.RecommendedLimits.MemoryBytes)
}
