package summary

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// This file exports Prometheus metrics about the fleet, which is all services. A service is one container of a workload. It is named
// tenant/name, where the tenant is usually a namespace. A service is held if its recommended change has to wait. It needs attention if a
// person should look at it, as for a crash loop.

var (
	cpuMetric       = fleetMetric("cpu_cores", "amount", "CPU of all replicas: requested, recommended, and used on average in the last 8 days.")
	memoryMetric    = fleetMetric("memory_bytes", "amount", "Memory of all replicas: requested, recommended, and used on average in the last 8 days.")
	stateMetric     = fleetMetric("services", "state", "Services by the state of their recommendation.")
	attentionMetric = fleetMetric("attention_services", "cause", "Services that need attention.")
	heldMetric      = fleetMetric("held_services", "reason", "Held services by the code of their first reason.")
)

func fleetMetric(name, label, help string) *prometheus.Desc {
	return prometheus.NewDesc("tidemark_fleet_"+name, help, []string{label}, nil)
}

// Collector is a function that returns the summaries of all services, and exports sums over them. No label names a service or a tenant,
// because anybody can read /metrics without a token.
type Collector func() []*Summary

// Describe implements prometheus.Collector.
func (Collector) Describe(descriptions chan<- *prometheus.Desc) {
	for _, metric := range []*prometheus.Desc{cpuMetric, memoryMetric, stateMetric, attentionMetric, heldMetric} {
		descriptions <- metric
	}
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(metrics chan<- prometheus.Metric) {
	services, now := c(), time.Now()
	if len(services) == 0 { // This server is not the leader, or is still loading. Zeros would be misleading.
		return
	}
	var requested, recommended, used savings.Amount
	// The series for the brake, the hourly limit on scale-downs, is exported even while it is 0.
	states, causes, held := map[int32]float64{}, map[int32]float64{}, map[string]float64{reason.Brake: 0}
	for _, one := range services {
		requested = requested.Plus(one.Totals().Current)
		recommended = recommended.Plus(one.Totals().Recommended)
		used = used.Plus(one.Mean)
		states[int32(one.State)]++
		causes[int32(one.Attention(now))]++
		if code := one.HeldBy(); code != "" {
			held[code]++
		}
	}

	gauge := func(metric *prometheus.Desc, label string, value float64) {
		metrics <- prometheus.MustNewConstMetric(metric, prometheus.GaugeValue, value, label)
	}
	byEnum := func(metric *prometheus.Desc, names map[int32]string, prefix string, counts map[int32]float64) {
		for number, name := range names {
			if number != 0 { // 0 is UNSPECIFIED.
				gauge(metric, strings.ToLower(strings.TrimPrefix(name, prefix)), counts[number])
			}
		}
	}
	for label, amount := range map[string]savings.Amount{"requested": requested, "recommended": recommended, "used": used} {
		gauge(cpuMetric, label, amount.Cores())
		gauge(memoryMetric, label, amount.MemoryBytes)
	}
	byEnum(stateMetric, tidemarkv1.RecommendationState_name, "RECOMMENDATION_STATE_", states)
	byEnum(attentionMetric, tidemarkv1.Attention_name, "ATTENTION_", causes)
	for code, count := range held {
		gauge(heldMetric, code, count)
	}
}
