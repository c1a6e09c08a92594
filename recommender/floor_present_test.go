package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestNoScaleDownOfCPUGoesAgainstThePresent(t *testing.T) {
	last := func(p *loadedPod) *recommender.Slot { return &p.Usage[len(p.Usage)-1] }
	measureThree := func(p *loadedPod) { last(p).CPUReplicas, last(p).CPUTotalMillis = 3, 2400 }
	scaleIn := func(p *loadedPod) {
		three, one := p.Changes[0], p.Changes[0]
		three.Time, three.Size.Replicas = time.Unix(last(p).Start, 0), 3
		one.Time = p.Now
		p.Changes = append(p.Changes, three, one)
	}
	for name, test := range map[string]struct {
		limit, want int64
		happens     func(*loadedPod)
	}{
		"nothing is amiss":      {8000, 1000, func(*loadedPod) {}},
		"busy for a slot":       {8000, 3000, func(p *loadedPod) { last(p).CPUMillis = 2400 }},
		"busy, without a limit": {0, 2400, func(p *loadedPod) { last(p).CPUMillis = 2400 }},
		"scaled in just now":    {8000, 3000, func(p *loadedPod) { measureThree(p); scaleIn(p) }},
		"rolled out just now":   {8000, 1000, measureThree},
		"throttled often":       {8000, 8000, func(p *loadedPod) { throttle(&p.History, 6, 30) }},
		"throttled rarely":      {8000, 1000, func(p *loadedPod) { throttle(&p.History, 6, 21) }},
		"crashing":              {0, 8000, func(p *loadedPod) { signs["crash"](&p.container); signs["crash"](&p.container) }},
		"OOM-killed in a loop":  {0, 8000, func(p *loadedPod) { kills(&p.History, gib, 3) }},
		"unable to start":       {0, 8000, func(p *loadedPod) { p.Pods.FailingInit = "restore" }},
	} {
		p := newLoadedPod(t, "balanced", 8000, test.limit)
		test.happens(p)
		require.Equal(t, test.want, p.decide().Recommended.CPUMillis, name)
	}
}

func TestRecentLoadAloneAsksForNoEvaluationBeforeTheNextSweep(t *testing.T) {
	p := newLoadedPod(t, "balanced", 8000, 0)
	p.Usage[len(p.Usage)-1].CPUMillis = 2400

	d := p.decide()

	require.Equal(t, "CPU_USED", deciding(d, size.CPU).Cause.Code)
	require.True(t, d.Expires.IsZero() || d.Expires.After(deciding(d, size.CPU).End), d.Expires)
}

func TestNoReplicaIsRemovedFromAServiceWithRecentIncidents(t *testing.T) {
	for name, happens := range map[string]func(*container){
		"crashes":      func(c *container) { signs["crash"](c); signs["crash"](c) },
		"OOM kills":    func(c *container) { kills(&c.History, gib, 3) },
		"short of CPU": func(c *container) { c.signalCPU(recommender.IncidentThrottled, 4000) },
	} {
		c := &container{History: *steady(has(4, 1, 3), 50, gib/10), policy: *shipped(t, "threshold")}
		require.EqualValues(t, 2, c.decide().Target.Replicas)
		happens(c)
		require.EqualValues(t, 3, c.decide().Target.Replicas, name)
	}
}

func TestAdviceRemovesNoReplicaThatTheLoadFills(t *testing.T) {
	for name, test := range map[string]struct{ advice, want size.Size }{
		"fewer":             {size.Size{Replicas: 2}, has(2, 8, 5)},
		"fewer and larger":  {size.Size{CPUMillis: 5000, Replicas: 2}, has(5, 8, 2)},
		"fewer and smaller": {size.Size{CPUMillis: 500, Replicas: 2}, has(1.5, 8, 6)},
		"spare ones":        {size.Size{Replicas: 5}, has(2, 8, 5)},
	} {
		h := steady(has(2, 8, 6), 1500, gib)
		h.Advice = &recommender.Advice{Time: noon, Size: test.advice}
		require.Equal(t, test.want, recommender.Decide(shipped(t, "external"), h).Target, name)
	}
}

func (c *container) signalCPU(kind recommender.IncidentKind, millis int64) {
	c.Incidents = append(c.Incidents, recommender.Incident{Kind: kind, Time: c.Now, CPUMillis: millis})
}

func TestReturnToTheOwnersMemoryHasNoCap(t *testing.T) {
	for name, test := range map[string]struct {
		sign   func(*container)
		origin recommender.Origin
		want   int64
	}{
		"near the limit":       {(*container).approachLimit, "", 2 * 8192},
		"OOM kills":            {(*container).kill, "", 8 * 8192},
		"the owner chose less": {(*container).approachLimit, recommender.OriginOwner, 2 * 256},
	} {
		c := newContainer(8192, 8192)
		c.wait(5 * day)
		c.set(256, 256, test.origin)
		c.wait(20 * day)
		for range 30 {
			test.sign(c)
			c.apply()
			c.wait(time.Minute)
		}
		require.Equal(t, test.want*mib, c.Limits.MemoryBytes, name)
	}
}

func TestWhatAPersonAddsStaysFor8Days(t *testing.T) {
	for _, origin := range []recommender.Origin{recommender.OriginOwner, ""} {
		p := newLoadedPod(t, "balanced", 4000, 4000)
		require.Equal(t, cpu(1000, 1000), p.run(time.Hour, 800))
		p.resize(p.Changes[0].Size, p.Changes[0].Limits, origin)
		require.Equal(t, cpu(4000, 4000), p.run(8*day-time.Hour, 800))
		require.Equal(t, cpu(1000, 1000), p.run(2*time.Hour, 800))
	}
}
