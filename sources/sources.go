// Package sources gathers the sources, which request evaluations from the server or collect data for it. A source may start
// before the server and ClickHouse, and recovers by itself from outages of either.
//
// Each source has a package of its own below this one. Import that package to avoid the dependencies of the others.
package sources

import (
	"context"
	"log/slog"
	"net/url"
	"text/template"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/sources/clickhouse"
	"github.com/tidemark-project/tidemark/sources/cron"
	"github.com/tidemark-project/tidemark/sources/external"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

type (
	// ClickHouse is [clickhouse.ClickHouse].
	ClickHouse = clickhouse.ClickHouse
	// Cron is [cron.Cron].
	Cron = cron.Cron
	// Schedule is [cron.Schedule].
	Schedule = cron.Schedule
	// Schedules is [cron.Schedules].
	Schedules = cron.Schedules
	// Timing is [cron.Timing].
	Timing = cron.Timing
	// External is [external.External].
	External = external.External
	// Prometheus is [prometheus.Prometheus].
	Prometheus = prometheus.Prometheus
	// Workload is [prometheus.Workload].
	Workload = prometheus.Workload
)

// Repeat calls work at every interval until the context ends. Work that fails is tried again after a
// growing pause of up to 5 seconds. Only the first of equal errors is logged.
func Repeat(ctx context.Context, interval time.Duration, logger *slog.Logger, work func(context.Context) error) {
	poll.Repeat(ctx, interval, logger, work)
}

// ReadSchedules calls [cron.ReadSchedules].
func ReadSchedules(file string, data []byte) ([]*Schedule, error) {
	return cron.ReadSchedules(file, data)
}

// NewCalendar calls [cron.NewCalendar].
func NewCalendar(text string, zone *time.Location) (Timing, error) {
	return cron.NewCalendar(text, zone)
}

// AskJSON calls [external.AskJSON].
func AskJSON(address *url.URL) func(context.Context, string) (recommender.Advice, error) {
	return external.AskJSON(address)
}

// AskTiDB calls [external.AskTiDB].
func AskTiDB(address *url.URL) func(context.Context, string) (recommender.Advice, error) {
	return external.AskTiDB(address)
}

// NewPrometheusAPI calls [prometheus.NewAPI].
func NewPrometheusAPI(address *url.URL, configFile string) (promapi.API, error) {
	return prometheus.NewAPI(address, configFile)
}

// ParseServiceName calls [prometheus.ParseServiceName].
func ParseServiceName(text string) (*template.Template, error) {
	return prometheus.ParseServiceName(text)
}
