package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// listCmd is `tidemark list`, which prints the recommendations of all services (containers of workloads) that match its flags.
type listCmd struct {
	filterFlags
	Reason    string   `env:"-" placeholder:"CODE" help:"Only services that have this reason, such as COOL_DOWN."`
	Attention bool     `env:"-" help:"Only services that need attention."`
	Sort      enumWord `env:"-" default:"NAME" enum:"NAME,PRIORITY,SAVINGS,CPU,MEMORY,REPLICAS,CHANGED" placeholder:"ORDER" help:"Sort by: ${enum}."`
	Watch     bool     `short:"w" help:"Keep running and show changes."`
	outputFlags
	clientFlags
}

// Run prints a row for each service.
func (c *listCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger, notes notes) error {
	if c.Watch && c.isSearch() {
		return errors.New("--watch cannot be combined with --reason, --attention or --sort")
	}
	if c.Watch {
		return follow(ctx, c.clientFlags, c.outputFlags, c.filterFlags, stdout, logger, notes)
	}
	// The column PEAK shows the highest usage. A column is given only the recommendation, which lacks that, so it looks into this map of
	// the present page.
	peaks := map[*tidemarkv1.Recommendation]*tidemarkv1.Size{}
	rows := newPrinter(stdout, c.outputFlags, recommendationColumns, append(slices.Clone(wideRecommendationColumns),
		column[*tidemarkv1.Recommendation]{"PEAK", func(r *tidemarkv1.Recommendation) string {
			return report.FormatAmount(size.CPU, model.SizeFromAPI(peaks[r]).CPUMillis) + "/" + report.FormatAmount(size.Memory, model.SizeFromAPI(peaks[r]).MemoryBytes)
		}}))
	var legend legend // explains the marks that the table turns out to have
	err := c.withClient(ctx, func(client *tidemark.Client) error {
		for page, err := range fleetcsv.Pages(ctx, client, c.request()) {
			if err != nil {
				return err
			}
			clear(peaks)
			for _, service := range page.GetServices() {
				r := service.GetRecommendation()
				peaks[r] = service.GetPeak()
				legend.add(r)
				if err := rows.print(r); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return errors.Join(rows.flush(), err)
	}
	if rows.isEmptyTable() && c.isSearch() {
		notes.printf("No services match.")
	} else if rows.isEmptyTable() {
		notes.printf("%s", c.noMatch())
	}
	rows.addTitles()
	err = rows.flush()
	if !rows.isEncoded() {
		legend.print(notes)
	}
	return err
}

// isSearch reports whether a flag is set that the API's Filter cannot express. SearchServices supports those flags, but a watch does not.
func (c *listCmd) isSearch() bool {
	return c.Reason != "" || c.Attention || c.Sort != "NAME"
}

// request returns the search for the flags. With DiscountRescued, a service that has already been given more memory after an OOM kill does
// not need attention for that kill.
func (c *listCmd) request() *tidemarkv1.SearchServicesRequest {
	request := &tidemarkv1.SearchServicesRequest{
		Filter: c.reportFilter(), Reason: strings.ToUpper(c.Reason), DiscountRescued: true,
		Order: tidemarkv1.ServiceOrder(tidemarkv1.ServiceOrder_value["SERVICE_ORDER_"+string(c.Sort)]),
	}
	// --attention selects every cause for attention that the enum has. The value 0 is UNSPECIFIED.
	for value := range tidemarkv1.Attention_name {
		if c.Attention && value > 0 {
			request.Attention = append(request.Attention, tidemarkv1.Attention(value))
		}
	}
	return request
}
