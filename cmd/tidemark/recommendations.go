package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has `tidemark get` and `tidemark watch`, and the flags by which several commands select services. A service is one container of
// a workload. It is named tenant/name, where the tenant is by default its namespace.

// getCmd shows the recommendations of some services.
type getCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	Watch    bool     `short:"w" help:"Keep running and show changes."`
	namespaceFlag
	outputFlags
	clientFlags
}

// Run prints a row for each service.
func (c *getCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger, notes notes) error {
	rows := newPrinter(stdout, c.outputFlags, recommendationColumns, wideRecommendationColumns)
	var legend legend
	err := c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: service})
		// With --watch, this call only checks that the service exists, and follow prints it.
		if err != nil || c.Watch {
			return err
		}
		legend.add(response.GetRecommendation())
		return rows.print(response.GetRecommendation())
	})
	if err == nil && c.Watch {
		return follow(ctx, c.clientFlags, c.outputFlags, filterFlags{Services: c.Services}, stdout, logger, notes)
	}
	err = errors.Join(rows.flush(), err)
	if !rows.isEncoded() {
		legend.print(notes)
	}
	return err
}

// filterFlags select services.
type filterFlags struct {
	Services  []string    `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*'. By default all services."`
	Selector  string      `short:"l" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	State     []stateWord `enum:"${states}" placeholder:"STATE" help:"Only services in these states: ${enum}."`
	MinChange percent     `placeholder:"PERCENT" help:"Only services whose CPU, memory or replicas should change by at least this much, such as 20%. For a watch, the change must not be held back."`

	AllContainers bool `help:"Also the sidecars (SERVICE:CONTAINER) of these services. A watch leaves them out otherwise."`
	namespaceFlag
}

func (f *filterFlags) filter() *tidemarkv1.Filter {
	filter := &tidemarkv1.Filter{Services: f.Services, LabelSelector: f.Selector, MinChangePercent: float64(f.MinChange), AllContainers: f.AllContainers}
	for _, word := range f.State {
		filter.ShownStates = append(filter.ShownStates, string(word))
	}
	return filter
}

// reportFilter is like filter, but --min-change also selects changes that are recommended and not to be applied yet, as during a cool-down.
// That suits a report for people. A watch uses filter, because its output may feed a program that applies the changes.
func (f *filterFlags) reportFilter() *tidemarkv1.Filter {
	filter := f.filter()
	filter.MinChangePercent, filter.MinRecommendedChangePercent = 0, float64(f.MinChange)
	return filter
}

// noMatch says that the filter selects nothing, with a hint if a name looks like a tenant.
func (f *filterFlags) noMatch() string {
	for _, name := range f.Services {
		if tenant := strings.TrimSuffix(name, "/"); !strings.ContainsAny(tenant, "/*?[") {
			return fmt.Sprintf("No services match. For all services of a tenant, write '%s/*'.", tenant)
		}
	}
	if len(f.Services) > 0 || f.Selector != "" || len(f.State) > 0 || f.MinChange > 0 {
		return "No services match."
	}
	return "There are no services yet. They appear when a source has reported them."
}

// stateWord is the value of --state: one of the states that a service is shown with, as in the STATE column.
type stateWord string

// UnmarshalText makes "UPONLY", "UpOnly" and "up-only" the same. It leaves an unknown word to kong, whose error lists the states.
func (w *stateWord) UnmarshalText(typed []byte) error { //nolint:unparam // The interface has the result.
	letters := strings.NewReplacer("-", "", "_", "").Replace
	*w = stateWord(typed)
	for _, word := range sentence.States {
		if strings.EqualFold(letters(word), letters(string(typed))) {
			*w = stateWord(word)
		}
	}
	return nil
}

// percent is a flag such as 20 or 20%.
type percent float64

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *percent) UnmarshalText(text []byte) error {
	value, err := strconv.ParseFloat(strings.TrimSpace(strings.TrimSuffix(string(text), "%")), 64)
	if err != nil || value < 0 || math.IsNaN(value) {
		return fmt.Errorf("%q is not a percentage: write one such as 20 or 20%%", text)
	}
	*p = percent(value)
	return nil
}

// watchCmd follows recommendations.
type watchCmd struct {
	filterFlags
	outputFlags
	clientFlags
}

// Run prints the present recommendations and then every change.
func (c *watchCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger, notes notes) error {
	return follow(ctx, c.clientFlags, c.outputFlags, c.filterFlags, stdout, logger, notes)
}

// follow prints recommendations until the context ends. For a service that is deleted or leaves the filter, it prints only the name.
func follow(
	ctx context.Context, server clientFlags, output outputFlags, filter filterFlags, stdout io.Writer, logger *slog.Logger, notes notes,
) error {
	return server.withClient(ctx, func(client *tidemark.Client) error {
		rows := newPrinter(stdout, output, recommendationColumns, wideRecommendationColumns)
		// Without HeedsNeedsRestart, the server would leave out the scale-downs that need a restart.
		request := &tidemarkv1.WatchRecommendationsRequest{Filter: filter.filter(), HeedsNeedsRestart: true}
		// A service's state also changes when an agent, which applies recommendations, reports its outcome. A watch with --state needs
		// those updates, and the server sends them only with OnlyObserves, by which a client says that it applies nothing. A watch for the
		// state Resizing does not say so, because it may feed a program that applies the changes.
		request.OnlyObserves = len(filter.State) > 0 && !slices.Contains(filter.State, sentence.Resizing)
		synced := false
		for event, err := range client.WatchWith(ctx, request) {
			switch {
			case err != nil:
			case event.Interrupted != nil:
				logger.WarnContext(ctx, "connection to the server lost, reconnecting", "error", server.explain(ctx, event.Interrupted))
			case event.Synced:
				synced = true
				if rows.isEmptyTable() {
					notes.printf("%s", filter.noMatch())
				}
				rows.addTitles()
			case event.Removed != "":
				err = rows.print(&tidemarkv1.Recommendation{Service: event.Removed})
			default:
				err = rows.print(event.Recommendation)
			}
			// The rows of the initial list are collected until it is complete, so that their columns are aligned.
			if err == nil && synced {
				err = rows.flush()
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
