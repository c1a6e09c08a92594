package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/prometheus/common/model"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// savingsCmd compares what services have with what they use and should have.
type savingsCmd struct {
	filterFlags
	For   model.Duration `placeholder:"DURATION" help:"Look back this far, from 1d to 90d, and show what would have been saved or added by applying every recommendation at once."`
	Limit int32          `short:"n" default:"20" help:"Maximum number of services to show."`
	outputFlags
	clientFlags
}

// Run prints a row for each of the services with the largest differences, and then the totals.
func (c *savingsCmd) Run(ctx context.Context, stdout io.Writer) error {
	request := &tidemarkv1.GetSavingsRequest{Filter: c.filter(), PageSize: c.Limit}
	columns := savingsColumns
	if c.For > 0 {
		if days := time.Duration(c.For).Hours() / 24; days < 1 || days > 90 {
			return fmt.Errorf("--for %s is out of range: write a duration from 1d to 90d", c.For)
		}
		request.Period = durationpb.New(time.Duration(c.For))
		columns = pastColumns
	}
	return c.withClient(ctx, func(client *tidemark.Client) error {
		response, err := client.GetSavings(ctx, request)
		if err != nil {
			return err
		}
		rows := newPrinter(stdout, c.outputFlags, columns, nil)
		if rows.isEncoded() {
			return printEncoded(stdout, c.Output, response)
		}
		if response.GetTotal().GetServices() == 0 {
			printLine(stdout, "%s", c.noMatch())
			return nil
		}
		rows.addTitles()
		for _, service := range response.GetServices() {
			if err := rows.print(service); err != nil {
				return err
			}
		}
		if err := rows.flush(); err != nil {
			return err
		}
		if more := int(response.GetTotal().GetServices()) - len(response.GetServices()); more > 0 {
			fmt.Fprintf(stdout, "and %s more\n", grouped(more))
		}
		fmt.Fprintln(stdout)
		if c.For > 0 {
			return printPast(stdout, response)
		}
		return printTotal(stdout, response.GetTotal())
	})
}

var savingsColumns = []column[*tidemarkv1.ServiceSavings]{
	{"SERVICE", (*tidemarkv1.ServiceSavings).GetService},
	{"CPU", savingsChange(size.CPU)},
	{"PEAK", savingsPeak(size.CPU)},
	{"MEMORY", savingsChange(size.Memory)},
	{"PEAK", savingsPeak(size.Memory)},
	{"REPLICAS", savingsChange(size.Replicas)},
	{"ALL REPLICAS", func(s *tidemarkv1.ServiceSavings) string {
		current, recommended := sizeOf(s.GetCurrent()), sizeOf(s.GetRecommended())
		return formatResources("%+.1f cores, %+.1f GiB", &tidemarkv1.Resources{
			CpuCores:  float64(recommended.CPUMillis*recommended.Replicas-current.CPUMillis*current.Replicas) / 1000,
			MemoryGib: float64(recommended.MemoryBytes*recommended.Replicas-current.MemoryBytes*current.Replicas) / (1 << 30),
		})
	}},
}

var pastColumns = []column[*tidemarkv1.ServiceSavings]{
	{"SERVICE", (*tidemarkv1.ServiceSavings).GetService},
	{"SAVED", func(s *tidemarkv1.ServiceSavings) string {
		return formatResources("%.1f cores, %.1f GiB", s.GetPast().GetSaved())
	}},
	{"ADDED", func(s *tidemarkv1.ServiceSavings) string {
		return formatResources("%.1f cores, %.1f GiB", s.GetPast().GetAdded())
	}},
	{"SOONER", func(s *tidemarkv1.ServiceSavings) string { return sooner(s.GetPast()) }},
}

// savingsChange shows what a service has of a resource, and what it should have if that differs: "4→2".
func savingsChange(resource size.Resource) func(*tidemarkv1.ServiceSavings) string {
	return func(s *tidemarkv1.ServiceSavings) string {
		return formatChange(&tidemarkv1.Recommendation{Current: s.GetCurrent(), Target: s.GetRecommended()}, resource)
	}
}

func savingsPeak(resource size.Resource) func(*tidemarkv1.ServiceSavings) string {
	return func(s *tidemarkv1.ServiceSavings) string {
		return formatAmount(resource, sizeOf(s.GetPeak()).Get(resource))
	}
}

func formatResources(format string, r *tidemarkv1.Resources) string {
	if r.GetCpuCores() == 0 && r.GetMemoryGib() == 0 {
		return "-"
	}
	return fmt.Sprintf(format, r.GetCpuCores(), r.GetMemoryGib())
}

// sooner says how long before it was made a change had been recommended, on average.
func sooner(past *tidemarkv1.PastSavings) string {
	if past.GetChanges() == 0 {
		return "-"
	}
	average := time.Duration(past.GetDelay().GetSeconds()/int64(past.GetChanges())) * time.Second // the sum may not fit in a Duration
	return model.Duration(average.Round(time.Minute)).String()
}

func printTotal(stdout io.Writer, total *tidemarkv1.TotalSavings) error {
	var rows table
	rows.add(fmt.Sprintf("ALL %s SERVICES", grouped(int(total.GetServices()))), "CURRENT", "PEAK USAGE", "RECOMMENDED", "CHANGE")
	for _, row := range []struct {
		name                       string
		current, peak, recommended float64
	}{
		{"CPU (cores)", total.GetCurrent().GetCpuCores(), total.GetPeak().GetCpuCores(), total.GetRecommended().GetCpuCores()},
		{"memory (GiB)", total.GetCurrent().GetMemoryGib(), total.GetPeak().GetMemoryGib(), total.GetRecommended().GetMemoryGib()},
	} {
		change := "-"
		if row.current > 0 {
			change = fmt.Sprintf("%+.1f %%", 100*(row.recommended-row.current)/row.current)
		}
		rows.add(row.name, formatTotal(row.current), formatTotal(row.peak), formatTotal(row.recommended), change)
	}
	return rows.flush(stdout)
}

// formatTotal prints cores or GiB, with decimals where they matter.
func formatTotal(amount float64) string {
	if amount < 100 {
		return fmt.Sprintf("%.2f", amount)
	}
	return grouped(int64(amount + 0.5))
}

func printPast(stdout io.Writer, response *tidemarkv1.GetSavingsResponse) error {
	period := "In less than a minute of history"
	if length := response.GetPastPeriod().AsDuration(); length >= time.Minute {
		period = "Over the last " + model.Duration(length.Round(time.Minute)).String()
	}
	past := response.GetTotal().GetPast()
	fmt.Fprintf(stdout, "%s, services had on average %.1f cores and %.1f GiB more than recommended, and lacked %.1f cores and %.1f GiB.\n",
		period, past.GetSaved().GetCpuCores(), past.GetSaved().GetMemoryGib(), past.GetAdded().GetCpuCores(), past.GetAdded().GetMemoryGib())
	if past.GetChanges() > 0 {
		fmt.Fprintf(stdout, "Changes made: %s, on average %s after they had been recommended.\n", grouped(int64(past.GetChanges())), sooner(past))
	}
	return nil
}
