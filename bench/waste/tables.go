package main

import (
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// tables is what the sources have reported of one container, in the form in which the server reads it.
type tables struct {
	history model.History
	hasNews bool // a signal or a resize has come since the last decision

	minutes  [][]float64 // the CPU usage of each replica in the newest slot
	started  time.Time   // when a replica last did
	detector recommender.CPUDetector
	trend    kube.MemoryTrend
}

// addSize reports the size of the present minute, with the causes of a change.
func (t *tables) addSize(p *play, has kube.Resources, change recommender.Change) {
	h := &t.history
	change.Time, change.TargetsKnown = timeOf(p.minute), true
	change.Size = size.Size{CPUMillis: has.CPURequest, MemoryBytes: has.MemoryRequest, Replicas: int64(p.replicas)}
	change.Limits = size.Limits{Known: true, CPUMillis: has.CPULimit, MemoryBytes: has.MemoryLimit}
	if p.minute == 0 {
		change.Origin = recommender.OriginOwner
	}
	if p.isRenewed || change.Size.Replicas > h.Current.Replicas {
		t.started, h.Starts = change.Time, append(h.Starts, change.Time.Truncate(recommender.SlotLength))
	}
	if p.isRenewed {
		t.trend = kube.MemoryTrend{Started: change.Time}
	}
	had := kube.Resources{CPURequest: h.Current.CPUMillis, MemoryRequest: h.Current.MemoryBytes, CPULimit: h.Limits.CPUMillis, MemoryLimit: h.Limits.MemoryBytes}
	t.hasNews, h.Asleep = t.hasNews || has != had, p.replicas == 0
	h.AddChange(change)
}

// addSetting reports the setting of the container's engine at the time of the history.
func (t *tables) addSetting(s recommender.Setting) {
	h := &t.history
	if last := len(h.Settings) - 1; last >= 0 && h.Settings[last].Bytes == s.Bytes && h.Settings[last].LimitBytes == s.LimitBytes {
		h.Settings[last].LastSeen = h.Now
		return
	}
	s.Time, s.LastSeen = h.Now, h.Now
	h.Settings = append(h.Settings, s)
}

// addUsage reports the present minute.
func (t *tables) addUsage(p *play, c *playedContainer) {
	if p.ready == 0 {
		return
	}
	h, now := &t.history, timeOf(p.minute)
	if start := now.Truncate(recommender.SlotLength); len(h.Since(start)) == 0 {
		t.sumUpSlot()
		h.Usage = append(h.Usage, recommender.Slot{Start: start.Unix(), ThrottlingKnown: true, CacheKnown: true})
		t.minutes = t.minutes[:0]
	}
	for i, u := range c.used {
		if i == len(t.minutes) {
			t.minutes = append(t.minutes, make([]float64, 0, recommender.SlotLength/time.Minute))
		}
		t.minutes[i] = append(t.minutes[i], math.Ceil(u.cpu))
	}
	slot, busiest := &h.Usage[len(h.Usage)-1], c.busiest()
	slot.MemoryBytes, slot.CacheBytes = max(slot.MemoryBytes, int64(busiest.memory)), max(slot.CacheBytes, int64(busiest.cache))
	slot.CPUPeakMillis = max(slot.CPUPeakMillis, int64(math.Ceil(busiest.cpu)))
	slot.Starting = slot.Starting || now.Sub(t.started) < recommender.StartTime
	if c.throttled {
		slot.ThrottledSeconds += 60
	}
	t.addSignals(now.Add(time.Minute-time.Second), c)
}

// sumUpSlot does what the view service_usage does. A replica's CPU is the upper median of its minutes, and one with under half as many
// minutes as another is not the busiest. The total is the CPU time of all replicas, divided by the minutes that have passed.
func (t *tables) sumUpSlot() {
	if len(t.history.Usage) == 0 {
		return
	}
	slot := &t.history.Usage[len(t.history.Usage)-1]
	slot.CPUMillis = 0
	slot.CPUReplicas, slot.MemoryReplicas = int32(len(t.minutes)), int32(len(t.minutes))
	var total float64
	for _, minutes := range t.minutes {
		slices.Sort(minutes)
		median := int64(minutes[len(minutes)/2])
		for _, millis := range minutes {
			total += millis
		}
		if 2*len(minutes) >= len(t.minutes[0]) {
			slot.CPUMillis = max(slot.CPUMillis, median)
		}
	}
	slot.CPUTotalMillis = int64(math.Round(total / float64(len(t.minutes[0]))))
}

// addSignals shows the busiest replica to the sources' own detectors.
func (t *tables) addSignals(now time.Time, c *playedContainer) {
	h, busiest := &t.history, c.busiest()
	sample := recommender.CPUSample{
		Time: now, Size: recommender.CPU{RequestMillis: h.Current.CPUMillis, LimitMillis: h.Limits.CPUMillis}, UsageMillis: int64(busiest.cpu),
	}
	if c.throttled {
		sample.Throttled = 1
	}
	if signal, ok := t.detector.Add(sample); ok {
		h.Incidents, t.hasNews = append(h.Incidents, signal), true
	}
	signal := recommender.Signal{Time: now, Kill: c.killed, MemoryBytes: h.Limits.MemoryBytes}
	if c.killed {
		h.Signals, t.hasNews, t.trend = append(h.Signals, signal), true, kube.MemoryTrend{Started: now}
	} else if t.trend.Add(now, int64(busiest.memory), h.Limits.MemoryBytes) == kube.RiskImminent {
		h.NearLimit, t.hasNews = append(h.NearLimit, signal), true
	}
}
