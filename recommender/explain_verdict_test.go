package recommender_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// published returns what the sentences read of a decision.
func published(d recommender.Decision) *tidemarkv1.Recommendation {
	r := &tidemarkv1.Recommendation{
		Revision: 1, Causes: sentence.Causes(&d), LastingCpu: model.LastingToAPI(d.Lasting), Provisional: model.SizeToAPI(d.Provisional),
		Current: model.SizeToAPI(d.Current), CurrentLimits: model.LimitsToAPI(d.CurrentLimits),
		Recommended: model.SizeToAPI(d.Recommended), RecommendedLimits: model.LimitsToAPI(d.RecommendedLimits),
		Target: model.SizeToAPI(d.Target), TargetLimits: model.LimitsToAPI(d.TargetLimits),
	}
	for _, why := range d.Reasons {
		r.Reasons = append(r.Reasons, &tidemarkv1.Reason{Code: why.Code, Message: why.Message})
	}
	return r
}

// claim is something that a sentence may say after "because", with what has to be true for it.
type claim struct {
	words     string // a regular expression
	resources string // that it may be about; empty for all
	verb      string // "raised" or "lowered"; empty for both
	isTrue    bool
}

// claims judges by the policy and the history alone, and by nothing that the recommender has concluded from them.
func claims(p *recommender.Policy, h *recommender.History, r size.Resource) []claim {
	has := h.Current.Get(r)
	hadIncident := func(kinds ...recommender.IncidentKind) bool {
		return slices.ContainsFunc(h.Incidents, func(t recommender.Incident) bool { return slices.Contains(kinds, t.Kind) })
	}
	signalled := func(kill bool) bool {
		return slices.ContainsFunc(h.Signals, func(s recommender.Signal) bool { return s.Kill == kill })
	}
	wasThrottled := hadIncident(cpuShortages...) || slices.ContainsFunc(h.Usage, func(s recommender.Slot) bool {
		return s.ThrottledSeconds > 0 || !s.ThrottlingKnown
	})
	wasLent := slices.ContainsFunc(h.Changes, func(c recommender.Change) bool { return c.LastingCPU != recommender.CPU{} })
	wasMadeForOverride := func(c recommender.Change) bool {
		if len(p.MinHours) > 0 && p.MinHours[0].Size.Get(r) > 0 && p.MinHours[0].Hours.Contain(c.Time) {
			return true
		}
		return reason.IsOverride(c.MemoryCause)
	}
	hadOverride := len(h.Pins) > 0 || slices.ContainsFunc(h.Changes, wasMadeForOverride)
	advises := func(direction int64) bool { return h.Advice != nil && direction*(h.Advice.Size.Get(r)-has) > 0 }
	return []claim{
		{`it was OOM-killed at \S+$`, "memory", "raised", signalled(true)},
		{`it ran out of memory at`, "memory", "raised", signalled(false)},
		{`it was about to run out of memory`, "memory", "raised", len(h.NearLimit) > 0},
		{`it was evicted for`, "memory", "raised", hadIncident(recommender.IncidentEviction)},
		{`it (was thrashing|has thrashed) for`, "memory", "raised", hadIncident(recommender.IncidentThrashing)},
		{`its setting `, "memory", "raised", len(h.Settings) > 0},
		{`its usage (reached|came close)`, "memory", "raised", true},
		{`it used at most`, "memory", "lowered", true},
		{`.* after the last scale-down|an earlier scale-down`, "memory CPU", "raised", len(h.Changes) > 1},
		{`it was (about to be )?throttled`, "CPU", "raised", wasThrottled},
		{`it waited for CPU`, "CPU", "raised", hadIncident(recommender.IncidentStarved)},
		{`it used .* when it was busy|it has short peaks|its recent load`, "CPU", "raised", true},
		{`its HPA would otherwise need`, "CPU", "raised", h.Autoscaler.ByCPU},
		{`its HPA aims at .* of the memory request`, "memory", "raised", h.Autoscaler.ByMemory},
		{`it rarely used more than`, "CPU", "lowered", true},
		{`the surge (is over|has eased)`, "CPU", "lowered", wasLent},
		{`in the last \d+ minutes it used .*more replica`, "replicas", "raised", true},
		{`in the last \d+ minutes it used .*fewer`, "replicas", "lowered", true},
		{`the outside recommender advises`, "", "raised", advises(1)},
		{`the outside recommender advises`, "", "lowered", advises(-1)},
		{`it is pinned`, "", "", len(h.Pins) > 0 && h.Pins[0].Size.Get(r) > 0},
		{`a pin or the policy's hours have ended`, "", "", hadOverride},
		{`it was raised for the release bad, which has been rolled back`, "memory CPU", "", len(h.Releases) > 0},
		{`the policy has a minimum for these hours`, "", "raised", len(p.MinHours) > 0 && p.MinHours[0].Size.Get(r) > has},
		{`(the policy gives|its team asks for) at least`, "", "raised", p.Min.Get(r) > has},
		{`the policy allows at most`, "", "lowered", largest(p).Get(r) < has},
		{`the policy sizes CPU and memory together`, "memory CPU", "", p.MemoryPerCore > 0 || len(p.Catalogue) > 0},
		{`the policy allows only certain sizes`, "", "", p.Step.Get(r) > 0 && has%p.Step.Get(r) != 0},
	}
}

var changeSentence = regexp.MustCompile(`^(Raised|Lowered) (?:the )?(memory|CPU|replicas)( request| limit)? from .*?, because (.*)\.$`)

func TestSentenceNamesACauseOfThatResourceInThatDirection(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		d := recommender.Decide(p, h)
		for _, r := range size.Resources {
			change := sentence.Change{Resource: r}
			change.From.Request, change.To.Request = d.Current.Get(r), d.Target.Get(r)
			if r != size.Replicas {
				change.From.Limit, change.To.Limit = d.CurrentLimits.Get(r), d.TargetLimits.Get(r)
			}
			if change.From == change.To {
				continue
			}
			text := sentence.Made(change.Following(published(d)))
			parts := changeSentence.FindStringSubmatch(text)
			require.NotNil(t, parts, "%q for %+v", text, d)
			verb, resource, cause := strings.ToLower(parts[1]), parts[2], parts[4]
			for _, running := range h.Releases { // The claims are the same for a service and for one of its releases.
				cause = strings.Replace(cause, "its release "+running.Releases[0].Name, "it", 1)
			}

			rises := change.To.Request > change.From.Request
			if parts[3] == " limit" {
				rises = change.To.Limit > change.From.Limit
			}
			require.Equal(t, rises, verb == "raised", text)
			require.Equal(t, r.String(), resource, text)
			require.True(t, slices.ContainsFunc(claims(p, h, r), func(c claim) bool {
				applies := (c.resources == "" || strings.Contains(c.resources, resource)) && (c.verb == "" || c.verb == verb)
				return applies && c.isTrue && regexp.MustCompile("^(?:"+c.words+")").MatchString(cause)
			}), "%q for %+v", text, d)
			if found := d.Verdicts[r].Cause; found.Code == reason.NeedsLessMemory || found.Code == reason.NeedsLessCPU {
				require.Less(t, found.Amount, d.Current.Get(r), text)
			}
		}
	})
}

func TestSummaryNamesWhatHoldsAChangeBack(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		d := recommender.Decide(p, h)
		r := published(d)
		summary := sentence.Summarize(r)

		require.Regexp(t, `^[^a-z ].*[^ ,]\.$`, summary.GetSentence())
		due := d.Recommended
		if d.Verdicts[size.CPU].Obstacle.Code == reason.Autoscaled { // Nobody has to act on more load, because the HPA adds replicas.
			due.CPUMillis = min(due.CPUMillis, d.Current.CPUMillis)
		}
		if due != d.Current {
			require.NotEqual(t, sentence.Sized, summary.GetState(), "%v for %+v", summary, d)
		}
		if summary.GetState() == sentence.Resizing {
			require.True(t, d.Changes(), summary.GetSentence())
		}
		for _, resource := range size.Resources {
			if has := d.Current.Get(resource); d.Recommended.Get(resource) != has && d.Target.Get(resource) == has {
				require.NotEmpty(t, sentence.CauseOf(r, resource).GetObstacle().GetMessage(), "%s of %+v", resource, d)
			}
		}
	})
}

func TestEndOfASurgeIsItsOwnCause(t *testing.T) {
	for before, want := range map[recommender.CPU]string{
		cpu(1000, 1000): `^Lowering CPU from .* to 1 core, because the surge is over\.$`,
		cpu(900, 1500):  `^Lowering the CPU limit from .* to 1.5 cores, because the surge is over\.$`,
	} {
		p := newLoadedPod(t, "balanced", before.RequestMillis, before.LimitMillis)
		p.run(5*time.Minute, 3000)
		require.Equal(t, before, p.run(3*time.Hour, 800))
		require.Regexp(t, want, sentence.Summarize(published(p.applied[len(p.applied)-1])).GetSentence())
	}
}

func TestScaleDownNamesTheFloorAtWhichItEnds(t *testing.T) {
	summary := sentence.Summarize(published(newDatabase(4096, 900, 500).decide()))
	require.Contains(t, summary.GetSentence(), "because it used at most 900Mi (it keeps more than that, as its page cache needs room)")
}

func TestScaleDownNamesTheRecentLoadAtWhichItEnds(t *testing.T) {
	c := newContainer(1024, 1024)
	c.History = *steady(size.Size{CPUMillis: 2000, MemoryBytes: 1024 * mib, Replicas: 1}, 200, 880*mib)
	last := &c.Usage[len(c.Usage)-1]
	last.CPUMillis, last.CPUTotalMillis = 450, 450
	require.Contains(t, sentence.Summarize(published(c.decide())).GetSentence(), "(it keeps more than that, as its recent load needs that)")
}

func TestForbiddenRestartShowsTheSizeAndItsObstacle(t *testing.T) {
	c := newDatabase(6144, 900, 0)
	c.policy.Disruption, c.Pods.StatedSetting = recommender.DisruptionNone, ""
	c.Settings = []recommender.Setting{{
		Time: c.Now.Add(-9 * day), LastSeen: c.Now, Name: "-XX:MaxRAMPercentage", Engine: "JVM",
		Bytes: 4300 * mib, LimitBytes: 6144 * mib, Mode: recommender.SettingFollows, ReadAtStart: true, Heap: true,
	}}
	summary := sentence.Summarize(published(c.decide()))
	require.Regexp(t, `^Blocked: Would lower memory from 6Gi to about .* needs a restart`, summary.GetState()+": "+summary.GetSentence())
}

func TestOldKillIsNoBlockedRescue(t *testing.T) {
	c := newDatabase(8192, 7000, 0)
	c.policy.Modes.Memory = recommender.ModeObserveOnly
	c.kill()
	require.True(t, sentence.Summarize(published(c.decide())).GetRescueBlocked())

	c.Signals[0].Time = c.Now.Add(-2 * day)
	summary := sentence.Summarize(published(c.decide()))
	require.Contains(t, summary.GetSentence(), "because it was OOM-killed at 8Gi")
	require.False(t, summary.GetRescueBlocked())
}

func TestHoldOutranksACoolDownButNotAMode(t *testing.T) {
	for first, want := range map[string]string{reason.CoolDown: reason.Hold, reason.ObserveOnly: reason.ObserveOnly} {
		d := newDatabase(4096, 900, 0).decide()
		d.Hold(recommender.Reason{Code: first})
		d.Hold(recommender.Reason{Code: reason.Hold})
		require.Equal(t, want, d.Verdicts[size.Memory].Obstacle.Code)
	}
}

func TestPartOfAScaleDownNamesNoFloor(t *testing.T) {
	c := newDatabase(4096, 900, 500)
	c.policy.MaxChange.Down = 0.2
	require.Regexp(t, `because it used at most 900Mi[.;]`, sentence.Summarize(published(c.decide())).GetSentence())
}

func TestNobodyIsAskedForASettingThatWouldFreeNothing(t *testing.T) {
	for cache, want := range map[int64]string{500: reason.SettingUnknown, 3100: reason.PageCache} {
		c := newDatabase(4096, 900, cache)
		c.Pods.StatedSetting = ""
		require.Equal(t, want, c.decide().Verdicts[size.Memory].Obstacle.Code)
	}
}
