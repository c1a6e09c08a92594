package scan

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/backtest"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/phrase"
	"github.com/tidemark-project/tidemark/internal/policy"
	"github.com/tidemark-project/tidemark/internal/recording"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// recordedFleet is the end of a recording: the sizes of its services, and as much of their usage as a server looks at.
type recordedFleet struct {
	sizes   []model.Service
	usage   map[string][]recommender.Slot
	end     time.Time // of the newest slot
	invalid []string  // names that no service can have
}

// FromFiles returns the input for CSV files with usage and with the requests of the services, as a backtest reads them.
func FromFiles(ctx context.Context, usageFiles, serviceFiles []string, policies *policy.Set) (*Input, error) {
	checks := recording.NewChecks(policies)
	checks.IsScan = true
	services, err := checks.ReadServices(serviceFiles)
	if err != nil {
		return nil, err
	}
	fleet, err := readRecordedFleet(checks.Inspect(backtest.Files{Usage: usageFiles}.Recording(ctx, services)))
	if err != nil {
		return nil, err
	}
	for _, name := range fleet.invalid {
		checks.Warn(name, fmt.Sprintf("left out, as a name has at most %d characters, and no control characters", model.MaxNameLength))
	}
	if len(fleet.sizes) == 0 {
		return nil, fmt.Errorf("%s has no usage of a service with a valid name", strings.Join(usageFiles, ", "))
	}
	input := &Input{name: filepath.Base(usageFiles[0]), warnings: checks.Warnings(), fill: fleet.save}
	if time.Since(fleet.end).Abs() > time.Hour {
		input.warnings = append(input.warnings, "the recording ends on "+fleet.end.UTC().Format("Jan 2, 2006")+", which the scan takes for today")
	}
	if ended := fleet.dropEnded(); len(ended) > 0 {
		input.warnings = append(input.warnings, "left out, as their usage ends a week or more before that of the others: "+phrase.List(slices.Sorted(slices.Values(ended)), 3))
	}
	fleet.moveTo(time.Now())
	return input, nil
}

func readRecordedFleet(source backtest.Source) (*recordedFleet, error) {
	fleet := &recordedFleet{usage: map[string][]recommender.Slot{}}
	for service, err := range source {
		if err != nil {
			return nil, err
		}
		if !model.ValidName(service.Name) {
			fleet.invalid = append(fleet.invalid, service.Name)
			continue
		}
		usage := service.Usage()
		end := time.Unix(usage[len(usage)-1].Start, 0).Add(recommender.SlotLength)
		first := slices.IndexFunc(usage, func(slot recommender.Slot) bool { return slot.Start >= end.Add(-recommender.Window).Unix() })
		row := model.Service{Name: service.Name, Size: service.Provisioned, Limits: service.Limits, Labels: service.Labels, Time: time.Unix(usage[0].Start, 0)}
		row.Size.Replicas = max(1, row.Size.Replicas)
		if service.Container != "" {
			row.Workload = &tidemarkv1.Workload{Container: service.Container}
		}
		fleet.sizes, fleet.usage[row.Name] = append(fleet.sizes, row), slices.Clone(usage[first:])
		fleet.end = slices.MaxFunc([]time.Time{fleet.end, end}, time.Time.Compare)
	}
	return fleet, nil
}

// dropEnded removes the services that a server would have forgotten, and returns their names.
func (f *recordedFleet) dropEnded() (ended []string) {
	for name, usage := range f.usage {
		if usage[len(usage)-1].Start < f.end.AddDate(0, 0, -7).Add(time.Hour).Unix() {
			ended = append(ended, name)
			delete(f.usage, name)
		}
	}
	f.sizes = slices.DeleteFunc(f.sizes, func(row model.Service) bool { return f.usage[row.Name] == nil })
	return ended
}

// moveTo shifts all times, so that the newest slot is the last one that is over at the given time. A server looks only at the last days.
func (f *recordedFleet) moveTo(now time.Time) {
	shift := now.Truncate(recommender.SlotLength).Unix() - f.end.Unix()
	for i, row := range f.sizes {
		f.sizes[i].Time = time.Unix(max(row.Time.Unix()+shift, now.Add(-recommender.SignalLifetime).Unix()), 0)
		for i := range f.usage[row.Name] {
			f.usage[row.Name][i].Start += shift
		}
		f.usage[row.Name] = slices.DeleteFunc(f.usage[row.Name], func(slot recommender.Slot) bool { return slot.Start < now.Add(-recommender.Window).Unix() })
	}
}

func (f *recordedFleet) save(ctx context.Context, db *clickhouse.DB) error {
	const servicesAtOnce = 500
	for names := range slices.Chunk(slices.Sorted(maps.Keys(f.usage)), servicesAtOnce) {
		part := map[string][]recommender.Slot{}
		for _, name := range names {
			part[name] = f.usage[name]
		}
		if err := db.SaveUsage(ctx, part); err != nil {
			return err
		}
	}
	return db.SaveSizes(ctx, f.sizes)
}
