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

// overridesCmd is `tidemark overrides`, which lists holds and pins. A hold stops all changes of a service (one container of a workload),
// and a pin gives it a size that a person has chosen. An undo is a pin to the size from before Tidemark's last change. This file also
// formats overrides for the other commands that print them.
type overridesCmd struct {
	Services string `arg:"" optional:"" name:"service" help:"A service, or a pattern such as 'shop/*'."`
	Ended    bool   `help:"Also list those that have ended within the last 90 days."`
	namespaceFlag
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
			notes.printf("There are no holds or pins. A hold in the policy file or by a label shows in tidemark list instead.")
		}
		return out.flush()
	})
}

// signer says who has created or released an override: the person, and the name (not the secret) of the token that they used.
func signer(s *tidemarkv1.Signature) string { return model.Signer(s.GetAuthor(), s.GetToken()) }

// overrideSubject names the service or the pattern of an override. A hold for a pattern may be restricted to some tenants, which by default
// are namespaces.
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

// describeOverride says what an override does, who has made it, until when it lasts and why. It includes the start if that is after now.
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

// describeOwn is like describeOverride, but mentions the start only if that is later than the override's creation.
func describeOwn(o *tidemarkv1.Override) string {
	return describeOverride(o, o.GetCreated().GetSignTime().AsTime())
}

// printOverrides prints a line for each override. total is how many there are, and if the list has fewer, a last line counts the rest.
func printOverrides(out io.Writer, overrides []*tidemarkv1.Override, total int) {
	for _, o := range overrides {
		printLine(out, "  %s: %s", overrideSubject(o), describeOverride(o, time.Now()))
	}
	if more := total - len(overrides); more > 0 {
		printLine(out, "  and %d more, which tidemark overrides lists", more)
	}
}

// printResult prints the server's answer to the commands hold, pin, undo and release. It has three parts:
//
//  1. The overrides that were created or ended, each on a line. More than maxDescribed are summarized in one line (printCounts).
//  2. The effects, which say what now happens to the size of each service (printEffects).
//  3. Warnings that concern all these services.
//
// The answer lists only the first overrides and effects, so its totals may be larger than its lists.
func printResult(out io.Writer, result *tidemarkv1.OverrideResult) {
	overrides := result.GetOverrides()
	if len(overrides) > maxDescribed {
		printCounts(out, result)
		overrides = nil
	}
	for _, o := range overrides {
		if o.GetReleased() != nil {
			printLine(out, "%s is no longer %s.", overrideSubject(o), describeKind(o))
		} else {
			printLine(out, "%s is %s.", overrideSubject(o), describeOwn(o))
		}
	}
	if len(result.GetEffects()) > 0 {
		if slices.ContainsFunc(result.GetOverrides(), beginsLater) {
			printLine(out, "If it began now:")
		}
		printEffects(out, result)
	}
	printOverrideWarnings(out, result)
}

func printOverrideWarnings(out io.Writer, result *tidemarkv1.OverrideResult) {
	for _, warning := range result.GetWarnings() {
		printLine(out, "%s", warning)
	}
	if result.GetNeedsForce() {
		printLine(out, "To also undo what a service needs, add --force.")
	}
}

// maxDescribed is how many overrides of a result get a line of their own. More are counted.
const maxDescribed = 3

func beginsLater(o *tidemarkv1.Override) bool {
	return o.GetReleased() == nil && o.GetStartTime().AsTime().After(o.GetCreated().GetSignTime().AsTime())
}

// printCounts prints one line for many overrides. Those that one call makes differ only in their sizes.
func printCounts(out io.Writer, result *tidemarkv1.OverrideResult) {
	first := result.GetOverrides()[0]
	if first.GetReleased() != nil {
		printLine(out, "%d holds and pins have ended.", result.GetTotalOverrides())
		return
	}
	what := "pinned"
	if first.GetKind() == tidemarkv1.OverrideKind_OVERRIDE_KIND_UNDO {
		what = "pinned back"
	}
	// The line ends with the part of the description that all share: the start, the author, the end and the reason.
	printLine(out, "Each of %d services is %s%s.", result.GetTotalOverrides(), what, strings.TrimPrefix(describeOwn(first), describeKind(first)))
}

// printEffects prints what an override, or its release, does to each service. An effect says whether the service's target changes, which is
// the size to apply now. It also lists obstacles, which keep a change from being applied.
//
// Up to maxDescribed services are all listed. If there are more (isBrief), only those with a new target or with obstacles are, and a last
// line has the counts: "Of 40 services, the target changes for 2 and stays for 38."
func printEffects(out io.Writer, result *tidemarkv1.OverrideResult) {
	isBrief := result.GetTotalServices() > maxDescribed
	// A person who pins a service needs to know the obstacles. After a release, nearly every service has some obstacle to its next change,
	// so that alone is no reason to list it.
	isRelease := slices.ContainsFunc(result.GetOverrides(), func(o *tidemarkv1.Override) bool { return o.GetReleased() != nil })
	printed := 0
	for _, effect := range result.GetEffects() {
		hasObstacles := len(effect.GetObstacles()) > 0 && !isRelease
		isWorthListing := effect.GetChanges() || hasObstacles
		if isBrief && !isWorthListing {
			continue
		}
		printed++
		printLine(out, "  %s: %s", effect.GetService(), effect.GetSummary())
		for _, obstacle := range effect.GetObstacles() {
			printLine(out, "    note: %s", obstacle)
		}
	}
	total := int(result.GetTotalServices())
	if !isBrief {
		if total > printed {
			printLine(out, "  and %d more services", total-printed)
		}
		return
	}
	changed, unchanged := int(result.GetChangedServices()), int(result.GetUnchangedServices())
	counts := fmt.Sprintf("Of %d services, the target changes for %d and stays for %d.", total, changed, unchanged)
	if changed > printed {
		counts += fmt.Sprintf(" The first %d are listed.", printed)
	}
	// For a release, the server examines only a limited number of services.
	if rest := total - changed - unchanged; rest > 0 {
		counts += fmt.Sprintf(" The other %d were not examined.", rest)
	}
	printLine(out, "%s", counts)
}
