package prometheus

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
)

// A counter can step back a little although its container keeps running, as when Thanos merges the samples of two Prometheus servers.
// PromQL takes each fall for a restart, and counts the whole value after it as new. For a container that has used 0.4 cores for a day and a
// half, the rate of that minute is about 900 cores. This file keeps such rates out of the answers.
//
// The container's limit cannot tell which rates are wrong, because it may be missing, out of date or not enforced. The counter itself can:
// after a restart it begins near 0, and after a step back it keeps most of its value.
//
// In the queries, $pod stands for the labels that identify a pod, and $window is how far back a value looks.

// rateCall matches a call of rate or irate. It captures the counter with its matchers, and the window in its brackets.
var rateCall = regexp.MustCompile(`\bi?rate\((\w+\{[^}]*\})(\[[^\]]+\])\)`)

// askForRates is like ask, for queries about containers of which some have rates of counters. A query that allows for steps back costs
// several times as much as a plain one. So it is asked only for the pods in which a counter has fallen, which are normally none.
func (p *Prometheus) askForRates(ctx context.Context, queries map[string]string, span promapi.Range, window time.Duration) (map[string]model.Matrix, error) {
	answers, err := p.ask(ctx, queries, span, window)
	if err != nil {
		return nil, err
	}
	withRates := maps.Clone(queries)
	maps.DeleteFunc(withRates, func(name, query string) bool { return len(answers[name]) == 0 || !rateCall.MatchString(query) })
	if len(withRates) == 0 {
		return answers, nil
	}
	// The first value of a subquery looks back a second window.
	fallen, err := p.askOne(ctx, "counters that have fallen", fallenCountersQuery(withRates), span.End, span.End.Sub(span.Start)+2*window)
	if err != nil || len(fallen) == 0 {
		return answers, err
	}
	for name, query := range withRates {
		withRates[name] = allowingForStepsBack(query)
	}
	corrected, err := p.askAboutPods(ctx, podNames(fallen), withRates, span, window)
	if err != nil {
		return nil, err
	}
	hasFallen := map[podID]bool{}
	for _, series := range fallen {
		hasFallen[podOf(series.Metric)] = true
	}
	for name := range withRates {
		others := slices.DeleteFunc(answers[name], func(series *model.SampleStream) bool { return hasFallen[podOf(series.Metric)] })
		own := slices.DeleteFunc(corrected[name], func(series *model.SampleStream) bool { return !hasFallen[podOf(series.Metric)] })
		answers[name] = append(others, own...)
	}
	return answers, nil
}

// fallenCountersQuery returns a query for the pods in which any counter has fallen whose rate the queries use.
func fallenCountersQuery(queries map[string]string) string {
	var falls []string
	for _, query := range queries {
		for _, call := range rateCall.FindAllStringSubmatch(query, -1) {
			falls = append(falls, fmt.Sprintf("count by ($pod) (resets(%s[$window]) > 0)", call[1]))
		}
	}
	slices.Sort(falls)
	return strings.Join(slices.Compact(falls), " or ")
}

// allowingForStepsBack rewrites each rate in a query. Where the counter has fallen but kept more than half of its value, the slope of its
// samples takes the place of the rate.
func allowingForStepsBack(query string) string {
	return rateCall.ReplaceAllString(query,
		`((clamp_min(deriv($1$2), 0) and resets($1$2) > 0 and 2 * min_over_time($1$2) > max_over_time($1$2)) or $0)`)
}
