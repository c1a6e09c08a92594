package recommender_test

import (
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/rules/threshold"
	"github.com/tidemark-project/tidemark/recommender/rules/twowindow"
	"github.com/tidemark-project/tidemark/recommender/rules/usagerule"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file draws random policies and histories for the property tests, which use the library rapid. Most of them call drawService,
// which combines the other functions.

const (
	gib  = int64(1 << 30)
	day  = 24 * time.Hour
	slot = recommender.SlotLength
)

var noon = time.Date(2026, 5, 3, 12, 0, 0, 0, time.UTC)

var rules = map[string]recommender.Rule{
	"usage":      usagerule.Rule{CPUPercentile: 0.98, CPUWindow: recommender.Window, CPUHeadroom: 0.1, Memory: usagerule.Memory{Headroom: 0.15}},
	"balanced":   policy.Profile("balanced"),
	"live":       policy.Profile("live"),
	"burstable":  policy.Profile("burstable"),
	"two_window": twowindow.Default(),
	"threshold":  threshold.Rule{CPU: threshold.Thresholds{Max: 0.8, Min: 0.2}, Memory: threshold.Thresholds{Max: 0.9}, Duration: 20 * time.Minute},
	"external":   external.Rule{MaxAge: time.Hour},
}

// drawSize draws a size, often one that catalogues and steps have.
func drawSize(t *rapid.T, name string) size.Size {
	cpu := rapid.SampledFrom([]int64{1, 2, 4, 8, 16}).Draw(t, name+" cores")
	memory := rapid.SampledFrom([]int64{1, 2, 4, 8}).Draw(t, name+" memory per core")
	odd := rapid.SampledFrom([]int64{0, 0, 37}).Draw(t, name+" odd")
	return size.Size{CPUMillis: cpu*1000 + odd, MemoryBytes: cpu*memory*gib + odd<<20, Replicas: rapid.Int64Range(1, 5).Draw(t, name+" replicas")}
}

// drawHistory draws up to 8 days in which everything happens that is no fault of whoever measures: sizes and loads change,
// usage exceeds the size, CPU is throttled, and memory is short in every way.
func drawHistory(t *rapid.T) *recommender.History {
	h := &recommender.History{Now: noon.Add(time.Duration(rapid.IntRange(1, 539).Draw(t, "seconds")) * time.Second)}
	slots := rapid.SampledFrom([]int{1, 20, 200, 500, 1152, 1152}).Draw(t, "slots")
	begin := noon.Add(-time.Duration(slots) * slot)
	h.Changes = []recommender.Change{{Time: begin.Add(-time.Hour), Size: drawSize(t, "first size")}}
	wait := rapid.SampledFrom([]float64{0.3, 0.9}).Draw(t, "wait") // until the next change, as a share of what is left
	for range rapid.IntRange(0, 4).Draw(t, "changes") {
		last := h.Changes[len(h.Changes)-1].Time
		h.Changes = append(h.Changes, recommender.Change{Time: last.Add(time.Duration(wait * float64(h.Now.Sub(last)))), Size: drawSize(t, "size")})
	}
	h.Current = h.Changes[len(h.Changes)-1].Size
	draw := func(name string) func(int) float64 {
		usual, peak := rapid.Float64Range(0, 1).Draw(t, name+" usual"), rapid.Float64Range(0, 1).Draw(t, name+" peak")
		peak *= rapid.SampledFrom([]float64{1, 1, 3}).Draw(t, name+" burst")
		at, length := rapid.IntRange(0, slots).Draw(t, name+" peak at"), rapid.SampledFrom([]int{1, 6, 100}).Draw(t, name+" peak length")
		return func(i int) float64 {
			if i >= at && i < at+length {
				return peak
			}
			return usual
		}
	}
	cpu, memory := draw("CPU"), draw("memory")
	throttlingKnown, throttledFrom := rapid.Bool().Draw(t, "throttling known"), rapid.SampledFrom([]float64{0.3, 0.9, 9}).Draw(t, "throttled from")
	for i := range slots {
		start := begin.Add(time.Duration(i) * slot)
		had := sizeAt(h, start)
		use := int64(cpu(i) * float64(had.CPUMillis))
		h.Usage = append(h.Usage, recommender.Slot{
			Start: start.Unix(), CPUMillis: use, CPUTotalMillis: use * had.Replicas, MemoryBytes: int64(memory(i) * float64(had.MemoryBytes)),
			CPUReplicas: int32(had.Replicas), MemoryReplicas: int32(had.Replicas), ThrottlingKnown: throttlingKnown,
		})
		if throttlingKnown && cpu(i) >= throttledFrom {
			h.Usage[i].ThrottledSeconds = 300
		}
	}
	if rapid.Bool().Draw(t, "advised") {
		h.Advice = &recommender.Advice{Time: h.Now.Add(-time.Minute), Size: drawSize(t, "advice")}
	}
	for range rapid.SampledFrom([]int{0, 0, 1, 3}).Draw(t, "signals") {
		at := h.Now.Add(-time.Duration(rapid.IntRange(0, 30*24).Draw(t, "signal age")) * time.Hour)
		h.Signals = append(h.Signals, recommender.Signal{Time: at, Kill: rapid.Bool().Draw(t, "kill"), MemoryBytes: sizeAt(h, at).MemoryBytes})
	}
	slices.SortFunc(h.Signals, func(a, b recommender.Signal) int { return a.Time.Compare(b.Time) })
	drawPeaks(t, h)
	drawIncidents(t, h)
	drawDatabase(t, h)
	return h
}

// drawPeaks adds one-minute peaks of CPU, unless the source knows none, and marks the slots in which a replica was starting.
func drawPeaks(t *rapid.T, h *recommender.History) {
	factor := rapid.SampledFrom([]float64{0, 1, 1.3, 4}).Draw(t, "peak by median")
	every := rapid.SampledFrom([]int{1, 6, 100}).Draw(t, "slots from peak to peak")
	release := rapid.SampledFrom([]int{0, 0, 3, 150}).Draw(t, "slots since the last release")
	for i := range h.Usage {
		slot, age := &h.Usage[i], len(h.Usage)-i
		if i%every == 0 {
			had := sizeAt(h, time.Unix(slot.Start, 0)).CPUMillis
			slot.CPUPeakMillis = min(int64(factor*float64(slot.CPUMillis)), max(had, slot.CPUMillis))
		}
		slot.Starting = age <= release && age > release-3
	}
}

// drawTimes draws when something has happened, oldest first. Nothing expires within the next minutes.
func drawTimes(t *rapid.T, h *recommender.History, name string) (times []time.Time) {
	ages := []time.Duration{time.Minute, 5 * time.Minute, 40 * time.Minute, 3 * time.Hour, 17 * time.Hour, 5 * day, 20 * day}
	for range rapid.SampledFrom([]int{0, 0, 0, 1, 3}).Draw(t, name) {
		times = append(times, h.Now.Add(-rapid.SampledFrom(ages).Draw(t, "age of "+name)))
	}
	slices.SortFunc(times, time.Time.Compare)
	return times
}

// drawIncidents adds near-limit signals, crashes, evictions and thrashing.
func drawIncidents(t *rapid.T, h *recommender.History) {
	for _, at := range drawTimes(t, h, "near-limit signals") {
		h.NearLimit = append(h.NearLimit, recommender.Signal{Time: at, MemoryBytes: sizeAt(h, at).MemoryBytes})
	}
	for _, at := range drawTimes(t, h, "crashes") {
		h.Incidents = append(h.Incidents, recommender.Incident{Kind: recommender.IncidentCrash, Time: at, Replica: "db-0"})
	}
	for _, at := range drawTimes(t, h, "evictions") {
		used := sizeAt(h, at).MemoryBytes * rapid.SampledFrom([]int64{0, 5, 12}).Draw(t, "quarters of the request") / 4
		h.Incidents = append(h.Incidents, recommender.Incident{Kind: recommender.IncidentEviction, Time: at, MemoryBytes: used})
	}
	for _, at := range drawTimes(t, h, "thrashing") {
		h.Incidents = append(h.Incidents, recommender.Incident{
			Kind: recommender.IncidentThrashing, Time: at, MemoryBytes: sizeAt(h, at).MemoryBytes,
			ReadsPerCPUSecond: rapid.SampledFrom([]float64{0, 100, 900}).Draw(t, "reads"),
		})
	}
	slices.SortStableFunc(h.Incidents, func(a, b recommender.Incident) int { return a.Time.Compare(b.Time) })
}

// drawDatabase adds a page cache, and the settings of an engine.
func drawDatabase(t *rapid.T, h *recommender.History) {
	h.Pods = rapid.SampledFrom([]recommender.Pods{{}, {Known: true}, {Known: true, Stateful: true}, {Known: true, Stateful: true, StatedSetting: "none"}}).Draw(t, "pods")
	if share := rapid.SampledFrom([]float64{0, 0.2, 1}).Draw(t, "page cache by free memory"); share > 0 {
		for i := range h.Usage {
			slot := &h.Usage[i]
			free := max(0, sizeAt(h, time.Unix(slot.Start, 0)).MemoryBytes-slot.MemoryBytes)
			slot.CacheKnown, slot.CacheBytes = true, int64(share*float64(free))
		}
	}
	for _, at := range drawTimes(t, h, "settings") {
		bytes := sizeAt(h, at).MemoryBytes * rapid.SampledFrom([]int64{1, 3, 8}).Draw(t, "quarters of the memory") / 4
		h.Settings = append(h.Settings, recommender.Setting{
			Time: at, LastSeen: h.Now, Engine: "redis", Name: "maxmemory", Bytes: bytes, FloorBytes: bytes * 5 / 4,
			Mode:        rapid.SampledFrom([]recommender.SettingMode{"", recommender.SettingFixed, recommender.SettingFollows}).Draw(t, "mode"),
			ReadAtStart: rapid.Bool().Draw(t, "read at the start"), FromEngine: rapid.Bool().Draw(t, "from the engine"),
		})
	}
}

var cpuShortages = []recommender.IncidentKind{
	recommender.IncidentNearCPULimit, recommender.IncidentStarved, recommender.IncidentThrottled, recommender.IncidentSaturated,
}

// drawSurge adds shortages of CPU, and says who made the last change.
func drawSurge(t *rapid.T, h *recommender.History) {
	for _, at := range drawTimes(t, h, "shortages of CPU") {
		kind := rapid.SampledFrom(cpuShortages).Draw(t, "kind of shortage")
		h.Incidents = append(h.Incidents, recommender.Incident{Kind: kind, Time: at, CPUMillis: sizeAt(h, at).CPUMillis})
	}
	slices.SortStableFunc(h.Incidents, func(a, b recommender.Incident) int { return a.Time.Compare(b.Time) })
	switch last := &h.Changes[len(h.Changes)-1]; rapid.SampledFrom([]string{"", "", "temporary", "owner", "slow"}).Draw(t, "last change") {
	case "temporary":
		last.CPUCause, last.LastingCPU = "CPU_AT_LIMIT", cpu(last.Size.CPUMillis/2, last.Limits.CPUMillis/2)
	case "owner":
		last.Origin = recommender.OriginOwner
	case "slow":
		h.Pods.SlowCPUResize = true
	}
}

// drawRareFacts adds what few services have: direct reads, an init container of its own size, a canary, throttling at the cap, and a rollback.
func drawRareFacts(t *rapid.T, h *recommender.History) {
	switch rapid.SampledFrom([]string{"", "", "", "direct reads", "init", "canary", "placeholder", "at the cap", "brief runs", "rollback"}).Draw(t, "rare fact") {
	case "direct reads":
		h.Incidents = append(h.Incidents, recommender.Incident{Kind: recommender.IncidentDirectReads, Time: h.Now.Add(-time.Second), LostPercent: 40})
	case "init":
		h.Pods.Reserved = [2]recommender.Reservation{{InitContainer: "init", Amount: 1500}, {InitContainer: "init", Amount: 6 * gib}}
	case "placeholder":
		makePlaceholder(h)
	case "brief runs":
		h.Pods.BriefRuns = true
	case "rollback":
		rollBack(h, h.Now.Add(-time.Duration(rapid.IntRange(1, 200).Draw(t, "hours of the bad release"))*time.Hour), h.Current.MemoryBytes)
	case "canary":
		h.Pods.CopiedTo = "primary"
	case "at the cap":
		if len(h.Changes) == 1 || h.Limits.CPUMillis == 0 {
			return
		}
		first, last := &h.Changes[0], &h.Changes[len(h.Changes)-1]
		first.Size.CPUMillis, first.Limits.CPUMillis = last.Size.CPUMillis/8, last.Limits.CPUMillis/8
		for i := 1; i < len(h.Changes); i++ {
			h.Changes[i].CPUCause = "CPU_AT_LIMIT"
		}
		h.Pods.Known = true
		for i := max(0, len(h.Usage)-12); i < len(h.Usage); i++ {
			h.Usage[i].ThrottlingKnown, h.Usage[i].ThrottledSeconds = true, 400
		}
	}
}

// drawOverrides adds minimums for certain hours, and pins that are in force, have ended or are to come. Of some services without
// a pin, the minimum is their team's.
func drawOverrides(t *rapid.T, p *recommender.Policy, h *recommender.History) {
	drawAmounts := func(name string) (amounts size.Size) {
		all := drawSize(t, name)
		for _, r := range rapid.SliceOfN(rapid.SampledFrom(size.Resources[:]), 1, 3).Draw(t, name+" resources") {
			amounts.Set(r, all.Get(r))
		}
		return amounts
	}
	if hours := rapid.SampledFrom([][2]int{{}, {}, {}, {8, 18}, {13, 15}, {20, 22}}).Draw(t, "min_hours"); hours != [2]int{} {
		minimum := recommender.Minimum{Hours: daily(hours[0], hours[1]), Size: drawAmounts("minimum")}
		if p.Max == (size.Size{}) || !minimum.Size.Exceeds(p.Max) { // A policy file with more is refused.
			p.MinHours = []recommender.Minimum{minimum}
		}
	}
	if start := rapid.SampledFrom([]time.Duration{0, 0, 0, -3 * day, -time.Hour, 30 * time.Minute}).Draw(t, "pin from"); start != 0 {
		pin := recommender.Pin{Size: drawAmounts("pin"), AtLeast: rapid.Bool().Draw(t, "at least"), Start: h.Now.Add(start)}
		if rapid.Bool().Draw(t, "pin ends") {
			pin.End = pin.Start.Add(day)
		}
		h.Pins = []recommender.Pin{pin}
	} else if len(p.MinHours) > 0 {
		p.Central = new(*p)
		p.Central.Min = size.Size{}
	}
}

// drawAuthors says of each change who has made it, as the tables do.
func drawAuthors(t *rapid.T, h *recommender.History) {
	if !rapid.Bool().Draw(t, "targets are known") {
		return
	}
	for i := 1; i < len(h.Changes); i++ {
		before, c := h.Changes[i-1].Size, &h.Changes[i]
		c.TargetsKnown = true
		switch rapid.SampledFrom([]string{"nobody", "rule", "rule", "pin", "template"}).Draw(t, "author") {
		case "rule":
			c.CPUCause = map[bool]string{true: "NEEDS_MORE_CPU", false: "NEEDS_LESS_CPU"}[c.Size.CPUMillis > before.CPUMillis]
			c.MemoryCause = map[bool]string{true: "NEEDS_MORE_MEMORY", false: "NEEDS_LESS_MEMORY"}[c.Size.MemoryBytes > before.MemoryBytes]
		case "pin":
			c.CPUCause, c.MemoryCause, c.ReplicasCause = "PINNED", "PINNED", "PINNED"
		case "template":
			c.Origin = recommender.OriginTemplate
		}
	}
}

// drawService draws a policy and a history with every kind of fact.
func drawService(t *rapid.T) (*recommender.Policy, *recommender.History) {
	p, h := drawPolicy(t), drawHistory(t)
	if rapid.IntRange(0, 3).Draw(t, "limits are known") < 3 {
		drawLimits(t, h)
	}
	drawAuthors(t, h)
	drawSurge(t, h)
	drawRareFacts(t, h)
	drawOverrides(t, p, h)
	p.Limits = rapid.SampledFrom([]recommender.LimitsMode{"", "", recommender.LimitsRatio}).Draw(t, "limits")
	p.PageCache = rapid.SampledFrom([]recommender.PageCacheMode{"", "keep", "ignore", "probe"}).Draw(t, "page_cache")
	p.Disruption = rapid.SampledFrom([]recommender.Disruption{"rolling", "restart", "none"}).Draw(t, "disruption")
	h.Autoscaler = rapid.SampledFrom([]recommender.Autoscaler{
		{},
		{},
		{},
		{},
		{Name: "web", ByCPU: true},
		{Name: "web", ByMemory: true},
		{Name: "web", ByCPU: true, CPU: percent(70), MinReplicas: 2, MaxReplicas: 4},
		{Name: "web", ByMemory: true, Memory: percent(80), CPU: recommender.AutoscalerTargets{Value: 500}, MinReplicas: 1, MaxReplicas: 40},
	}).Draw(t, "autoscaler")
	h.MissingSeries = rapid.SampledFrom([][2]string{{}, {}, {}, {size.CPU: "throttled"}, {size.Memory: "restarts"}}).Draw(t, "missing series")
	h.HasInPlaceAgent, h.Pods.LargeOnNode = rapid.Bool().Draw(t, "in-place agent"), rapid.Bool().Draw(t, "large on its node")
	h.Pods.Burstable = rapid.IntRange(0, 3).Draw(t, "another container is burstable") == 3
	p.UnnamedSidecar = rapid.SampledFrom([]string{"", "", "", "", "envoy"}).Draw(t, "sidecar")
	return p, h
}

// sizeAt returns what the service had at the time.
func sizeAt(h *recommender.History, at time.Time) size.Size {
	had := h.Changes[0].Size
	for _, change := range h.Changes {
		if !change.Time.After(at) {
			had = change.Size
		}
	}
	return had
}

// drawPolicy draws a policy with any of the rules.
func drawPolicy(t *rapid.T) *recommender.Policy {
	share := func(name string) recommender.Directions[float64] {
		draw := rapid.SampledFrom([]float64{0, 0, 0.05, 0.3, 1})
		return recommender.Directions[float64]{Up: draw.Draw(t, name+" up"), Down: min(0.9, draw.Draw(t, name+" down"))}
	}
	wait := rapid.SampledFrom([]time.Duration{0, 0, time.Hour, 12 * time.Hour})
	p := drawShape(t)
	p.Rule = rules[rapid.SampledFrom([]string{"usage", "balanced", "live", "burstable", "two_window", "threshold", "external"}).Draw(t, "rule")]
	p.MinChange, p.MaxChange = share("smallest change"), share("largest change")
	p.CoolDown = recommender.Directions[time.Duration]{Up: wait.Draw(t, "cool-down up"), Down: wait.Draw(t, "cool-down down")}
	mode := rapid.SampledFrom([]recommender.Mode{"", "", "", recommender.ModeUpOnly, recommender.ModeObserveOnly, recommender.ModeOff})
	p.Modes = recommender.Modes{CPU: mode.Draw(t, "mode of CPU"), Memory: mode.Draw(t, "mode of memory"), Replicas: mode.Draw(t, "mode of replicas")}
	if rapid.Bool().Draw(t, "hours") {
		p.LowerHours = []recommender.Hours{{Days: [7]bool{true}, From: 2 * time.Hour, To: 4 * time.Hour, Zone: time.UTC}}
	}
	return p
}

// drawShape draws a policy that only says which sizes there are.
func drawShape(t *rapid.T) *recommender.Policy {
	p := &recommender.Policy{}
	switch rapid.SampledFrom([]string{"free", "steps", "ratio", "ladder", "families"}).Draw(t, "shape") {
	case "steps":
		p.Step = size.Size{CPUMillis: 250, MemoryBytes: gib / 2}
	case "ratio":
		p.Step.CPUMillis, p.MemoryPerCore = 500, 4*gib
	case "ladder":
		p.Catalogue = []size.Size{pair(1, 4), pair(2, 8), pair(4, 16), pair(8, 32), pair(16, 64), pair(32, 128)}
	case "families":
		p.Catalogue = []size.Size{pair(1, 2), pair(1, 8), pair(2, 4), pair(2, 16), pair(4, 8), pair(4, 32), pair(8, 16), pair(8, 64), pair(32, 64), pair(32, 256)}
	}
	if rapid.Bool().Draw(t, "bounds") {
		p.Min, p.Max = pair(1, 4), pair(8, 32)
		if len(p.Catalogue) == 0 && p.MemoryPerCore == 0 {
			p.Max.CPUMillis += 20 // no multiple of a step
		}
		p.Min.Replicas, p.Max.Replicas = 2, 4
	}
	return p
}

func pair(cores, memory int64) size.Size {
	return size.Size{CPUMillis: cores * 1000, MemoryBytes: memory * gib}
}
