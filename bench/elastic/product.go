package main

import (
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	slotLength     = int(recommender.SlotLength / time.Second)
	sampleInterval = 30
	sweepInterval  = 10 * minute
	memoryBytes    = 1 << 30 // which is never resized
)

// timeOf returns the date of a time in a series. All begin on a Monday.
func timeOf(seconds int) time.Time {
	return time.Date(2024, time.January, 1, 0, 0, seconds, 0, time.UTC)
}

// product runs Tidemark's detector and recommender. It stands in for the source, the tables and the queue between them.
type product struct {
	pod      *pod
	policy   *recommender.Policy
	detector recommender.CPUDetector
	history  recommender.History
	decision recommender.Decision // the latest

	// Of the newest slot:
	minutes          [slotLength / minute]float64 // the highest sample of each
	throttledSeconds float64
}

// byProfile sizes pods by the default policy with the rule of a profile.
func byProfile(name string) func(*pod) sizer {
	return func(p *pod) sizer {
		rules := *policy.Default().ForMain("bench/elastic", "", nil)
		rules.Rule = policy.Profile(name)
		t := &product{pod: p, policy: &rules}
		t.history.Pods.Known = true
		return t.step
	}
}

// step evaluates the service when the server would: for a new size, a signal, the sweep, or a decision that has expired.
func (t *product) step() resize {
	p := t.pod
	resized := p.limit != t.history.Current.CPUMillis
	if resized {
		t.recordSize()
	}
	if p.now > counterAge && p.now%sampleInterval == 0 {
		t.recordUsage()
	}
	signalled := p.isDue(scrapeInterval) && t.detect()
	expired := !t.decision.Expires.Before(t.history.Now) && timeOf(p.now).After(t.decision.Expires)
	if !resized && !signalled && !expired && !p.isDue(sweepInterval) {
		return resize{}
	}
	t.history.Now = timeOf(p.now)
	h := t.history
	if last := len(h.Usage) - 1; last >= 0 && h.Usage[last].CPUReplicas == 0 {
		h.Usage = h.Usage[:last]
	}
	t.decision = recommender.Decide(t.policy, &h)
	return resize{limit: t.decision.Target.CPUMillis, cause: t.decision.Adjustment(size.CPU).Cause}
}

func (t *product) recordSize() {
	h := &t.history
	h.Current = size.Size{CPUMillis: t.pod.limit, MemoryBytes: memoryBytes, Replicas: 1}
	h.Limits = size.Limits{Known: true, CPUMillis: t.pod.limit, MemoryBytes: memoryBytes}
	change := t.decision.Applied()
	change.Time, change.Size, change.Limits, change.MemoryCause = timeOf(t.pod.now), h.Current, h.Limits, ""
	h.Changes = append(h.Changes, change)
}

// recordUsage forms slots as the tables do: CPU is the upper median of each minute's highest sample, refreshed once a minute.
func (t *product) recordUsage() {
	p, h := t.pod, &t.history
	at := p.now - counterAge
	start := timeOf(at).Truncate(recommender.SlotLength)
	if len(h.Since(start)) == 0 {
		slot := recommender.Slot{Start: start.Unix(), ThrottlingKnown: true, MemoryBytes: memoryBytes * 85 / 100}
		h.Usage = append(h.Since(start.Add(-recommender.Window)), slot)
		clear(t.minutes[:])
		t.throttledSeconds = 0
	}
	slot, m := &h.Usage[len(h.Usage)-1], at%slotLength/minute
	usage := math.Ceil(mean(p.scraped(p.used, sampleInterval)))
	t.minutes[m] = max(t.minutes[m], usage)
	t.throttledSeconds += sampleInterval * mean(p.scraped(p.throttled, sampleInterval))
	slot.CPUPeakMillis = max(slot.CPUPeakMillis, int64(usage))
	if at%minute < sampleInterval {
		return
	}
	sorted := t.minutes
	slices.Sort(sorted[:m+1])
	slot.CPUMillis, slot.ThrottledSeconds = int64(sorted[(m+1)/2]), int32(t.throttledSeconds)
	slot.CPUTotalMillis, slot.CPUReplicas, slot.MemoryReplicas = slot.CPUMillis, 1, 1
}

// detect passes a scrape to the detector, and reports whether that gave a signal.
func (t *product) detect() bool {
	p := t.pod
	limit := int64(slices.Min(p.scraped(p.limits, scrapeInterval)))
	signal, ok := t.detector.Add(recommender.CPUSample{
		Time:        timeOf(p.now - counterAge),
		Size:        recommender.CPU{RequestMillis: limit, LimitMillis: limit},
		UsageMillis: int64(math.Ceil(mean(p.scraped(p.used, scrapeInterval)))),
		Throttled:   mean(p.scraped(p.throttled, scrapeInterval)),
	})
	if ok {
		t.history.Incidents, p.signals = append(t.history.Incidents, signal), append(p.signals, p.now)
	}
	return ok
}
