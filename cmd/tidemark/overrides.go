package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// overridesCmd lists holds and pins.
type overridesCmd struct {
	Services string `arg:"" optional:"" name:"service" help:"A service, or a pattern such as 'shop/*'."`
	Ended    bool   `help:"Also list those that have ended within the last 90 days."`
	outputFlags
	clientFlags
}

var overrideColumns = []column[*tidemarkv1.Override]{
	{"ID", (*tidemarkv1.Override).GetId},
	{"SERVICE", overrideSubject},
	{"WHAT", describeKind},
	{"FROM", func(o *tidemarkv1.Override) string { return recommender.Date(o.GetStartTime().AsTime()) }},
	{"UNTIL", func(o *tidemarkv1.Override) string {
		if end := cmp.Or(o.GetReleased().GetSignTime(), o.GetEndTime()); end != nil {
			return recommender.Date(end.AsTime())
		}
		return "it is released"
	}},
	{"BY", func(o *tidemarkv1.Override) string { return orDash(signer(o.GetCreated())) }},
	{"REASON", func(o *tidemarkv1.Override) string { return orDash(o.GetCreated().GetReason()) }},
}

// Run prints the overrides, the newest first.
func (c *overridesCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	out := newPrinter(stdout, c.outputFlags, overrideColumns, []column[*tidemarkv1.Override]{
		{"RELEASED BY", func(o *tidemarkv1.Override) string { return orDash(signer(o.GetReleased())) }},
	})
	return c.withClient(ctx, func(client *tidemark.Client) error {
		request := &tidemarkv1.ListOverridesRequest{Services: c.Services, Ended: c.Ended}
		for {
			page, err := client.ListOverrides(ctx, request)
			if err != nil {
				return err
			}
			for _, o := range page.GetOverrides() {
				if err := out.print(o); err != nil {
					return err
				}
			}
			if request.PageToken = page.GetNextPageToken(); request.PageToken == "" {
				break
			}
		}
		if out.isEmptyTable() {
			notes.printf("There are no holds or pins.")
		}
		return out.flush()
	})
}

func signer(s *tidemarkv1.Signature) string { return model.Signer(s.GetAuthor(), s.GetToken()) }

// overrideSubject names the service or the pattern of an override.
func overrideSubject(o *tidemarkv1.Override) string {
	if len(o.GetTenants()) > 0 {
		return fmt.Sprintf("%s in %s", o.GetPattern(), strings.Join(o.GetTenants(), ", "))
	}
	return cmp.Or(o.GetService(), o.GetPattern())
}

// describeKind says what an override does: "pinned to at least 16 GiB".
func describeKind(o *tidemarkv1.Override) string {
	amounts := model.DescribeAmounts(model.SizeFromAPI(o.GetSize()))
	switch {
	case o.GetKind() == tidemarkv1.OverrideKind_OVERRIDE_KIND_HOLD:
		return "held"
	case o.GetKind() == tidemarkv1.OverrideKind_OVERRIDE_KIND_UNDO:
		return "pinned back to " + amounts
	case o.GetAtLeast():
		return "pinned to at least " + amounts
	default:
		return "pinned to " + amounts
	}
}

// describeOverride says what an override does, from when if that is later than another time, by whom, until when and why.
func describeOverride(o *tidemarkv1.Override, now time.Time) string {
	text := describeKind(o)
	if start := o.GetStartTime().AsTime(); start.After(now) {
		text += " from " + recommender.Date(start)
	}
	var end time.Time
	if o.GetEndTime() != nil {
		end = o.GetEndTime().AsTime()
	}
	return text + recommender.DescribeDecision(signer(o.GetCreated()), o.GetCreated().GetReason(), end)
}

// describeOwn is describeOverride as of the override's creation.
func describeOwn(o *tidemarkv1.Override) string {
	return describeOverride(o, o.GetCreated().GetSignTime().AsTime())
}

// printOverrides prints a line for each override, and one that counts the rest.
func printOverrides(out io.Writer, overrides []*tidemarkv1.Override, total int) {
	for _, o := range overrides {
		printLine(out, "  %s: %s", overrideSubject(o), describeOverride(o, time.Now()))
	}
	if more := total - len(overrides); more > 0 {
		printLine(out, "  and %d more, which tidemark overrides lists", more)
	}
}

// printResult prints each override with its effect, and then the effects of patterns.
func printResult(out io.Writer, result *tidemarkv1.OverrideResult) {
	effects := slices.Clone(result.GetEffects())
	printEffect := func(effect *tidemarkv1.OverrideEffect) {
		printLine(out, "  %s: %s", effect.GetService(), effect.GetSummary())
		for _, obstacle := range effect.GetObstacles() {
			printLine(out, "    note: %s", obstacle)
		}
	}
	for _, o := range result.GetOverrides() {
		if o.GetReleased() != nil {
			printLine(out, "%s is no longer %s.", overrideSubject(o), describeOwn(o))
			continue
		}
		printLine(out, "%s is %s.", overrideSubject(o), describeOwn(o))
		if o.GetStartTime().AsTime().After(o.GetCreated().GetSignTime().AsTime()) && len(result.GetOverrides()) == 1 {
			printLine(out, "If it began now:")
		}
		if i := slices.IndexFunc(effects, func(e *tidemarkv1.OverrideEffect) bool { return e.GetService() == o.GetService() }); i >= 0 {
			printEffect(effects[i])
			effects = slices.Delete(effects, i, i+1)
		}
	}
	for _, effect := range effects {
		printEffect(effect)
	}
	if more := int(result.GetTotalServices()) - len(result.GetEffects()); more > 0 {
		printLine(out, "  and %d more services", more)
	}
	for _, warning := range result.GetWarnings() {
		printLine(out, "%s", warning)
	}
}
