package agent

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func (a *Agent) registerMetrics() {
	metrics := a.Monitor.Metrics()
	a.attempts = metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "tidemark_agent_attempts_total",
		Help: "Attempts to apply a recommendation: applied, deferred (also each step of a longer change), refused or failed.",
	}, []string{"outcome"})
	// Export the counter of each outcome from the start, with the value 0. Outcome 0 is "unspecified".
	for outcome := range tidemarkv1.ScalingOutcome_name {
		if outcome != 0 {
			a.attempts.WithLabelValues(outcomeLabel(tidemarkv1.ScalingOutcome(outcome)))
		}
	}
	metrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidemark_agent_pending_services", Help: "Services that have yet to get their target."},
		func() float64 {
			if !a.isActing() {
				return 0 // This process only stands by. The agent that acts counts the services.
			}
			a.mu.Lock()
			defer a.mu.Unlock()
			return float64(len(a.services))
		})
	metrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidemark_agent_paused", Help: "1 while the agent is paused or the server has been unreachable for a minute."},
		func() float64 {
			// The first minute without the server does not count as a pause, because urgent raises ("rescues") continue in it.
			if !a.pauseReason().stopsRescues() {
				return 0
			}
			return 1
		})
}

func outcomeLabel(outcome tidemarkv1.ScalingOutcome) string {
	return strings.ToLower(strings.TrimPrefix(outcome.String(), "SCALING_OUTCOME_"))
}
