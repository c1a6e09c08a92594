package worker

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// Metrics counts evaluations, each of which computes the recommended size of one container of a workload.
type Metrics struct {
	evaluations *prometheus.CounterVec
	signals     prometheus.Histogram // how long it takes to answer a signal, such as an OOM kill

	mu      sync.Mutex
	seconds [rateWindow]second // a ring of the last minute, indexed by Unix time modulo its length
}

const rateWindow = 60 // seconds

// second is how many evaluations ended in one second.
type second struct{ unix, evaluations int64 }

// NewMetrics registers the metrics of the workers.
func NewMetrics(registry prometheus.Registerer) *Metrics {
	factory := promauto.With(registry)
	m := &Metrics{
		evaluations: factory.NewCounterVec(prometheus.CounterOpts{
			Name: "tidemark_evaluations_total", Help: "Evaluations by result.",
		}, []string{"result"}),
		signals: factory.NewHistogram(prometheus.HistogramOpts{
			Name: "tidemark_signal_answer_seconds", Help: "Time from the request that a signal caused to the answer.",
			Buckets: []float64{0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60},
		}),
	}
	// Export both series from the start, at 0.
	m.evaluations.WithLabelValues("succeeded")
	m.evaluations.WithLabelValues("failed")
	return m
}

// Rate returns how many evaluations ended per second, over the last minute.
func (m *Metrics) Rate() float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	var sum int64
	for _, second := range m.seconds {
		if time.Now().Unix()-second.unix < rateWindow {
			sum += second.evaluations
		}
	}
	return float64(sum) / rateWindow
}

func (m *Metrics) finished(evaluation *queue.Evaluation, err error) {
	m.mu.Lock()
	now := time.Now().Unix()
	if current := &m.seconds[now%rateWindow]; current.unix == now {
		current.evaluations++
	} else {
		*current = second{now, 1}
	}
	m.mu.Unlock()
	if err != nil {
		m.evaluations.WithLabelValues("failed").Inc()
		return
	}
	m.evaluations.WithLabelValues("succeeded").Inc()
	if !evaluation.Signal.IsZero() { // It is the time at which a signal asked for this evaluation.
		m.signals.Observe(time.Since(evaluation.Signal).Seconds())
	}
}
