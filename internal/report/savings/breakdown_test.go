package savings_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func cores(n float64) savings.Amount { return savings.Amount{CPUMillis: 1000 * n} }

// breakDown returns the cores by cause of a service whose two replicas use 1 core together, and should go from 4 cores to 2 each.
func breakDown(d *recommender.Decision, edit func(*tidemarkv1.Recommendation)) map[string]float64 {
	r := &tidemarkv1.Recommendation{Current: &tidemarkv1.Size{CpuMillis: 4000, Replicas: 2}, Recommended: &tidemarkv1.Size{CpuMillis: 2000}}
	edit(r)
	totals, b := savings.TotalsOf(r), savings.NewBreakdown(savings.Prices{}, "")
	b.Add(&savings.Account{Totals: totals, Used: cores(1), HasUsage: true, Kept: savings.KeptBy(&recommender.Policy{}, d, totals)})
	parts := map[string]float64{"freed": b.ToAPI().GetTotal().GetFreed().GetCpuCores()}
	for _, cause := range b.ToAPI().GetCauses() {
		parts[cause.GetCode()] = cause.GetIdle().GetCpuCores()
	}
	return parts
}

func TestWhatCannotBeTakenIsNotFreed(t *testing.T) {
	d := &recommender.Decision{}
	require.Equal(t, map[string]float64{"freed": 4, "HEADROOM": 3}, breakDown(d, func(*tidemarkv1.Recommendation) {}))
	require.Equal(t, map[string]float64{"freed": 0, reason.InitReserves: 4, "HEADROOM": 3}, breakDown(d, func(r *tidemarkv1.Recommendation) {
		r.Labels = map[string]string{labelname.InitFollows: "setup"}
	}))
	d.Verdicts[size.CPU].Obstacle.Code = reason.UpOnly
	require.Equal(t, map[string]float64{"freed": 0, reason.UpOnly: 4, "HEADROOM": 3}, breakDown(d, func(r *tidemarkv1.Recommendation) {
		r.Withheld = []string{"cpu"}
		require.Zero(t, savings.ForNodes(r))
	}))
}

func TestAdviceOfAnyKindIsTheNextStepForWhatItFrees(t *testing.T) {
	d := &recommender.Decision{
		Advice: []recommender.OwnerAdvice{{Kind: "OF_A_LATER_RELEASE", FreedCPUMillis: 2000, Sentence: "Lower it."}},
		Floors: []recommender.Floor{{Resource: size.CPU, Cause: recommender.Reason{Code: reason.Autoscaled}}},
	}
	require.Equal(t, map[string]float64{"freed": 4, "OF_A_LATER_RELEASE": 2, reason.Autoscaled: 1}, breakDown(d, func(*tidemarkv1.Recommendation) {}))

	b := savings.NewBreakdown(savings.Prices{Core: 20}, "USD")
	for name, amount := range map[string]float64{"small": 1, "large": 3} {
		b.Add(&savings.Account{
			Service: name, Totals: savings.Totals{Current: cores(amount), Recommended: cores(amount)},
			Kept: []savings.Kept{{Code: "HEAP", Amount: cores(amount), NextStep: "Lower that of " + name}},
		})
	}
	cause := b.ToAPI().GetCauses()[0]
	require.Equal(t, "2 80 large: Lower that of large",
		fmt.Sprintf("%d %g %s: %s", cause.GetServices(), cause.GetIdle().GetMonthlyWorth(), cause.GetLargestService(), cause.GetNextStep()))
}

func TestSettingsInNextStepsWorkAsTyped(t *testing.T) {
	b := savings.NewBreakdown(savings.Prices{}, "")
	for _, group := range append(reason.Groups, reason.Group{Codes: []reason.Code{{Name: "HEADROOM"}}}) {
		for _, code := range group.Codes {
			b.Add(&savings.Account{Totals: savings.Totals{Current: cores(1), Recommended: cores(1)}, Kept: []savings.Kept{{Code: code.Name, Amount: cores(1)}}})
		}
	}
	var settings int
	for _, cause := range b.ToAPI().GetCauses() {
		require.NotEmpty(t, cause.GetNextStep(), cause.GetCode())
		for _, setting := range regexp.MustCompile("`[a-z_]+: [^`]+`").FindAllString(cause.GetNextStep(), -1) {
			_, err := policy.Parse("policy.yaml", []byte("policies: [{name: a, services: a/b, "+strings.Trim(setting, "`")+"}]"), "")
			require.NoError(t, err, setting)
			settings++
		}
	}
	require.GreaterOrEqual(t, settings, 6)
}

func TestNextStepDoesNotAskForWhatThePolicyHas(t *testing.T) {
	for _, test := range []struct {
		profile, code string
		cache         recommender.PageCacheMode
		setting       string
		isSuggested   bool
	}{
		{"balanced", "HEADROOM", recommender.PageCacheAuto, "rule: lean", true},
		{"lean", "HEADROOM", recommender.PageCacheAuto, "rule: lean", false},
		{"live", "HEADROOM", recommender.PageCacheAuto, "rule: lean", false},
		{"balanced", reason.PageCache, recommender.PageCacheAuto, "page_cache: probe", true},
		{"balanced", reason.PageCache, recommender.PageCacheProbe, "page_cache: probe", false},
		{"balanced", reason.CacheProbe, recommender.PageCacheProbe, "page_cache: probe", false},
	} {
		p := &recommender.Policy{Rule: policy.Profile(test.profile), PageCache: test.cache}
		totals, b := savings.Totals{Current: cores(1), Recommended: cores(1)}, savings.NewBreakdown(savings.Prices{}, "")
		kept := append([]savings.Kept{{Code: test.code, Amount: cores(1)}}, savings.KeptBy(p, &recommender.Decision{}, totals)...)
		b.Add(&savings.Account{Totals: totals, HasUsage: true, Kept: kept})
		causes := b.ToAPI().GetCauses()
		require.Len(t, causes, 1)
		require.Equal(t, test.isSuggested, strings.Contains(causes[0].GetNextStep(), test.setting), "%+v", test)
	}
}

func TestSmallGroupsCountTogether(t *testing.T) {
	b := savings.NewBreakdown(savings.Prices{}, "")
	for i := range 1200 {
		b.Add(&savings.Account{Group: fmt.Sprint("team-", i), Totals: savings.Totals{Current: cores(1)}})
	}
	groups := b.ToAPI().GetGroups()
	require.Len(t, groups, 1000)
	require.EqualValues(t, 201, groups[999].GetServices())
}
