package ingest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// Some input is accepted although it probably does not do what its writer means, such as a sample of a metric that nothing reads. This file
// warns of such mistakes in the response, in the status and in the log.

const (
	// warningLifetime is how long the status shows a warning that does not recur.
	warningLifetime = time.Hour
	// maxWarned is how many services of a tenant are remembered for each kind of warning.
	maxWarned = 100
	// maxResponseWarnings is how many warnings a response has.
	maxResponseWarnings = 100
	// maxSampleAge is beyond the longest time that any sizing rule looks back.
	maxSampleAge = 90 * 24 * time.Hour
	// kindsInterval is the least time between two reads of the metrics that users have added as signals, which are urgent events.
	kindsInterval = 10 * time.Second
)

var metrics = model.MetricNames()

// mistake is a kind of input that does not fail its call, but probably does not do what its writer means.
type mistake int

const (
	unknownMetric mistake = iota
	oldSample
	slotWithoutReplicas // ten minutes of summarized usage, but of 0 replicas
	sizeWithoutReplicas // a size with CPU or memory but 0 replicas, which deletes its service
	lateSize            // a size that is dated before the stored one
	refusedSize         // an invalid size
	refusedOtherSize    // the same, of a service that is unknown or that the token may not write
	otherCluster        // a workload in a cluster that the token does not name
)

// mistakes remembers recent mistakes for the status. The zero value is ready for concurrent use.
type mistakes struct {
	mu       sync.Mutex
	services map[tenantMistake]map[string]warning // the inner key is the service
}

// tenantMistake is a kind of mistake of one tenant, which is the "shop" of "shop/web". Each has its own maxWarned, so that no tenant crowds
// out the others.
type tenantMistake struct {
	tenant  string
	mistake mistake
}

type warning struct {
	text string
	time time.Time
}

// add remembers a mistake, and reports whether it is the tenant's first of its kind.
func (m *mistakes) add(kind mistake, service, text string) (isFirst bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := tenantMistake{model.Tenant(service), kind}
	if m.services == nil {
		m.services = map[tenantMistake]map[string]warning{}
	}
	isFirst = len(m.services[key]) == 0
	if isFirst {
		m.services[key] = map[string]warning{}
	}
	if _, ok := m.services[key][service]; ok || len(m.services[key]) < maxWarned {
		m.services[key][service] = warning{text, time.Now()}
	}
	return isFirst
}

// clear forgets a mistake that has been corrected.
func (m *mistakes) clear(kind mistake, service string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.services[tenantMistake{model.Tenant(service), kind}], service)
}

func (m *mistakes) expire() {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.services, func(_ tenantMistake, services map[string]warning) bool {
		maps.DeleteFunc(services, func(_ string, w warning) bool { return time.Since(w.time) > warningLifetime })
		return len(services) == 0
	})
}

// Warnings returns one sentence for each kind of mistake in the recent input of some tenants.
func (s *Service) Warnings(tenants *scope.Scope) (sentences []string) {
	s.mistakes.mu.Lock()
	defer s.mistakes.mu.Unlock()
	byKind := map[mistake][]string{}
	for key, services := range s.mistakes.services {
		for service, w := range services {
			if tenants.Contains(service) {
				byKind[key.mistake] = append(byKind[key.mistake], service+": "+w.text)
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		sentence := slices.Min(byKind[kind]) // Any example will do, but it should be the same each time.
		if more := len(byKind[kind]) - 1; more > 0 {
			sentence += fmt.Sprintf(" (and at least %d more services)", more)
		}
		sentences = append(sentences, sentence)
	}
	return sentences
}

// warner collects the warnings of one call.
type warner struct {
	service  *Service
	warnings []*tidemarkv1.Warning
}

// warn shows a mistake in the response, the status and the log.
func (w *warner) warn(kind mistake, service, text string) {
	if w.service.mistakes.add(kind, service, text) {
		w.service.worker.Log.Warn("input is probably wrong", "service", service, "warning", text)
	}
	isRepeat := slices.ContainsFunc(w.warnings, func(other *tidemarkv1.Warning) bool {
		return other.GetService() == service && other.GetMessage() == text
	})
	if !isRepeat && len(w.warnings) < maxResponseWarnings {
		w.warnings = append(w.warnings, &tidemarkv1.Warning{Service: service, Message: phrase.Shorten(text, model.MaxProblemLength)})
	}
}

func (w *warner) checkSamples(ctx context.Context, samples []model.Sample) {
	oldest := time.Now().Add(-maxSampleAge)
	for _, sample := range samples {
		switch {
		case !slices.Contains(metrics, sample.Metric) && !w.service.signalKinds.contain(ctx, w.service.tables, sample.Metric):
			w.warn(unknownMetric, sample.Service, fmt.Sprintf("nothing reads the metric %.80q: write one of %s, or add it with `tidemark schema apply --signal`",
				sample.Metric, strings.Join(metrics, ", ")))
		case sample.Time.Before(oldest):
			w.warn(oldSample, sample.Service, fmt.Sprintf("a sample of %.80q is dated %s, too long ago to count: check the clock of its source",
				sample.Metric, sample.Time.UTC().Format(time.DateOnly)))
		}
	}
}

func (w *warner) checkSlot(slot *tidemarkv1.UsageSlot) {
	if (slot.GetCpuMillis() > 0 && slot.GetCpuReplicas() == 0) || (slot.GetMemoryBytes() > 0 && slot.GetMemoryReplicas() == 0) {
		w.warn(slotWithoutReplicas, slot.GetService(), "a slot has usage of no replicas, which does not count: write cpu_replicas and memory_replicas")
	}
}

func (w *warner) warnOfLateSize(report model.Service, newest time.Time) {
	writer := "its source"
	// The stored name of a source includes its tenants and namespaces, which the reader of the warning may not be allowed to see.
	if name, _ := scope.Split(report.Source); name != "" {
		writer = w.service.components.publicName(report.Source)
	}
	w.warn(lateSize, report.Name, fmt.Sprintf("the newest size from %s has no effect, as its change_time of %s is before that of the stored one, %s: "+
		"check the clock, or leave change_time out", writer, recommender.Date(report.Time), recommender.Date(newest)))
}

// signalKinds remembers the custom kinds of signals. They are read only when a sample has an unknown metric.
type signalKinds struct {
	mu    sync.Mutex
	kinds []string
	read  time.Time
}

func (k *signalKinds) contain(ctx context.Context, tables Tables, metric string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.Contains(k.kinds, metric) && time.Since(k.read) > kindsInterval {
		k.read = time.Now()
		if kinds, err := tables.SignalKinds(ctx); err == nil { // An error costs at most a needless warning.
			k.kinds = kinds
		}
	}
	return slices.Contains(k.kinds, metric)
}
