package prometheus

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An engine is the program in a container, such as Redis or a JVM. Many engines have metrics that show their setting, which is how much
// memory they are configured to use. Some also count refusals: requests that they reject for lack of memory, without being OOM-killed. The
// description of each engine has the queries for both.
//
// For each engine, readEngine runs those queries and then takes three steps:
//  1. readMemoryOutsideSetting measures the memory that the engine uses in addition to its setting.
//  2. saveSettings stores one setting for each service, together with that amount.
//  3. refusals turns each rise of a counter into a signal, which is a sample that reports the event to Tidemark's server.
//
// A service is one container of a workload. A fleet is a snapshot of all workloads and pods, which maps containers to services. A series
// often comes from an exporter beside the engine, so engineOf finds the container that it is about.

// refusalBackfill is how far back refusals are read at the start, or after an outage.
const refusalBackfill = time.Hour

// engineReader reads the settings and refusals of engines. It does so also for services whose sizes another source reports, such as the one
// that watches the Kubernetes API, because that source cannot see these metrics.
type engineReader struct {
	*Prometheus
	read     map[*engines.Engine]time.Time // up to when each engine has been read
	settings map[string]*runningEngine     // by service
	limits   map[containerID]observedLimit // of the containers that run an engine
	// saveErr is why settings could not be stored in this poll. Each further try would delay the signals by its retries.
	saveErr error
}

type runningEngine struct {
	engine  *engines.Engine
	setting model.Setting // as last written
}

// observedLimit is the memory limit of a container, and the time since which the source has seen it.
type observedLimit struct {
	limit int64
	since time.Time
}

func (p *Prometheus) newEngineReader() *engineReader {
	return &engineReader{Prometheus: p, read: map[*engines.Engine]time.Time{}, settings: map[string]*runningEngine{}}
}

// poll notes the memory limits of the engines' containers, and reads each engine once an interval. Users can describe their own engines,
// and their queries may be wrong. So the failure of one engine does not stop the others.
func (r *engineReader) poll(ctx context.Context) {
	f, now := r.catalog.getPresent(), time.Now().Truncate(r.Interval)
	limits := map[containerID]observedLimit{}
	for id, s := range f.byContainer {
		if r.settings[s.Name] != nil {
			limits[id] = r.limits[id]
			if limit := f.memoryLimit(id); limits[id].limit != limit {
				limits[id] = observedLimit{limit, now}
			}
		}
	}
	r.limits, r.saveErr = limits, nil
	maps.DeleteFunc(r.settings, func(service string, _ *runningEngine) bool { return f.services[service] == nil })
	for _, engine := range r.Engines {
		if !now.After(r.read[engine]) {
			continue
		}
		err := r.readEngine(ctx, f, engine, now)
		if errors.Is(err, errUnreachable) { // the usage reader reports it
			return
		}
		r.Monitor.SetProblem("engine "+engine.Name, err)
	}
}

// readEngine stores the present settings of one kind of engine, and its refusals since the last read.
func (r *engineReader) readEngine(ctx context.Context, f *fleet, engine *engines.Engine, now time.Time) error {
	const mostSteps = 120
	queries, span := map[string]string{}, at(now)
	for i, query := range slices.Concat(engine.SettingQueries, engine.RefusalQueries) {
		queries[queryName(engine, i)] = query
	}
	if len(engine.RefusalQueries) > 0 { // A refusal shows as a rise of a counter, so this takes a range of values.
		length := now.Sub(later(r.read[engine], now.Add(-refusalBackfill)))
		// The range is divided into at most about mostSteps steps. The step is rounded up to whole intervals, and the length to whole
		// steps.
		span.Step = (length/mostSteps + r.Interval - 1).Truncate(r.Interval)
		span.Start = now.Add(-(length + span.Step - 1).Truncate(span.Step))
	}
	answers, err := r.ask(ctx, queries, span, 0)
	if err != nil {
		return err
	}
	var settings, counters prommodel.Matrix
	for i := range len(queries) {
		if i < len(engine.SettingQueries) {
			settings = append(settings, answers[queryName(engine, i)]...)
		} else {
			counters = append(counters, answers[queryName(engine, i)]...)
		}
	}
	// If the settings cannot be read or stored, the refusals are stored nevertheless.
	outside, settingsErr := r.readMemoryOutsideSetting(ctx, f, engine, settings, now)
	if settingsErr == nil {
		settingsErr = r.saveSettings(ctx, f, engine, settings, outside, now)
	}
	if err := r.saveSamples(ctx, r.refusals(f, engine, counters, settings, span)); err != nil {
		return err
	}
	r.read[engine] = now
	return settingsErr
}

func queryName(engine *engines.Engine, i int) string {
	return fmt.Sprintf("the series %d in the description of %s", i+1, engine.Name)
}

// readMemoryOutsideSetting returns, by service, the most memory that a replica has used in addition to its engine's setting. That is the
// replica's private memory (rss), minus the private memory that belongs to the setting (filled). There are two cases:
//   - The setting is for private memory, such as the heap of a JVM. With 3Gi of private memory and 2Gi of filled heap, the result is 1Gi.
//     The two series are scraped at different times, so a heap that has just shrunk would count as memory outside the setting. To avoid
//     that, the result is computed only for the present, and from the lowest private memory of the last five minutes.
//   - The setting is for shared memory (engine.Shared). Nothing is subtracted, and the result is the peak of private memory since the last
//     read.
func (r *engineReader) readMemoryOutsideSetting(ctx context.Context, f *fleet, engine *engines.Engine, settings prommodel.Matrix, now time.Time) (map[string]int64, error) {
	const name, recent = "memory beside settings", 5 * time.Minute
	if len(settings) == 0 {
		return nil, nil
	}
	query, window := "max by ($container) (min_over_time("+rss+"[$window]))", recent
	var filled prommodel.Matrix
	// The setting is for shared memory, such as PostgreSQL's shared buffers.
	if engine.Shared {
		query = fmt.Sprintf("max by ($container) (max_over_time(%s[$window])) > 0 or max by ($container) (max_over_time(%s[$window]))", rss, workingSet)
		window = max(recent, min(now.Sub(r.read[engine]), r.Backfill, recommender.Window))
		for _, series := range settings { // No part of the setting is private.
			filled = append(filled, &prommodel.SampleStream{Metric: series.Metric, Values: []prommodel.SamplePair{{}}})
		}
	}
	for _, filledQuery := range engine.FilledQueries {
		answer, err := r.askOne(ctx, "series.filled in the description of "+engine.Name, filledQuery, now, 0)
		if err != nil {
			return nil, err
		}
		filled = append(filled, answer...)
	}
	inside := map[containerID]int64{} // the private bytes that are part of the setting
	for _, series := range filled {
		if id, s := f.engineOf(engine, series.Metric); s != nil {
			inside[id] = max(inside[id], int64(last(series)))
		}
	}
	answers, err := r.askAboutPods(ctx, podNames(filled), map[string]string{name: query}, at(now), window)
	beside := map[string]int64{}
	for _, series := range answers[name] {
		id := containerOf(series.Metric)
		if bytes, ok := inside[id]; ok && f.byContainer[id] != nil {
			// A DaemonSet may have a service for each node pool and one for all of its pods. withWhole returns both that apply.
			for _, s := range f.byContainer[id].withWhole() {
				beside[s.Name] = max(beside[s.Name], min(int64(last(series))-bytes, size.MaxMemoryBytes))
			}
		}
	}
	return beside, err
}

// saveSettings writes the settings that are new, have changed, or would soon expire on the server. If the replicas of a service differ, the
// highest setting counts, and among equal ones that with the lowest memory limit. beside has the memory that each service uses in addition
// to its setting.
func (r *engineReader) saveSettings(
	ctx context.Context, f *fleet, engine *engines.Engine, answer prommodel.Matrix, beside map[string]int64, now time.Time,
) error {
	highest := map[string]model.Setting{}
	for _, series := range answer {
		id, s := f.engineOf(engine, series.Metric)
		// The answer may cover a range of time. A series that ends before now no longer shows a present setting.
		if s == nil || series.Values[len(series.Values)-1].Timestamp.Time().Before(now) {
			continue
		}
		for _, s := range s.withWhole() {
			setting := model.Setting{Service: s.Name, Setting: engine.Reported(int64(last(series)), f.memoryLimit(id))}
			setting.BesideBytes = beside[s.Name]
			if other, ok := highest[s.Name]; !ok || setting.Bytes > other.Bytes || setting.Bytes == other.Bytes && setting.LimitBytes < other.LimitBytes {
				highest[s.Name] = setting
			}
		}
	}
	var due []model.Setting
	for service, setting := range highest {
		var written model.Setting
		if known := r.settings[service]; known != nil {
			// A container may export the series of two engines. The engine that needs more memory (FloorBytes) counts.
			if known.engine != engine && known.setting.FloorBytes >= setting.FloorBytes {
				continue
			}
			written = known.setting
		}
		if written.Update(setting, now) {
			due = append(due, written)
		}
	}
	if len(due) == 0 {
		return nil
	}
	if r.saveErr == nil {
		r.saveErr = r.store.SaveSettings(ctx, due)
	}
	for _, setting := range due {
		if r.saveErr != nil {
			setting.LastSeen = time.Time{} // so that it is due again
		}
		r.settings[setting.Service] = &runningEngine{engine, setting}
	}
	return r.saveErr
}

// refusals returns a signal for each step in which a counter of refusals has risen. A counter above 0 has risen in two cases:
//   - Its value differs from the one before (hasChanged). A lower value means that it was reset, and has counted again since.
//   - It is new (hasAppeared). Some counters are absent until their first refusal. But a counter is also absent while its exporter is down,
//     so this counts only if the exporter showed the setting in the step before.
func (r *engineReader) refusals(f *fleet, engine *engines.Engine, counters, settings prommodel.Matrix, span promapi.Range) (signals []model.Sample) {
	type count struct {
		moment
		value prommodel.SampleValue
	}
	// answered has the steps in which the exporter showed a container's setting. counted has each value that any counter of a container had
	// in each step.
	answered, counted := valuesOf(settings), map[count]bool{}
	for _, series := range counters {
		for _, point := range series.Values {
			counted[count{moment{containerOf(series.Metric), point.Timestamp}, point.Value}] = true
		}
	}
	for _, series := range counters {
		id, s := f.engineOf(engine, series.Metric)
		if s == nil {
			continue
		}
		for i, point := range series.Values {
			before := moment{containerOf(series.Metric), point.Timestamp.Add(-span.Step)}
			_, hadAnswered := answered[before]
			// If the step before had the same value, this is an old counter whose labels have changed.
			hasAppeared := i == 0 && hadAnswered && !counted[count{before, point.Value}]
			hasChanged := i > 0 && point.Value != series.Values[i-1].Value
			if point.Value > 0 && (hasAppeared || hasChanged) {
				when := point.Timestamp.Time()
				signals = append(signals, model.Sample{Service: s.Name, Replica: id.pod.name, Metric: model.MetricMemoryRefusal, Time: when, Value: r.limitAt(id, when)})
			}
		}
	}
	return signals
}

// limitAt returns the value of the signal for a refusal: the memory limit of the container, or 1 if that is uncertain. The limit is
// uncertain for two polls and one scrape of kube-state-metrics after a resize. The refusal may then have happened under the previous limit,
// or before the engine's setting could follow the new one. Given 1, the server counts the refusal at the lower limit.
func (r *engineReader) limitAt(id containerID, refused time.Time) float64 {
	certainFrom := r.limits[id].since.Add(2*r.Interval + time.Duration(r.kubeState.last()))
	if r.limits[id].limit == 0 || refused.Before(certainFrom) {
		return 1
	}
	return float64(r.limits[id].limit)
}

// ranOutOfMemory reports whether an exit code is the one with which the engine of a service exits when it runs out of memory.
func (r *engineReader) ranOutOfMemory(service string, exitCode int32) bool {
	known := r.settings[service]
	return known != nil && exitCode != 0 && exitCode == known.engine.ExitCode
}

// engineOf returns the container that runs the engine which a series describes, and that container's service, or nil. The series often
// comes from an exporter in another container of the same pod. An exporter that runs in a pod of its own tells nothing about that pod.
func (f *fleet) engineOf(engine *engines.Engine, m prommodel.Metric) (containerID, *service) {
	id := containerOf(m)
	// The series may lack the label cluster, or use it for the name of a database cluster. Then look for the pod in all clusters, and
	// accept only a single match.
	if f.pods[id.pod] == nil {
		var matches []podID
		for cluster := range f.clusters {
			for _, label := range slices.Compact([]string{cluster, strings.TrimPrefix(cluster, f.clusterName)}) {
				if other := (podID{label, id.pod.namespace, id.pod.name}); f.pods[other] != nil {
					matches = append(matches, other)
				}
			}
		}
		if len(matches) != 1 {
			return id, nil
		}
		id.pod = matches[0]
	}
	// Choose among the pod's containers. From the weakest evidence to the strongest: it is the main container, it is named after the
	// engine, or it has exported the series and the engine exports its series itself (InProcess). A container such as redis-exporter is
	// named after the engine but does not run it.
	var chosen *service
	rank := 0
	for _, s := range f.servicesOf(containerID{pod: id.pod}) {
		name := s.Workload.GetContainer()
		_, isSidecar := model.MainService(s.Name, s.Workload)
		for i, matches := range []bool{!isSidecar, engine.IsNamed(name), engine.InProcess && name == id.name} {
			if matches && i+1 > rank && (engine.InProcess || !strings.Contains(name, "exporter")) {
				chosen, rank = s, i+1
			}
		}
	}
	if chosen != nil {
		id.name = chosen.Workload.GetContainer()
	}
	return id, chosen
}
