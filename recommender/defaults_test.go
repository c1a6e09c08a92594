package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// newPlainService returns a Deployment under the Kubernetes agent, with 2 GiB as its request and its limit. It uses 400 MiB, and has used
// 800 MiB once, five days ago.
func newPlainService() *container {
	c := newContainer(2048, 2048)
	c.History = *steady(size.Size{CPUMillis: 100, MemoryBytes: 2 * gib, Replicas: 3}, 90, 400*mib)
	c.Limits = size.Limits{Known: true, MemoryBytes: 2 * gib}
	c.Changes[0].Limits, c.Pods.Known, c.HasInPlaceAgent = c.Limits, true, true
	c.Since(c.Now.Add(-5 * day))[0].MemoryBytes = 800 * mib
	return c
}

func limitsCPU(c *container) { c.Limits.CPUMillis, c.Changes[0].Limits.CPUMillis = 100, 100 }

func hasPolicy(t *testing.T, defaults string) func(*container) {
	p := defaultsWith(t, defaults)
	return func(c *container) { c.policy = *p }
}

func TestDefaultChoosesRequestAndLimitByWhatThePodIs(t *testing.T) {
	const followed, window = 432, 1216 // 400 MiB and 5 %; 800 MiB and 45 %
	isSidecar := func(c *container) { c.policy = *policy.Default().ForSidecar("shop/web", "envoy", nil) }
	hasData := func(c *container) {
		c.Pods.Stateful, c.Pods.StatedSetting = true, "none"
		cache(&c.History, 0)
	}
	isBesideData := func(c *container) { c.Pods.BesideData = true }
	hasNoAgent := func(c *container) { c.HasInPlaceAgent = false }
	scalesByMemory := func(c *container) {
		c.Autoscaler = recommender.Autoscaler{ByMemory: true, Memory: percent(80), MinReplicas: 3, MaxReplicas: 9}
	}
	for name, test := range map[string]struct {
		story          story
		request, limit int64
	}{
		"a web service":           {nil, followed, 2048},
		"a large pod":             {story{func(c *container) { c.Pods.LargeOnNode = true }}, 464, 2048},
		"no limit":                {story{func(c *container) { c.Limits.MemoryBytes, c.Changes[0].Limits.MemoryBytes = 0, 0 }}, followed, 0},
		"Guaranteed":              {story{limitsCPU}, window, window},
		"beside a burstable one":  {story{limitsCPU, func(c *container) { c.Pods.Burstable = true }}, followed, 2048},
		"no agent":                {story{hasNoAgent}, window, 2048},
		"a resize restarts it":    {story{func(c *container) { c.Pods.SlowMemoryResize = true }}, window, 2048},
		"data":                    {story{hasData}, window, 2048},
		"a cache that is kept":    {story{hasPolicy(t, "page_cache: keep"), func(c *container) { cache(&c.History, 0) }}, window, 2048},
		"signs of an engine":      {story{func(c *container) { c.Pods.Engine, c.Pods.StatedSetting = "JVM", "none" }}, window, 2048},
		"a fixed setting":         {story{func(c *container) { c.report(recommender.Setting{Bytes: 512 * mib, Mode: "fixed"}) }}, window, 2048},
		"a share of the limit":    {story{func(c *container) { c.report(recommender.Setting{Bytes: 1536 * mib, Mode: "follows"}) }}, window, window},
		"an HPA on memory":        {story{scalesByMemory}, window, 2048},
		"beside a database":       {story{isBesideData}, followed, 2048},
		"and its only replica":    {story{isBesideData, func(c *container) { c.Current.Replicas, c.Changes[0].Size.Replicas = 1, 1 }}, window, 2048},
		"and never restarted":     {story{isBesideData, hasPolicy(t, "disruption: none")}, window, 2048},
		"and in a DaemonSet":      {story{isBesideData, func(c *container) { c.Pods.BoundToNodes = true }}, window, 2048},
		"it has slept":            {story{hasSlept}, window, 2048},
		"a sidecar":               {story{isSidecar}, followed, 2048},
		"a sidecar without agent": {story{isSidecar, hasNoAgent}, window, 2048},
		"a Guaranteed sidecar":    {story{isSidecar, limitsCPU}, 2048, 2048},

		"observe-only":              {story{hasPolicy(t, "mode: observe-only")}, window, 2048},
		"asked to cover the window": {story{hasPolicy(t, "rule: {usage: {request_window: 0s}}")}, window, 2048},
		"a headroom of its own":     {story{hasPolicy(t, "rule: {usage: {memory_headroom: 20%}}")}, 960, 2048},
		"asked for falling limits":  {story{hasPolicy(t, "limits: ratio")}, window, window},
		"burstable, with data":      {story{hasPolicy(t, "rule: burstable"), hasData, hasNoAgent}, followed, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			d := test.story.tell(newPlainService()).decide()
			require.Equal(t, []int64{test.request, test.limit}, []int64{d.Recommended.MemoryBytes / mib, d.RecommendedLimits.MemoryBytes / mib}, "%+v", d)
			if test.request >= 960 {
				require.NotContains(t, reasonCodes(d), reason.FollowsUsage)
				require.Zero(t, d.ManifestMemoryBytes)
				return
			}
			require.Contains(t, reasonCodes(d), reason.FollowsUsage)
			require.Equal(t, window*mib, d.ManifestMemoryBytes)
			require.Equal(t, recommender.DisruptionNone, d.Disruption, "a routine change restarts nothing")
			require.Equal(t, recommender.DisruptionRolling, d.PolicyDisruption)
		})
	}
}

func hasSlept(c *container) {
	asleep, awake := c.Changes[0], c.Changes[0]
	asleep.Time, asleep.Size.Replicas, awake.Time = c.Now.Add(-3*day), 0, c.Now.Add(-2*day)
	c.Changes = append(c.Changes, asleep, awake)
}

func TestReleaseThatNeedsMoreIsNotKilledByAScaleDown(t *testing.T) {
	c := newPlainService()
	c.applyWithCause()
	c.idle(10 * day)
	require.EqualValues(t, 2048, c.applyWithCause())

	c.use(900 * mib)
	require.EqualValues(t, 2048, c.applyWithCause())
	require.Equal(t, 960*mib, c.Current.MemoryBytes)
}

func TestLimitRisesAboveThePeakWithoutInflatingTheRequest(t *testing.T) {
	c := newPlainService()
	c.Since(c.Now.Add(-5 * day))[0].MemoryBytes = 1800 * mib
	require.EqualValues(t, 2752, c.applyWithCause())
	require.Equal(t, 2064*mib, c.Current.MemoryBytes)
	require.EqualValues(t, 2752, c.applyWithCause())
	require.Equal(t, 432*mib, c.Current.MemoryBytes)
	require.Equal(t, 2*gib, c.decide().ManifestMemoryBytes, "the owner's request has memory to spare")
}

func TestRescueOfARequestThatFollowsKeepsItsStepsAndMayRestart(t *testing.T) {
	c := newPlainService()
	c.kill()
	d := c.decide()
	require.Equal(t, []int64{2496 * mib, 2496 * mib}, []int64{d.Target.MemoryBytes, d.TargetLimits.MemoryBytes})
	require.Equal(t, recommender.DisruptionRolling, d.Disruption)
}

func TestRescueGivesARequestThatFollowsWhatWasUsedAtTheKill(t *testing.T) {
	c := newPlainService()
	c.applyWithCause()
	c.idle(2 * day)
	c.kill()
	require.EqualValues(t, 2496, c.applyWithCause())
	require.Equal(t, 2*gib, c.Current.MemoryBytes)
	c.idle(time.Hour)
	require.Equal(t, c.Current, c.decide().Target)
}

func TestOnlyReplicaOfADatabaseIsNotLeftToStartSmaller(t *testing.T) {
	for replicas, awaits := range map[int64]bool{1: false, 3: true} {
		c := newDatabase(8192, 1024, 0)
		c.Current.Replicas, c.Changes[0].Size.Replicas = replicas, replicas
		c.policy.Disruption, c.CanAwaitRelease = recommender.DisruptionNone, true
		c.report(recommender.Setting{Bytes: 4 * gib, Mode: "follows", ReadAtStart: true})
		require.Equal(t, awaits, c.decide().Target.MemoryBytes < 8*gib, replicas)
	}
}

func TestUndoBringsBackALimitThatEqualsItsRequest(t *testing.T) {
	c := newPlainService()
	c.follow()
	pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, time.Time{})
	pin.Restores = true
	c.pin(pin, 0)
	d := c.decide()
	require.Equal(t, []int64{2 * gib, 2 * gib}, []int64{d.Target.MemoryBytes, d.TargetLimits.MemoryBytes})
}

func TestMemoryThatFollowsDoesNotHoldCPUInItsCoolDown(t *testing.T) {
	c := newPlainService()
	c.follow()
	c.idle(time.Hour)
	c.policy.Max.CPUMillis = 50
	require.NotContains(t, reasonCodes(c.decide()), reason.CoolDown)
}

func TestSidecarGetsFineStepsOfCPUUnderItsLimit(t *testing.T) {
	c := newPlainService()
	c.policy, c.Usage = *policy.Default().ForSidecar("shop/web", "istio-proxy", nil), steady(c.Current, 15, 60*mib).Usage
	limitsCPU(c)
	c.Pods.Burstable = true
	d := c.decide()
	require.Equal(t, size.Size{CPUMillis: 20, MemoryBytes: 64 * mib, Replicas: 3}, d.Target)
	require.Equal(t, c.Limits, d.TargetLimits)
}

func TestNoLimitFallsByDefaultUnlessThePodIsGuaranteedOrASettingIsAShareOfIt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		_, h := drawService(t)
		h.Pins, h.Releases = nil, nil // A person's size, and the revert of it or of a bad release, includes the limit.
		for i := range h.Changes {
			h.Changes[i].CPUCause, h.Changes[i].MemoryCause = "", ""
		}
		isGuaranteed := h.Limits.CPUMillis == h.Current.CPUMillis && h.Limits.MemoryBytes == h.Current.MemoryBytes && !h.Pods.Burstable
		mayBeShare := h.Pods.SettingFollows || h.Pods.StatedSetting != ""
		for _, setting := range h.Settings {
			mayBeShare = mayBeShare || setting.Mode != recommender.SettingFixed
		}

		d := recommender.Decide(policy.Default().ForMain("", "", nil), h)

		if !isGuaranteed && !mayBeShare {
			require.GreaterOrEqual(t, d.RecommendedLimits.MemoryBytes, h.Limits.MemoryBytes, "%+v", d)
			require.GreaterOrEqual(t, d.TargetLimits.MemoryBytes, h.Limits.MemoryBytes, "%+v", d)
		}
	})
}
