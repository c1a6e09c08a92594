package prometheus

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file has the queries for CPU usage and throttling. The present is read as samples of about a minute. History is read in slots of ten
// minutes, each with its mean and its peak. Most of the PromQL is for containers that have too few samples for a plain rate, because they
// are new, short-lived or rarely scraped.
//
// Placeholders that cpuValues does not fill in are replaced when the query is sent. $container and $pod are the labels that identify such
// an object, and $real selects real containers, as opposed to a pod's own cgroup. $step is the step of the query, $seconds is the same in
// seconds, and $window is how far back each value looks.

// The names of the queries that are asked only about history.
const (
	cpuPeak          = "peaks of CPU usage"
	cpuOfShort       = "CPU usage of short-lived containers"
	cpuOfFirstSample = "CPU usage of new containers"
	cpuOfAllRuns     = "CPU usage of restarted containers"
)

// cpuLoad names a value that completeCPU computes: a replica's CPU seconds in a slot, divided by the length of the slot.
const cpuLoad = "CPU load"

// cpuValues fills in the placeholders that depend on the scrape interval, and $cpu, which is the counter of CPU usage:
//   - $minute is a window whose samples span about a minute.
//   - $recent is a window with at least one sample of each running container.
//   - $lookback is a window with a few samples.
//   - $slot is ten minutes, or $recent if that is longer.
//   - $whole is ten minutes plus $lookback.
//   - $shortest is the least age in seconds by which a first sample is divided, so that a very young container does not get an absurd rate.
func cpuValues(scrape scrapeInterval) *strings.Replacer {
	return strings.NewReplacer(
		"$cpu", "container_cpu_usage_seconds_total{$real}", "$minute", promDuration(time.Minute+min(time.Duration(scrape), 30*time.Second)),
		"$recent", promDuration(scrape.lastScrape()), "$lookback", promDuration(scrape.lookback()),
		"$slot", promDuration(max(recommender.SlotLength, scrape.lastScrape())), "$whole", promDuration(recommender.SlotLength+scrape.lookback()),
		"$shortest", fmt.Sprint(max(time.Duration(scrape), time.Minute).Seconds()),
	)
}

// cpuQuery returns a query for the present CPU usage. Each container gets the first of these four values that exists for it:
//  1. The rate of the last minute.
//  2. The rate between its last two samples, if the minute has fewer than two.
//  3. Its only sample, divided by the time since its last termination, which is when it started again.
//  4. Its only sample, divided by the age of its pod.
func cpuQuery(scrape scrapeInterval) string {
	// first selects the containers with only one sample. They have no rate, but that sample is all that they have used since they started.
	// For example, 45 seconds of CPU at an age of 90 seconds are 0.5 cores.
	const first = `max by ($container) (last_over_time($cpu[$recent]) and count_over_time($cpu[$lookback]) == 1)`
	return cpuValues(scrape).Replace(`max by ($container) (rate($cpu[$minute]))
		or max by ($container) (irate($cpu[$lookback]) and last_over_time($cpu[$recent]))
		or ` + first + ` / clamp_min(time() - ` + lastTermination("$lookback") + `, $shortest)
		or ` + first + ` / on ($pod) group_left clamp_min(time() - max by ($pod) (last_over_time(kube_pod_created[$lookback])), $shortest)`)
}

// throttledShare returns a query for the share of wall time in which containers were throttled, from a rate of $throttled periods.
// The share of all periods would not do, as the kernel counts those only while a container is active.
func throttledShare(rate string) string {
	return fmt.Sprintf(`clamp_max(max by ($container) (%[1]s) * max by ($container) (last_over_time(container_spec_cpu_period{$real}[$window]) > 0) / 1e6
		or max by ($container) (%[1]s) * %[2]g, 1)`,
		strings.ReplaceAll(rate, "$throttled", "container_cpu_cfs_throttled_periods_total{$real}"), kube.DefaultCPUPeriod.Seconds())
}

// throttledQuery returns a query for the throttled seconds of each step. A sample covers no more time than in cpuQuery, or else
// throttling would seem to go on for minutes after a raise.
func throttledQuery(scrape scrapeInterval) string {
	rate := "rate($throttled[$minute]) or (irate($throttled[$lookback]) and last_over_time($throttled[$recent]))"
	return "$seconds * " + throttledShare(cpuValues(scrape).Replace(rate))
}

// lastTermination returns a query for the Unix time at which each container last ended, which is about when it started again.
func lastTermination(window string) string {
	return "max by ($container) (" + withInit("last_over_time(kube_pod_container_status_last_terminated_timestamp["+window+"])") + " > 0)"
}

// cpuHistoryQueries returns the queries for the CPU usage of whole slots, which completeCPU combines. queries are for all pods, and yield
// the mean and the peak of each slot. ofStarts are only for the pods in which a container has started. They yield the usage while a new
// container ran (cpuOfShort), the mean of all its runs together (cpuOfAllRuns) and, if scrapes are rare, the usage up to its first sample
// (cpuOfFirstSample).
//
// The subqueries read each series by itself, because an aggregation or a join at each step of a subquery would cost Prometheus ten times as
// much.
func cpuHistoryQueries(scrape scrapeInterval) (queries, ofStarts map[string]string) {
	queries = map[string]string{
		model.MetricCPU: `max by ($container) (rate($cpu[$step]))`,
		cpuPeak:         `max by ($container) (max_over_time(rate($cpu[$minute])[$step:30s]))`,
	}
	// rate averages over the whole slot, even if a container ran for only a part of it. deriv gives the usage while it ran. The query
	// leaves out the containers that existed two slots ago, because they have run for a whole slot, which shows their usage.
	ofStarts = map[string]string{
		cpuOfShort: `max by ($container) (deriv($cpu[$step]) and resets($cpu[$step]) == 0 unless last_over_time($cpu[$lookback] offset ` +
			promDuration(2*recommender.SlotLength) + `))`,
		// After a restart, cAdvisor begins a new series with another label name. Series with the same name are copies, such as those of
		// two Prometheus servers. One without a name may be a copy of any run, so it is left out.
		cpuOfAllRuns: `sum by ($container) (max by ($container, name) (rate(container_cpu_usage_seconds_total{$real, name!=""}[$step])))`,
	}
	if scrape.lookback() > recommender.SlotLength { // A slot may have fewer than two samples.
		queries[model.MetricCPU] += ` or max by ($container) (irate($cpu[$lookback]) and last_over_time($cpu[$slot]))`
	}
	if scrape.isSlow() {
		queries[cpuPeak] = `max by ($container) (max_over_time(irate($cpu[$lookback])[$step:1m]))`
		// As in cpuQuery, a first sample is divided by the age that the container had then. scraped is the time of that sample. The age is
		// counted from the container's last termination, or else from the creation of its pod.
		const scraped = `min by ($container) (min_over_time((time() * (count_over_time($cpu[$lookback]) == 1))[$step:1m]))`
		ofStarts[cpuOfFirstSample] = `max by ($container) (min_over_time($cpu[$step]) unless last_over_time($cpu[$lookback] offset $step))
			/ clamp_min(` + scraped + ` - ` + lastTermination("$whole") + `
				or ` + scraped + ` - on ($pod) group_left max by ($pod) (last_over_time(kube_pod_created[$whole])), $shortest)`
	}
	for _, group := range []map[string]string{queries, ofStarts} {
		for name, query := range group {
			group[name] = cpuValues(scrape).Replace(query)
		}
	}
	return queries, ofStarts
}

// completeCPU corrects the CPU usage of a replica that ran for only a part of a slot, adds its load, and reports whether it ran at all.
// used has the replica's values by query. If a replica used 1 core for two of the ten minutes, its mean is 0.2 and its cpuOfShort is 1. The
// mean is then corrected to 1, which is what a replica needs. Its load stays 0.2, because other replicas did the work of the other minutes.
//
// older is the number of the service's replicas that have not just started. If there are any, a replica that ran for less than half of the
// slot, like that one, keeps its low mean, because it shows only its start. The view in ClickHouse that makes slots from samples leaves
// such a replica out too.
func completeCPU(used map[string]float64, older int, scrape scrapeInterval) bool {
	mean, hasMean := used[model.MetricCPU]
	peak, hasPeak := used[cpuPeak]
	if first, isNew := used[cpuOfFirstSample]; isNew {
		peak, hasPeak = max(peak, first), true
	}
	mean = max(mean, used[cpuOfAllRuns])
	// A counter that has stepped back is hard to tell from a restart over a whole slot, if its container is not much older than that. The
	// mean is then too high, which the peak shows, as it comes from shorter windows.
	if hasPeak {
		mean = min(mean, peak)
	}
	load := mean
	_, hasMemory := used[model.MetricMemory]
	switch {
	// mean divided by the usage while it ran (cpuOfShort) is the share of the slot in which the replica ran.
	case hasMean && (older == 0 || 2*mean >= used[cpuOfShort]):
		mean = max(mean, used[cpuOfShort])
	case !hasMean && hasPeak && hasMemory: // It has one sample, which stands for the time between two scrapes.
		mean, load = peak, peak*min(1, time.Duration(scrape).Seconds()/recommender.SlotLength.Seconds())
	case !hasMean:
		return hasMemory
	}
	used[model.MetricCPU], used[cpuPeak], used[cpuLoad] = mean, max(peak, mean), load
	return true
}
