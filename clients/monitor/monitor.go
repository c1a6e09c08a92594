// Package monitor makes the state of a component visible: its problems in `tidemark status`, and its metrics and probes over HTTP. A
// component is a source, which sends data to the server, or an agent, which applies the server's recommendations.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	heartbeat     = 30 * time.Second // between two reports while nothing changes
	minPause      = time.Second      // the least time between two reports
	retryPause    = 3 * time.Second  // after a report has failed
	reportTimeout = 10 * time.Second
	stopTimeout   = time.Second // for the last report, which delays the shutdown

	// The server's API limits the number of problems and of warnings in a report, the length of each, and the length of a name.
	maxTexts      = 20
	maxTextLength = 1024
	maxNameLength = 253
)

// Monitor holds the state of one component. It is safe for concurrent use. A nil Monitor discards problems and metrics.
type Monitor struct {
	name, publicName string
	kind             tidemarkv1.ComponentKind
	registry         *prometheus.Registry
	ready            atomic.Bool
	isStandby        atomic.Bool
	changed          chan struct{} // wakes Run when there is something new to report

	mu                 sync.Mutex
	problems, warnings map[string]string // by subject
}

// New returns the monitor of a component. The name should stay the same after a restart, such as "source kubernetes prod". The server
// infers the kind of component from that name. Use For to state the kind instead.
func New(name string) *Monitor { return For(&tidemarkv1.Component{Name: name}) }

// For returns the monitor of a component with the given name, kind and public name. The public name is for texts that other teams may read,
// and so leaves out the namespaces that the component is limited to.
func For(identity *tidemarkv1.Component) *Monitor {
	m := &Monitor{
		name: phrase.Shorten(identity.GetName(), maxNameLength), publicName: phrase.Shorten(identity.GetPublicName(), maxNameLength), kind: identity.GetKind(),
		registry: prometheus.NewRegistry(), changed: make(chan struct{}, 1),
		problems: map[string]string{}, warnings: map[string]string{},
	}
	m.Metrics().NewGaugeFunc(prometheus.GaugeOpts{Name: "tidemark_component_problems", Help: "Problems that this source or agent has."},
		func() float64 { return float64(len(m.State().GetProblems())) })
	return m
}

// Name returns the name under which the component reports.
func (m *Monitor) Name() string {
	if m == nil {
		return ""
	}
	return m.name
}

// Metrics returns a factory of metrics that Handler serves.
func (m *Monitor) Metrics() promauto.Factory {
	if m == nil {
		return promauto.With(nil)
	}
	return promauto.With(m.registry)
}

// RegisterWith adds the component's metrics to the registry of a process that runs several components. The label "component" tells their
// metrics apart.
func (m *Monitor) RegisterWith(shared prometheus.Registerer) error {
	return prometheus.WrapRegistererWith(prometheus.Labels{"component": m.name}, shared).Register(m.registry)
}

// SetReady makes /readyz succeed from now on. Problems do not undo that: a restart would not solve them.
func (m *Monitor) SetReady() {
	if m != nil {
		m.ready.Store(true)
	}
}

// SetStandby says whether this process is a standby, which waits while another replica of the component is the leader. Both have the same
// name, so the standby's reports would replace those of the leader. Run therefore reports nothing for a standby, not even that it has
// stopped.
func (m *Monitor) SetStandby(isStandby bool) {
	if m != nil && m.isStandby.Swap(isStandby) != isStandby {
		m.notify()
	}
}

// SetProblem records what keeps the component from doing its job, which makes `tidemark status` fail. The subject is a key that the caller
// chooses, such as "TLS", and has at most one problem at a time. A nil error clears the subject's problem.
func (m *Monitor) SetProblem(subject string, err error) {
	if m != nil {
		m.set(m.problems, subject, err)
	}
}

// SetWarning is like SetProblem, for what does not make `tidemark status` fail.
func (m *Monitor) SetWarning(subject string, err error) {
	if m != nil {
		m.set(m.warnings, subject, err)
	}
}

func (m *Monitor) set(texts map[string]string, subject string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := texts[subject]
	if err == nil {
		delete(texts, subject)
	} else {
		texts[subject] = phrase.Shorten(err.Error(), maxTextLength)
	}
	if texts[subject] != before {
		m.notify()
	}
}

func (m *Monitor) notify() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// State returns what the monitor would report now.
func (m *Monitor) State() *tidemarkv1.Component {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &tidemarkv1.Component{Name: m.name, PublicName: m.publicName, Kind: m.kind, Problems: list(m.problems), Warnings: list(m.warnings)}
}

// list returns the distinct texts in sorted order. If there are more than maxTexts, the last entry counts those that are left out.
func list(bySubject map[string]string) []string {
	texts := slices.Compact(slices.Sorted(maps.Values(bySubject)))
	if len(texts) > maxTexts {
		return append(texts[:maxTexts-1], fmt.Sprintf("and %d more", len(texts)-maxTexts+1))
	}
	return texts
}

// Handler serves /metrics, /healthz and /readyz.
func (m *Monitor) Handler() http.Handler {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(prometheus.Gatherers{m.registry, process}, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if !m.ready.Load() {
			http.Error(w, strings.Join(append([]string{"not ready"}, m.State().GetProblems()...), "\n"), http.StatusServiceUnavailable)
		}
	})
	return mux
}

// Reporter stores the state of a component where `tidemark status` finds it.
type Reporter func(context.Context, *tidemarkv1.Component) error

// ToServer returns a Reporter that calls a server.
func ToServer(server tidemarkv1.IngestServiceClient) Reporter {
	return func(ctx context.Context, component *tidemarkv1.Component) error {
		_, err := server.ReportComponent(ctx, &tidemarkv1.ReportComponentRequest{Component: component})
		return err
	}
}

// Run reports the state whenever it changes, and every 30 seconds. When the context ends, it reports that the component has
// stopped. Failed reports are retried and never stop the component.
func (m *Monitor) Run(ctx context.Context, report Reporter, logger *slog.Logger) {
	for ctx.Err() == nil {
		if m.isStandby.Load() {
			m.wait(ctx, heartbeat)
			continue
		}
		reporting, cancel := context.WithTimeout(ctx, reportTimeout)
		err := report(reporting, m.State())
		cancel()
		pause := heartbeat
		if err != nil {
			logger.DebugContext(ctx, "cannot report to the status", "component", m.name, "error", err)
			pause = retryPause
		}
		m.wait(ctx, pause)
	}
	if m.isStandby.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	_ = report(ctx, &tidemarkv1.Component{Name: m.name, PublicName: m.publicName, Kind: m.kind, Stopped: true}) // the server may be stopping too
}

// wait returns after the pause, or earlier if the state changes. A change ends it no sooner than minPause, so that frequent changes do not
// flood the server.
func (m *Monitor) wait(ctx context.Context, pause time.Duration) {
	ctxtime.Sleep(ctx, minPause)
	select {
	case <-m.changed:
	case <-time.After(pause - minPause):
	case <-ctx.Done():
	}
}
