package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// getCmd shows the recommendations of some services.
type getCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	Watch    bool     `short:"w" help:"Keep running and show changes."`
	outputFlags
	clientFlags
}

// Run prints a row for each service.
func (c *getCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger, notes notes) error {
	rows := newPrinter(stdout, c.outputFlags, recommendationColumns, wideRecommendationColumns)
	err := c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: service})
		if err != nil || c.Watch { // follow prints it
			return err
		}
		return rows.print(response.GetRecommendation())
	})
	if err == nil && c.Watch {
		return follow(ctx, c.clientFlags, c.outputFlags, filterFlags{Services: c.Services}, stdout, logger, notes)
	}
	return errors.Join(rows.flush(), err)
}

// filterFlags select services.
type filterFlags struct {
	Services  []string   `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*'. By default all services."`
	Selector  string     `short:"l" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	State     []enumWord `enum:"PENDING,OK,HELD,NO_DATA,LIMITED,FAILED" placeholder:"STATE" help:"Only services in these states: ${enum}."`
	MinChange percent    `placeholder:"PERCENT" help:"Only services whose CPU, memory or replicas should change by at least this much, such as 20%."`

	AllContainers bool `help:"Also the sidecars (SERVICE:CONTAINER) of these services. A watch leaves them out otherwise."`
}

func (f *filterFlags) filter() *tidemarkv1.Filter {
	filter := &tidemarkv1.Filter{Services: f.Services, LabelSelector: f.Selector, MinChangePercent: float64(f.MinChange), AllContainers: f.AllContainers}
	for _, state := range f.State {
		value := tidemarkv1.RecommendationState_value[statePrefix+string(state)]
		filter.States = append(filter.States, tidemarkv1.RecommendationState(value))
	}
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

// listCmd lists recommendations.
type listCmd struct {
	filterFlags
	Watch bool `short:"w" help:"Keep running and show changes."`
	outputFlags
	clientFlags
}

// Run prints a row for each service.
func (c *listCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger, notes notes) error {
	if c.Watch {
		return follow(ctx, c.clientFlags, c.outputFlags, c.filterFlags, stdout, logger, notes)
	}
	return c.withClient(ctx, func(client *tidemark.Client) error {
		rows := newPrinter(stdout, c.outputFlags, recommendationColumns, wideRecommendationColumns)
		for recommendation, err := range client.Recommendations(ctx, c.filter()) {
			if err != nil {
				return errors.Join(rows.flush(), err)
			}
			if err := rows.print(recommendation); err != nil {
				return err
			}
		}
		if rows.isEmptyTable() {
			notes.printf("%s", c.noMatch())
		}
		rows.addTitles()
		return rows.flush()
	})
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

// follow prints recommendations until the context ends. For a deleted service it prints only the name.
func follow(
	ctx context.Context, server clientFlags, output outputFlags, filter filterFlags, stdout io.Writer, logger *slog.Logger, notes notes,
) error {
	return server.withClient(ctx, func(client *tidemark.Client) error {
		rows := newPrinter(stdout, output, recommendationColumns, wideRecommendationColumns)
		synced := false
		for event, err := range client.WatchWithRestarts(ctx, filter.filter()) {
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
			if err == nil && synced { // the first rows are aligned together
				err = rows.flush()
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

const statePrefix = "RECOMMENDATION_STATE_"

var recommendationColumns = []column[*tidemarkv1.Recommendation]{
	{"SERVICE", (*tidemarkv1.Recommendation).GetService},
	{"CPU", func(r *tidemarkv1.Recommendation) string { return formatChange(r, size.CPU) }},
	{"MEMORY", func(r *tidemarkv1.Recommendation) string { return formatChange(r, size.Memory) }},
	{"REPLICAS", func(r *tidemarkv1.Recommendation) string { return formatChange(r, size.Replicas) + formatGroups(r) }},
	{"STATE", func(r *tidemarkv1.Recommendation) string {
		if r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_UNSPECIFIED {
			return "GONE"
		}
		return enumName(r.GetState(), statePrefix)
	}},
	{"EVALUATED", func(r *tidemarkv1.Recommendation) string { return age(r.GetEvaluateTime()) }},
	{"REASONS", reasonCodes},
}

var wideRecommendationColumns = []column[*tidemarkv1.Recommendation]{
	{"NEED", func(r *tidemarkv1.Recommendation) string { return formatSize(r.GetNeed()) }},
	{"RECOMMENDED", func(r *tidemarkv1.Recommendation) string { return formatSize(r.GetRecommended()) }},
	{"POLICY", func(r *tidemarkv1.Recommendation) string { return orDash(r.GetPolicy()) }},
	{"REVISION", func(r *tidemarkv1.Recommendation) string { return strconv.FormatInt(r.GetRevision(), 10) }},
	{"REPORTED", func(r *tidemarkv1.Recommendation) string {
		return enumName(r.GetScalingReport().GetOutcome(), outcomePrefix)
	}},
	{"LABELS", func(r *tidemarkv1.Recommendation) string {
		labels := make([]string, 0, len(r.GetLabels()))
		for _, name := range slices.Sorted(maps.Keys(r.GetLabels())) {
			labels = append(labels, name+"="+r.GetLabels()[name])
		}
		return orDash(strings.Join(labels, ","))
	}},
	{"LIMITS", func(r *tidemarkv1.Recommendation) string {
		return formatLimitChange(r, size.CPU) + "/" + formatLimitChange(r, size.Memory)
	}},
	{"CONTAINER", func(r *tidemarkv1.Recommendation) string { return orDash(r.GetWorkload().GetContainer()) }},
}

func reasonCodes(r *tidemarkv1.Recommendation) string {
	var codes []string
	for _, why := range model.Reasons(r) {
		code := why.GetCode()
		if code == reason.Constrained {
			code += "(" + model.Constraint(r) + ")"
		}
		if !slices.Contains(codes, code) { // CPU and memory often have the same
			codes = append(codes, code)
		}
	}
	return orDash(strings.Join(codes, ","))
}

// formatChange formats the current amount of a resource, and the target if that differs: "2→4".
func formatChange(r *tidemarkv1.Recommendation, resource size.Resource) string {
	current, target := sizeOf(r.GetCurrent()).Get(resource), sizeOf(r.GetTarget()).Get(resource)
	if resource == size.Replicas && current == 0 && r.GetCurrent() != nil { // it is asleep
		return "0"
	}
	if target == 0 || target == current {
		return formatAmount(resource, current)
	}
	return formatAmount(resource, current) + "→" + formatAmount(resource, target)
}

// formatGroups formats the groups that have or get replicas, to follow those of the base: "+small:3+large:0→1".
func formatGroups(r *tidemarkv1.Recommendation) (text string) {
	for _, g := range r.GetGroups() {
		switch has, gets := g.GetCurrent().GetReplicas(), g.GetTarget().GetReplicas(); {
		case has != gets:
			text += fmt.Sprintf("+%s:%d→%d", g.GetName(), has, gets)
		case has > 0:
			text += fmt.Sprintf("+%s:%d", g.GetName(), has)
		}
	}
	return text
}

// formatLimitChange is like formatChange, for a limit.
func formatLimitChange(r *tidemarkv1.Recommendation, resource size.Resource) string {
	current, target := formatLimit(resource, r.GetCurrentLimits()), formatLimit(resource, r.GetTargetLimits())
	if current == target {
		return current
	}
	return current + "→" + target
}

// formatLimit prints a limit, "none" if there is none, or a dash if that is not known.
func formatLimit(resource size.Resource, limits *tidemarkv1.Limits) string {
	amount := model.LimitsFromAPI(limits).Get(resource)
	if limits != nil && amount == 0 {
		return "none"
	}
	return formatAmount(resource, amount)
}

// formatAmount prints an amount for people: memory has at most two decimals, as in "6.5Gi".
func formatAmount(resource size.Resource, amount int64) string {
	switch {
	case amount == 0: // not known
		return "-"
	case resource == size.Memory && amount >= 1<<30:
		return strconv.FormatFloat(math.Round(100*float64(amount)/(1<<30))/100, 'f', -1, 64) + "Gi"
	case resource == size.Memory && amount >= 1<<20:
		return strconv.FormatFloat(math.Round(float64(amount)/(1<<20)), 'f', -1, 64) + "Mi"
	default:
		return resource.Format(amount)
	}
}

// formatSize prints a size in one word: "1500m/6Gi/3".
func formatSize(s *tidemarkv1.Size) string {
	amounts := make([]string, len(size.Resources))
	for i, resource := range size.Resources {
		amounts[i] = formatAmount(resource, sizeOf(s).Get(resource))
	}
	return strings.Join(amounts, "/")
}

func sizeOf(s *tidemarkv1.Size) size.Size {
	return size.Size{CPUMillis: int64(s.GetCpuMillis()), MemoryBytes: s.GetMemoryBytes(), Replicas: int64(s.GetReplicas())}
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}
