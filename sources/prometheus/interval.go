package prometheus

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
)

// A query finds nothing if its window is shorter than the time between two scrapes, and costs more the longer its window is. So the source
// measures how often Prometheus scrapes cAdvisor and kube-state-metrics, and derives the windows of its queries from that.

const (
	// maxScrapeInterval is the longest interval that the source adapts to. A longer gap is an outage.
	maxScrapeInterval = 30 * time.Minute
	// slowScrapeInterval is the interval from which a whole minute may pass without a scrape.
	slowScrapeInterval = 55 * time.Second
	// remeasureAfter is how long a measured interval is used.
	remeasureAfter = 5 * time.Minute
)

// scrapeInterval is the time between two scrapes of an exporter, or 0 if that is unknown. Queries take their windows from it, as
// Prometheus' own lookback may be shorter.
type scrapeInterval time.Duration

func (i scrapeInterval) isSlow() bool { return time.Duration(i) >= slowScrapeInterval }

// lastScrape returns a window that has a sample of each series that still exists: one interval, and a margin for a late scrape.
func (i scrapeInterval) lastScrape() time.Duration {
	return time.Duration(i) + max(time.Duration(i)/2, time.Minute)
}

// lookback returns a window that has a few samples of each series.
func (i scrapeInterval) lookback() time.Duration { return max(minLookback, 3*time.Duration(i)) }

// inHistory returns the interval to use in queries about past pods. If three scrapes fit into minLookback (five minutes), it returns 0,
// which does not count as slow. currentAt then leaves out its fallback, which would triple the cost of the queries.
func (i scrapeInterval) inHistory() scrapeInterval {
	if i.lookback() == minLookback {
		return 0
	}
	return i
}

// current returns a query for the present value of a series of kube-state-metrics.
func (i scrapeInterval) current(series string) string { return i.currentAt(series, "") }

// currentAt is like current, with an offset modifier. A plain selector is best, because only that drops a deleted object at once. But with
// slow scrapes, the last one may be older than Prometheus' lookback, so that a plain selector finds nothing. The query then falls back to
// the last scrape, but only for the instances of kube-state-metrics for which a plain selector finds no pod at all.
func (i scrapeInterval) currentAt(series, offset string) string {
	if !i.isSlow() {
		return series + offset
	}
	return fmt.Sprintf("(%[1]s%[2]s or (last_over_time(%[1]s[%[3]s]%[2]s) unless on (cluster, job, instance) kube_pod_owner%[2]s))",
		series, offset, promDuration(i.lastScrape()))
}

func promDuration(d time.Duration) string { return model.Duration(d.Round(time.Second)).String() }

// intervalMeter measures the scrape interval of an exporter, and remembers the present one. It is safe for concurrent use.
type intervalMeter struct {
	measure    func(ctx context.Context, from, to time.Time) (scrapeInterval, error)
	retryAfter time.Duration // while the interval is unknown

	mu       sync.Mutex
	interval scrapeInterval
	expires  time.Time
}

// between returns the longest interval between two times. For a recent span it uses the remembered interval, and for an older one it
// measures.
func (m *intervalMeter) between(ctx context.Context, from, to time.Time) (scrapeInterval, error) {
	if time.Since(from) >= historyAfter {
		return m.measure(ctx, from, to)
	}
	return m.present(ctx)
}

// present returns the longest interval of the last minutes. With an error it returns the one that it knew before.
func (m *intervalMeter) present(ctx context.Context) (scrapeInterval, error) {
	m.mu.Lock()
	known, expires := m.interval, m.expires
	m.mu.Unlock()
	now := time.Now()
	if now.Before(expires) {
		return known, nil
	}
	interval, err := m.measure(ctx, now.Add(-historyAfter), now)
	if err != nil {
		return known, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.interval, m.expires = interval, now.Add(remeasureAfter)
	if interval == 0 {
		m.expires = now.Add(m.retryAfter)
	}
	return interval, nil
}

// last returns what present has last measured.
func (m *intervalMeter) last() scrapeInterval {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.interval
}

// measureCadvisor divides the last increase of each CPU counter by its rate, which leaves the time between two samples. It returns the
// longest result of five or more points in time. In the query, $real leaves out the cgroups and sandboxes of pods.
func (p *Prometheus) measureCadvisor(ctx context.Context, from, to time.Time) (scrapeInterval, error) {
	const name = "the scrape interval of cAdvisor"
	const query = `max(idelta(container_cpu_usage_seconds_total{$real}[$window]) / (irate(container_cpu_usage_seconds_total{$real}[$window]) > 0))`
	span := promapi.Range{Start: from, End: to, Step: max(min(to.Sub(from), historyAtOnce)/4, time.Minute).Truncate(time.Second)}
	answers, err := p.ask(ctx, map[string]string{name: query}, span, 2*maxScrapeInterval)
	if err != nil {
		return 0, err
	}
	var longest time.Duration
	for _, series := range answers[name] {
		for _, point := range series.Values {
			if seconds := float64(point.Value); seconds > 0 {
				longest = max(longest, time.Duration(seconds*float64(time.Second)).Round(time.Second))
			}
		}
	}
	return scrapeInterval(min(longest, maxScrapeInterval)), nil
}

// measureState measures the scrape interval of kube-state-metrics. That has no counter which always rises, so the method of measureCadvisor
// does not work. Instead it reads the raw samples of one pod from each instance, and takes the longest gap between two samples. The two
// longest gaps are ignored, as they may be outages.
func (p *Prometheus) measureState(ctx context.Context, from, to time.Time) (scrapeInterval, error) {
	const name, outages = "the scrape interval of kube-state-metrics", 2
	window := max(to.Sub(from), 2*maxScrapeInterval)
	// Of each instance, find the pod with the most samples.
	oldest, err := p.askOne(ctx, name, `topk by (cluster, job, instance) (1, count_over_time(kube_pod_owner[$window]))`, to, window)
	if err != nil || len(oldest) == 0 {
		return 0, err
	}
	var pods []string
	for _, series := range oldest {
		pods = append(pods, podOf(series.Metric).name)
	}
	raw, err := p.askOne(ctx, name, fmt.Sprintf(`kube_pod_owner{pod=~%q}[$window]`, anyOf(pods)), to, window)
	if err != nil {
		return 0, err
	}
	var longest time.Duration
	for _, series := range raw {
		var gaps []time.Duration
		for i, point := range series.Values[1:] {
			if gap := point.Timestamp.Sub(series.Values[i].Timestamp).Round(time.Second); gap <= maxScrapeInterval {
				gaps = append(gaps, gap)
			}
		}
		if len(gaps) > 0 {
			slices.Sort(gaps)
			longest = max(longest, gaps[max(0, len(gaps)-1-outages)])
		}
	}
	return scrapeInterval(longest), nil
}

// anyOf returns a regular expression for the values of a label.
func anyOf(values []string) string {
	quoted := slices.Compact(slices.Sorted(slices.Values(values)))
	for i, value := range quoted {
		quoted[i] = regexp.QuoteMeta(value)
	}
	return strings.Join(quoted, "|")
}
