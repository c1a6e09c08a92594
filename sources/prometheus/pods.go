package prometheus

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
)

// A range query costs Prometheus a join or an aggregation for each series and step. But only few pods have, for example, crashed or started
// within the span that is being read. So callers first find those pods with a cheap query, and this file narrows the costly query to them,
// by adding pod=~"a|b|..." to each of its selectors.

const (
	// maxMatcherBytes keeps a query below the 16 KiB that VictoriaMetrics accepts by default.
	maxMatcherBytes = 12 << 10
	// maxParts is the most queries into which a list of pods is split. With more, one query about all pods is cheaper.
	maxParts = 8
)

var (
	// podSelector matches the name of a series about pods or containers, and the brace that opens its matchers, if any.
	podSelector = regexp.MustCompile(`\b(?:kube_pod|container)_\w+\{?`)
	// jobPodName matches the end of the name of a CronJob's pod, such as -29123456-x7k2p: the minute of the run, and a random part.
	jobPodName = regexp.MustCompile(`-[0-9]{8,}-\w+$`)
)

// askAboutPods runs queries for the pods with the given names, and returns the answers under the names of the queries. window is how far
// back each value looks. Without pods it asks nothing. The answers may also have other pods, and a series more than once.
func (p *Prometheus) askAboutPods(
	ctx context.Context, pods []string, queries map[string]string, span promapi.Range, window time.Duration,
) (map[string]model.Matrix, error) {
	// The pattern is repeated in each selector of a query, so the query with the most selectors decides how long it may be.
	selectors := 1
	for _, query := range queries {
		selectors = max(selectors, len(podSelector.FindAllString(query, -1)))
	}
	patterns := podPatterns(pods, maxMatcherBytes/selectors)
	if len(patterns) > maxParts {
		return p.ask(ctx, queries, span, window)
	}
	all := map[string]model.Matrix{}
	for _, pattern := range patterns {
		narrowed := map[string]string{}
		for name, query := range queries {
			narrowed[name] = withPodMatcher(query, pattern)
		}
		answers, err := p.ask(ctx, narrowed, span, window)
		if err != nil {
			return nil, err
		}
		for name, answer := range answers {
			all[name] = append(all[name], answer...)
		}
	}
	return all, nil
}

// podPatterns returns regular expressions of about the given length that together match the pods. All pods of a CronJob share one
// alternative, which keeps the expressions short.
func podPatterns(pods []string, length int) (patterns []string) {
	parts := make([]string, len(pods))
	for i, pod := range pods {
		parts[i] = jobPodName.ReplaceAllString(regexp.QuoteMeta(pod), `-[0-9]+-.+`)
	}
	slices.Sort(parts)
	for _, part := range slices.Compact(parts) {
		if last := len(patterns) - 1; last >= 0 && len(patterns[last])+len(part) < length {
			patterns[last] += "|" + part
		} else {
			patterns = append(patterns, part)
		}
	}
	return patterns
}

// withPodMatcher narrows each selector of a series about pods or containers.
func withPodMatcher(query, pattern string) string {
	return podSelector.ReplaceAllStringFunc(query, func(selector string) string {
		if strings.HasSuffix(selector, "{") {
			return fmt.Sprintf("%spod=~%q, ", selector, pattern)
		}
		return fmt.Sprintf("%s{pod=~%q}", selector, pattern)
	})
}

func podNames(matrix model.Matrix) (names []string) {
	for _, series := range matrix {
		names = append(names, podOf(series.Metric).name)
	}
	return names
}
