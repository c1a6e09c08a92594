package scan

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/scan/recording"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file lets a scan read recorded usage from CSV files, in place of a Prometheus. It copies the usage into the scan's temporary tables,
// in slots of ten minutes. A scan computes recommendations once, with a temporary server and database. A service is one container of a
// workload.

// servicesAtOnce is the number of services whose usage a scan holds in memory at one time.
const servicesAtOnce = 100

// FromFiles returns the input for CSV files in the format of the backtest command. usageFiles have the usage, and serviceFiles the requests
// and labels of the services. If namespaces is not empty, only their services are read.
func FromFiles(usageFiles, serviceFiles, namespaces []string, policies *policy.Set) (*Input, error) {
	checks := recording.NewChecks(policies)
	checks.IsScan = true
	services, err := checks.ReadServices(serviceFiles)
	if err != nil {
		return nil, err
	}
	input := &Input{name: filepath.Base(usageFiles[0])}
	input.fill = func(ctx context.Context, db *clickhouse.DB) error {
		fleet := &recordedFleet{checks: checks, namespaces: namespaces, now: time.Now()}
		if err := fleet.save(ctx, db, checks.Inspect(backtest.Files{Usage: usageFiles}.Recording(ctx, services))); err != nil {
			return err
		}
		if fleet.end.IsZero() {
			return fmt.Errorf("%s has no usage of a service with a valid name", strings.Join(usageFiles, ", "))
		}
		input.warnings = fleet.warnings()
		return nil
	}
	return input, nil
}

// recordedFleet copies the last days of a recording into the tables. A server looks only at recent usage, so all times are shifted by the
// same amount, as if the recording had just ended. If it ended on March 1 at 12:00, and it is now 09:07, its last slot ends today at 09:00.
type recordedFleet struct {
	checks     *recording.Checks
	namespaces []string
	now        time.Time
	end        time.Time // of the newest slot; zero before the first service
	ended      []string  // the services that are left out because their usage ends a week or more before end
}

// save writes the usage in batches of servicesAtOnce, and then the sizes of all services.
func (f *recordedFleet) save(ctx context.Context, db *clickhouse.DB, source backtest.Source) error {
	var sizes []model.Service
	usage := map[string][]recommender.Slot{}
	for service, err := range source {
		if err != nil {
			return err
		}
		row, slots := f.convert(service)
		if len(slots) == 0 {
			continue
		}
		if len(usage) == servicesAtOnce {
			if err := db.SaveUsage(ctx, usage); err != nil {
				return err
			}
			clear(usage)
		}
		sizes, usage[row.Name] = append(sizes, row), slots
	}
	if len(sizes) == 0 {
		return nil
	}
	if err := db.SaveUsage(ctx, usage); err != nil {
		return err
	}
	return db.SaveSizes(ctx, sizes)
}

// convert returns the size of a service and its latest usage, or no usage if the service is left out.
func (f *recordedFleet) convert(service *backtest.Service) (row model.Service, usage []recommender.Slot) {
	if !model.ValidName(service.Name) {
		f.checks.Warn(service.Name, fmt.Sprintf("left out, as a name has at most %d characters, and no control characters", model.MaxNameLength))
		return row, nil
	}
	if f.end.IsZero() {
		f.end = lastSlotEnd(service)
	}
	if len(f.namespaces) > 0 && !slices.Contains(f.namespaces, model.Tenant(service.Name)) {
		return row, nil
	}
	usage = service.Usage()
	// A server forgets a service that has had no usage for a week, so it would not report this one.
	if usage[len(usage)-1].Start < f.end.AddDate(0, 0, -7).Add(time.Hour).Unix() {
		f.ended = append(f.ended, service.Name)
		return row, nil
	}
	shift := f.now.Truncate(recommender.SlotLength).Unix() - f.end.Unix()
	for i := range usage {
		usage[i].Start += shift
	}
	row = model.Service{Name: service.Name, Size: service.Provisioned, Limits: service.Limits, Labels: service.Labels}
	// The size counts from the first usage, but not from before the oldest time that a server reads. Without replicas, the service would
	// count as deleted.
	row.Time, row.Size.Replicas = time.Unix(max(usage[0].Start, f.now.Add(-recommender.SignalLifetime).Unix()), 0), max(1, row.Size.Replicas)
	if service.Container != "" {
		row.Workload = &tidemarkv1.Workload{Container: service.Container}
	}
	// Keep only the last 8 days, which recommendations are computed from. The copy lets the older usage be freed.
	first := slices.IndexFunc(usage, func(slot recommender.Slot) bool { return slot.Start >= f.now.Add(-recommender.Window).Unix() })
	return row, slices.Clone(usage[first:])
}

// lastSlotEnd returns the end of the last slot of the whole recording. Any service will do as its argument, because each has the time of
// the recording's newest sample in RecordingEnd. How many seconds that sample covers is unknown, so the service's own last sample stands
// in.
func lastSlotEnd(service *backtest.Service) time.Time {
	newest := backtest.Service{Samples: []backtest.Sample{{Time: service.RecordingEnd, Seconds: service.Samples[len(service.Samples)-1].Seconds}}}
	usage := newest.Usage()
	return time.Unix(usage[len(usage)-1].Start, 0).Add(recommender.SlotLength)
}

func (f *recordedFleet) warnings() []string {
	warnings := f.checks.Warnings()
	if f.now.Sub(f.end).Abs() > time.Hour {
		warnings = append(warnings, "the recording ends on "+f.end.UTC().Format("Jan 2, 2006")+", which the scan takes for today")
	}
	if len(f.ended) > 0 {
		warnings = append(warnings, "left out, as their usage ends a week or more before that of the others: "+phrase.List(slices.Sorted(slices.Values(f.ended)), 3))
	}
	return warnings
}
