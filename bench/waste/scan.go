package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	client "github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/scan"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// printScan prints the report that `tidemark scan` would give on a fleet before anything is installed, as a table or as html.
func printScan(ctx context.Context, out io.Writer, fleet []*workload, format string) error {
	if format != "table" && format != "html" {
		return fmt.Errorf("--scan %q: write table or html", format)
	}
	input := scan.FromTables("a drawn fleet", func(ctx context.Context, db *clickhouse.DB) error { return saveFleet(ctx, db, fleet) })
	prices := savings.Prices{Core: price(1000, 0), GiB: price(0, gi)}
	config := server.Config{CPUPrice: prices.Core, MemoryPrice: prices.GiB, Currency: "USD"}
	return input.Run(ctx, config, os.Stderr, func(c *client.Client) error {
		result, err := input.Search(ctx, c, scan.Query{Prices: prices, Currency: config.Currency})
		if err != nil {
			return err
		}
		if format == "html" {
			return result.Report(ctx).PrintPage(ctx, out)
		}
		return result.Report(ctx).PrintTable(out, scan.Narrow)
	})
}

// onlooker keeps what the sources would report until the installation, and sizes nothing.
type onlooker struct{ sizer *tidemark }

func (o onlooker) resize(p *play) {
	if p.minute < installed {
		o.sizer.resize(p)
	} else if p.minute == installed {
		o.sizer.describe(p)
	}
}

func (o onlooker) observe(p *play) {
	if p.minute < installed {
		o.sizer.observe(p)
	}
}

// saveFleet writes the time before the installation into the tables, so that it ends now. Each pool of a DaemonSet is a workload.
func saveFleet(ctx context.Context, db *clickhouse.DB, fleet []*workload) error {
	shift := time.Now().Truncate(recommender.SlotLength).Sub(timeOf(installed))
	var sizes []model.Service
	var settings []model.Setting
	usage := map[string][]recommender.Slot{}
	for _, whole := range fleet {
		for _, w := range pools(whole) {
			if w.kind == daemonSet {
				w.name += "-" + w.pods[0].pool
			}
			t, _ := newTidemark(w).(*tidemark)
			w.playWith(onlooker{t}, make([]tally, len(w.containers)))
			for _, s := range t.services {
				h := &s.history
				for _, c := range h.Changes {
					sizes = append(sizes, model.Service{
						Name: s.name, Time: c.Time.Add(shift), Size: c.Size, Limits: c.Limits, Asleep: c.Size.Replicas == 0, Labels: h.Labels, Workload: h.Workload,
					})
				}
				for _, setting := range h.Settings {
					setting.Time, setting.LastSeen = setting.Time.Add(shift), setting.LastSeen.Add(shift)
					settings = append(settings, model.Setting{Service: s.name, Setting: setting})
				}
				usage[s.name] = slices.Clone(h.Usage)
				for i := range usage[s.name] {
					usage[s.name][i].Start += int64(shift.Seconds())
				}
			}
		}
	}
	if err := db.SaveSizes(ctx, sizes); err != nil {
		return err
	}
	if err := db.SaveSettings(ctx, settings); err != nil {
		return err
	}
	return db.SaveUsage(ctx, usage)
}
