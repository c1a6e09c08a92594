package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/rules/external"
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

func TestNoReplicaIsRemovedFromAServiceInTrouble(t *testing.T) {
	for name, happens := range map[string]func(*container){
		"crashes":      func(c *container) { signs["crash"](c); signs["crash"](c) },
		"OOM kills":    func(c *container) { kills(&c.History, gib, 3) },
		"short of CPU": func(c *container) { c.signalCPU(recommender.TroubleThrottled, 4000) },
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
		require.Equal(t, test.want, recommender.Decide(&recommender.Policy{Rule: external.Rule{MaxAge: time.Hour}}, h).Target, name)
	}
}

func (c *container) signalCPU(kind recommender.TroubleKind, millis int64) {
	c.Trouble = append(c.Trouble, recommender.Trouble{Kind: kind, Time: c.Now, CPUMillis: millis})
}

func TestAutoscalerIsLeftOnlyWhatItCanDo(t *testing.T) {
	for name, test := range map[string]struct {
		least, most  int64 // replicas; it has 2
		demand       int64
		before, want recommender.CPU
	}{
		"idle at its minimum":    {2, 9, 800, cpu(8000, 0), cpu(1800, 0)},
		"idle above its minimum": {1, 9, 800, cpu(8000, 0), cpu(8000, 0)},
		"idle, unknown bounds":   {0, 0, 800, cpu(8000, 0), cpu(8000, 0)},
		"idle, and it is fixed":  {2, 2, 800, cpu(8000, 0), cpu(850, 0)},
		"short at its minimum":   {2, 9, 1500, cpu(1000, 1000), cpu(1000, 1000)},
		"short at its maximum":   {1, 2, 1500, cpu(1000, 1000), cpu(2000, 2000)},
		"short of a limit":       {1, 9, 1500, cpu(1000, 1200), cpu(1000, 2400)},
	} {
		p := newLoadedPod(t, "balanced", test.before.RequestMillis, test.before.LimitMillis)
		p.Current.Replicas = 2
		p.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true, CPUPercent: 50, MinReplicas: test.least, MaxReplicas: test.most}
		require.Equal(t, test.want, p.run(time.Minute, test.demand), name)
	}
}

func TestAutoscalersAimHoldsForTheSumOfAPod(t *testing.T) {
	autoscaler := recommender.Autoscaler{Name: "web", ByCPU: true, CPUPercent: 50, MinReplicas: 1, MaxReplicas: 9}
	for name, test := range map[string]struct {
		has, uses int64 // of the sidecar
		aim       recommender.Autoscaler
		want      int64
	}{
		"a sidecar above the aim":      {100, 300, autoscaler, 2350},
		"a sidecar without a request":  {0, 300, autoscaler, 2450},
		"a sidecar with room to spare": {4000, 300, autoscaler, 1800},
		"an aim for one container":     {100, 300, recommender.Autoscaler{Name: "web"}, 1800},
		"a sidecar without usage":      {100, 0, autoscaler, 8000},
	} {
		p := newLoadedPod(t, "balanced", 8000, 0)
		sidecar := steady(size.Size{CPUMillis: test.has, MemoryBytes: gib, Replicas: 1}, test.uses, gib/2)
		if test.uses == 0 {
			sidecar.Usage = nil
		}
		p.Autoscaler, sidecar.Autoscaler, p.Containers = autoscaler, test.aim, []*recommender.History{sidecar}
		gets := p.run(time.Minute, 800).RequestMillis
		require.Equal(t, test.want, gets, name)
		if test.aim == autoscaler {
			require.LessOrEqual(t, 100*(800+test.uses), 50*(gets+test.has), name)
		}
	}
}

func TestHeldRaiseOfANewServiceNamesTheAutoscalerFirst(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.Usage, p.Current.MemoryBytes, p.Limits.MemoryBytes = nil, 8*gib, 8*gib
	p.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true, CPUPercent: 50, MinReplicas: 1, MaxReplicas: 9}
	p.signalCPU(recommender.TroubleThrottled, 1000)
	require.Equal(t, "AUTOSCALED", p.decide().Reasons[0].Code, reasons(p.decide()))
	p.run(20*time.Minute, 3200)
	require.Equal(t, "AUTOSCALED", p.decide().Reasons[0].Code, reasons(p.decide()))
}

func TestWayBackToTheOwnersMemoryHasNoCap(t *testing.T) {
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
