package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestMemoryLimitsFollowTheirKind(t *testing.T) {
	for name, test := range map[string]struct {
		request, limit, usage  int64
		then                   func(*container)
		wantRequest, wantLimit int64
		reason                 string
	}{
		"equal":                   {1024, 1024, 200, nil, 256, 1024, "NEEDS_LESS_MEMORY"},
		"none":                    {1024, 0, 200, nil, 256, 0, "NEEDS_LESS_MEMORY"},
		"above":                   {1024, 4096, 200, nil, 256, 4096, "NEEDS_LESS_MEMORY"},
		"above, used":             {64, 1024, 400, nil, 512, 1024, "NEEDS_MORE_MEMORY"},
		"above, caught up":        {64, 512, 440, nil, 512, 576, "NEEDS_MORE_MEMORY"},
		"above, nearly caught up": {64, 512, 400, nil, 448, 512, "NEEDS_MORE_MEMORY"},
		"above, one peak":         {1024, 4096, 300, func(c *container) { c.use(3 * gib) }, 4032, 4096, "NEEDS_MORE_MEMORY"},
		"above, killed":           {64, 512, 400, (*container).kill, 512, 640, "KILLED_FOR_MEMORY"},
		"above, killed by spike":  {64, 512, 30, (*container).kill, 128, 640, "KILLED_FOR_MEMORY"},
		"above, killed at the maximum": {64, 512, 30, func(c *container) {
			c.policy.Max.MemoryBytes = 512 * mib
			c.kill()
		}, 64, 512, "POLICY_MAXIMUM"},
		"ratio":               {1024, 4096, 200, func(c *container) { c.policy.Limits = recommender.LimitsRatio }, 256, 1024, "NEEDS_LESS_MEMORY"},
		"no request":          {0, 0, 200, nil, 0, 0, "NO_REQUEST"},
		"no request, allowed": {0, 0, 200, func(c *container) { c.policy.SetMissingRequests = true }, 256, 0, "NEEDS_MORE_MEMORY"},
	} {
		c := newContainer(test.request, test.limit)
		for range 4 * day / slot {
			c.wait(slot)
			c.use(test.usage * mib)
		}
		if test.then != nil {
			test.then(c)
		}
		require.Contains(t, reasonCodes(c.decide()), test.reason, name)
		for range 3 {
			require.Equal(t, test.wantLimit, c.apply(), name)
			require.Equal(t, test.wantRequest, c.Current.MemoryBytes/mib, name)
			c.wait(slot)
			c.use(test.usage * mib)
		}
	}
}

func TestOnlyACPULimitIsDoubled(t *testing.T) {
	for name, test := range map[string]struct {
		limit, usage           int64
		throttled              int32
		wantRequest, wantLimit int64
	}{
		"equal":                 {1000, 1000, 400, 2000, 2000},
		"above, throttled":      {1500, 900, 400, 2000, 3000},
		"above, at its request": {4000, 990, 0, 1070, 4000}, // the usage of the last 20 minutes plus 8 %
		"none, at its request":  {0, 990, 0, 1070, 0},
	} {
		h := steady(has(1, 1, 1), 950, gib/2)
		h.Limits = size.Limits{Known: true, CPUMillis: test.limit}
		h.Changes[0].Limits = h.Limits
		lastHour := h.Since(h.Now.Add(-time.Hour))
		for i := range lastHour {
			lastHour[i].CPUMillis, lastHour[i].ThrottledSeconds = test.usage, test.throttled
		}
		d := recommender.Decide(defaultsWith(t, ""), h)
		require.Equal(t, test.wantRequest, d.Target.CPUMillis, name)
		require.Equal(t, test.wantLimit, d.TargetLimits.CPUMillis, name)
	}
}

// drawLimits gives all sizes of a history limits of one kind.
func drawLimits(t *rapid.T, h *recommender.History) {
	ratio := rapid.SampledFrom([]int64{0, 1, 2, 5})
	cpu, memory := ratio.Draw(t, "CPU limit by request"), ratio.Draw(t, "memory limit by request")
	for i, change := range h.Changes {
		h.Limits = size.Limits{Known: true, CPUMillis: cpu * change.Size.CPUMillis, MemoryBytes: memory * change.Size.MemoryBytes}
		h.Changes[i].Limits = h.Limits
	}
	for i := range h.Signals {
		h.Signals[i].MemoryBytes = max(1, memory*h.Signals[i].MemoryBytes)
	}
	for i := range h.NearLimit {
		h.NearLimit[i].MemoryBytes *= max(1, memory)
	}
	for i := range h.Incidents {
		if h.Incidents[i].Kind == recommender.IncidentThrashing {
			h.Incidents[i].MemoryBytes *= max(1, memory)
		}
	}
}

func TestLimitsKeepTheQoSClassAndMoveOnlyWithRequests(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h, p := drawHistory(t), drawPolicy(t)
		drawLimits(t, h)

		d := recommender.Decide(p, h)

		for _, r := range []size.Resource{size.CPU, size.Memory} {
			switch limit, target := h.Limits.Get(r), d.TargetLimits.Get(r); {
			case limit == 0 || d.Target.Get(r) == h.Current.Get(r) && !d.Adjustment(r).Temporary:
				require.Equal(t, limit, target, "%+v", d)
			case h.Limits.CPUMillis == h.Current.CPUMillis && h.Limits.MemoryBytes == h.Current.MemoryBytes && !h.Pods.Burstable:
				require.Equal(t, d.Target.Get(r), target, "%+v", d)
			case limit == h.Current.Get(r):
				require.GreaterOrEqual(t, target, d.Target.Get(r), "%+v", d)
			default:
				require.GreaterOrEqual(t, target, limit, "%+v", d)
				require.Greater(t, target, d.Target.Get(r), "%+v", d)
			}
		}
	})
}

func TestKillRaisesTheLimitForAgentsOldAndNew(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h, p := drawHistory(t), drawPolicy(t)
		p.Modes, p.Max, p.Catalogue = recommender.Modes{}, size.Size{}, nil
		p.Limits = rapid.SampledFrom([]recommender.LimitsMode{recommender.LimitsKeep, recommender.LimitsRatio}).Draw(t, "limits")
		h.Signals = []recommender.Signal{{Time: h.Now, Kill: true, MemoryBytes: h.Current.MemoryBytes}}
		drawLimits(t, h)

		d := recommender.Decide(p, h)

		want := h.Limits.MemoryBytes * 6 / 5
		for _, earlier := range h.Changes { // Raises stop at eight times the size before them.
			if had := max(earlier.Size.MemoryBytes, earlier.Limits.MemoryBytes); d.State == recommender.StateLimited && had > 0 {
				want = min(want, max(8*had, h.Limits.MemoryBytes))
			}
		}
		require.GreaterOrEqual(t, d.TargetLimits.MemoryBytes, want, "%+v", d)
		require.GreaterOrEqual(t, h.Limits.Scaled(d.Current, d.Target).MemoryBytes, want, "%+v", d)
	})
}
