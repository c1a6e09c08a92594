package prometheus

import (
	"context"
	"fmt"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file reads crashes, which are runs of a container that have failed for another reason than an OOM kill. The series with the time of
// the last termination may be missing, and a restart of the whole pod hides why a container ended, so there are three queries.
//
// Each crash becomes a signal: a sample that reports an event of a service (one container of a workload) to Tidemark's server. In the
// queries, $container and $pod stand for the labels that identify one, and $window for how far back a value looks.

var crashReasons = fmt.Sprintf("reason=~%q", anyOf(kube.CrashReasons))

// The answers to crashQueries.
const (
	datedCrashes   = "crashes"                // Prometheus has the time of the termination
	undatedCrashes = "crashes without a time" // only the restart counter has risen, so the crash is dated at that minute
	hiddenEnds     = "restarts of whole pods" // all containers were restarted, so the cause may also have been an OOM kill
)

// crashQueries returns queries, for steps of a minute, for the containers that have crashed within the step. The values of times are the
// times of the crashes, and those of exitCodes are their exit codes.
func crashQueries() (times map[string]string, exitCodes string) {
	// at returns a query for the latest value of a series of each container's status. withInit includes the series of init containers.
	at := func(selector, offset string) string {
		return "max by ($container) (" + withInit("last_over_time(kube_pod_container_status_"+selector+"[$window]"+offset+")") + ")"
	}
	const before = " offset 1m"
	terminated := at("last_terminated_timestamp", "")
	// crashed selects the containers whose last termination was a crash. If a crash is followed by an OOM kill, the window still has the
	// series of both reasons. So containers whose present reason is not a crash (otherEnd) are taken out.
	otherEnd := withInit(fmt.Sprintf("kube_pod_container_status_last_terminated_reason{reason!~%q}", anyOf(kube.CrashReasons)))
	crashed := fmt.Sprintf("(%s == 1 unless max by ($container) (%s) == 1)", at("last_terminated_reason{"+crashReasons+"}", ""), otherEnd)
	// dated selects a crash whose time is less than a day ago (maxKillAge), and is new: the step before showed another time, or none.
	dated := fmt.Sprintf("((%[1]s > time() - %[2]g unless %[1]s == %[3]s) and %[4]s)",
		terminated, maxKillAge.Seconds(), at("last_terminated_timestamp", before), crashed)
	// `time() + 0 * (...)` gives the time of the step to each container whose restart counter has risen.
	undated := fmt.Sprintf("(time() + 0 * (%s > %s) and %s unless %s)", at("restarts_total", ""), at("restarts_total", before), crashed, terminated)
	hidden := fmt.Sprintf("(time() + 0 * (%s > %s) and %s == 1)",
		at("restarts_total", ""), at("restarts_total", before), at(fmt.Sprintf("last_terminated_reason{reason=%q}", kube.RestartingAll), ""))
	times = map[string]string{datedCrashes: dated, undatedCrashes: undated, hiddenEnds: hidden}
	return times, fmt.Sprintf("%s and (%s or %s)", at("last_terminated_exitcode", ""), dated, undated)
}

// readCrashes returns the signals for the crashes that Prometheus first showed between two times. It asks at whole minutes, so a crash
// without a time gets the same one whenever it is read. The fleet f has the workloads and pods of that span, and maps their containers to
// services.
func (r *usageReader) readCrashes(ctx context.Context, f *fleet, from, to time.Time) ([]model.Sample, error) {
	span := promapi.Range{Start: from.Truncate(time.Minute).Add(time.Minute), End: to.Truncate(time.Minute), Step: time.Minute}
	if span.Start.After(span.End) {
		return nil, nil
	}
	const name = "exit codes"
	reasons := anyOf(append([]string{kube.RestartingAll}, kube.CrashReasons...))
	anyCrash := withInit(fmt.Sprintf("last_over_time(kube_pod_container_status_last_terminated_reason{reason=~%q}[$window])", reasons))
	pods, err := r.askOne(ctx, "pods with crashes", "count by ($pod) ("+anyCrash+")", span.End, span.End.Sub(span.Start)+f.scrape.lookback())
	if err != nil {
		return nil, err
	}
	times, exitCodes := crashQueries()
	answers, err := r.askAboutPods(ctx, podNames(pods), times, span, f.scrape.lookback())
	if err != nil || len(answers[datedCrashes])+len(answers[undatedCrashes])+len(answers[hiddenEnds]) == 0 {
		return nil, err
	}
	exits, err := r.askAboutPods(ctx, podNames(pods), map[string]string{name: exitCodes}, span, f.scrape.lookback())
	if err != nil {
		return nil, err
	}
	var signals []model.Sample
	codes := valuesOf(exits[name])
	for _, kind := range []string{datedCrashes, undatedCrashes, hiddenEnds} {
		for at, seconds := range valuesOf(answers[kind]) {
			s, crashed := f.byContainer[at.container], time.Unix(int64(seconds), 0)
			// If another source reports this service, it may have reported the crash too. The storage drops such a duplicate only if both
			// have the same time, so a crash without an exact time is left to the other source.
			if s == nil || s.hasOtherSource && kind != datedCrashes {
				continue
			}
			crash := model.Sample{Service: s.Name, Replica: at.container.pod.name, Metric: model.MetricCrash, Time: crashed, Value: 1}
			if kind == hiddenEnds {
				crash.Value = model.UnknownCause
			}
			signals = append(signals, crash)
			// Some programs, such as a JVM, exit with a known code when they run out of memory, before the kernel would kill them. Such a
			// crash is also reported as a lack of memory, with the container's memory limit as its value.
			if !s.hasOtherSource && r.engines.ranOutOfMemory(s.Name, int32(codes[at])) {
				crash.Metric, crash.Value = model.MetricMemoryRefusal, r.engines.limitAt(at.container, crashed)
				signals = append(signals, crash)
			}
		}
	}
	return signals, nil
}
