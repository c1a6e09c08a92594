package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// historyCmd is `tidemark history`. For a pattern such as shop/*, it lists the resizes of all matching services (printResizes). A service
// is one container of a workload. For a single service, it merges four lists from the server into one table by time (printEvents):
//
//   - Overrides, which are people's decisions: a hold stops all changes, and a pin sets a size (overrideEvents).
//   - Signals, which are incidents such as an OOM kill (signalEvents).
//   - Resizes, also those that only the pods of one release have got (resizeEvents).
//   - Reports of the agents, the programs that apply recommendations (reportEvents).
type historyCmd struct {
	Service string        `arg:"" placeholder:"TENANT/NAME" help:"A service, such as prod/orders-db, a pattern such as 'shop/*', or '*' for all."`
	Since   moment        `env:"-" config:"-" placeholder:"TIME" help:"Where to begin, in place of --period: a time, or a duration before now such as 1h."`
	Period  time.Duration `default:"8d" env:"-" config:"-" placeholder:"DURATION" help:"How far to look back: up to 90d, or 8d for a pattern."`
	Output  string        `short:"o" default:"text" enum:"text,json,yaml" help:"Output format: ${enum}."`
	namespaceFlag
	clientFlags
}

// Help says what a pattern lists.
func (*historyCmd) Help() string {
	return `For one service, it lists resizes, signals, refusals, holds and pins, the oldest first. For a pattern, it lists the resizes
of all its services, the newest first.

Examples:

  tidemark history shop/db
  tidemark history 'shop/*' --since 1h`
}

// event is one row of the table. kind is the word in the column EVENT, such as "resize", "signal" or "decision".
type event struct {
	time            time.Time
	kind, who, what string
}

// Run prints the history.
func (c *historyCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	period, err := c.period()
	if err != nil {
		return err
	}
	return c.forEach(ctx, []string{c.Service}, func(client *tidemark.Client, service string) error {
		if isPattern(ctx, client, service) {
			return c.printResizes(ctx, client, period, stdout, notes)
		}
		return c.printEvents(ctx, client, period, stdout, notes)
	})
}

// period returns how far to look back.
func (c *historyCmd) period() (time.Duration, error) {
	if c.Since.time == nil {
		return c.Period, nil
	}
	period := time.Since(c.Since.time.AsTime()).Truncate(time.Second)
	switch {
	case period < 0:
		return 0, errors.New("--since is in the future: write an earlier time, or a duration before now such as 1h")
	case period > recommender.SignalLifetime: // 90 days
		return 0, errors.New("--since is more than 90 days ago, and no history is kept for longer")
	default:
		return max(period, time.Minute), nil
	}
}

// isPattern reports whether a text is a pattern, as opposed to the name of one service. The difficulty is that a name may itself contain
// wildcard characters:
//
//   - "shop/db" has none, so it is a name.
//   - "shop/*" is a pattern. Even a service with exactly that name would be found, because the pattern matches its own text.
//   - "db[0]" as a pattern matches only "db0", and would miss a service named "db[0]". So it is a name if the server has such a service.
func isPattern(ctx context.Context, client *tidemark.Client, text string) bool {
	if !strings.ContainsAny(text, nameglob.Wildcards) {
		return false
	}
	if nameglob.Match(text, text) {
		return true
	}
	_, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: text})
	return err != nil
}

// printEvents prints the changes, signals and people's decisions of one service, oldest first.
func (c *historyCmd) printEvents(ctx context.Context, client *tidemark.Client, period time.Duration, stdout io.Writer, notes notes) error {
	history, err := client.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: c.Service, Period: durationpb.New(period), MaxPoints: 2000})
	if err != nil {
		return err
	}
	if c.Output != "text" {
		history.Usage = nil // This command lists events, and not samples of usage.
		return printEncoded(stdout, c.Output, history)
	}
	events := slices.Concat(overrideEvents(history), signalEvents(history), resizeEvents(history), reportEvents(history))
	// Drop events from before the period, but keep people's decisions: a hold that was made earlier may last into the period.
	events = slices.DeleteFunc(events, func(e event) bool { return e.time.Before(history.GetStartTime().AsTime()) && e.kind != "decision" })
	slices.SortStableFunc(events, func(a, b event) int { return a.time.Compare(b.time) })
	if len(events) == 0 {
		notes.printf("%s has had no change, signal or decision since %s. An earlier --since looks further back.", c.Service, recommender.Date(history.GetStartTime().AsTime()))
		return nil
	}
	if history.GetThinned() {
		notes.printf("Some events are left out. A later --since shows more of them.")
	}
	var rows report.Table
	rows.Add("TIME (UTC)", "EVENT", "WHO", "WHAT")
	for _, e := range foldRoutine(events) {
		rows.Add(e.time.UTC().Format(time.DateTime), e.kind, orDash(e.who), e.what)
	}
	return rows.Flush(stdout)
}

// routineKind is the kind of a resize that only follows the load or the usage.
const routineKind = "routine"

// foldRoutine replaces each run of consecutive routine resizes by the last of them, whose text then says how many there were.
func foldRoutine(events []event) (folded []event) {
	first := 0 // the index at which the present run began
	for i, e := range events {
		if e.kind == routineKind && i+1 < len(events) && events[i+1].kind == routineKind {
			continue
		}
		if count := i + 1 - first; count > 1 {
			e.what = fmt.Sprintf("%d small changes since %s, which -o yaml lists. The last: %s", count, recommender.Date(events[first].time), e.what)
		}
		folded, first = append(folded, e), i+1
	}
	return folded
}

// printResizes prints the changes of all services of the pattern, newest first.
func (c *historyCmd) printResizes(ctx context.Context, client *tidemark.Client, period time.Duration, stdout io.Writer, notes notes) error {
	if period > recommender.Window { // 8 days
		return errors.New("the history of a pattern reaches back 8 days at most: ask for less, or name one service")
	}
	listed, err := client.ListResizes(ctx, &tidemarkv1.ListResizesRequest{Services: c.Service, Period: durationpb.New(period), MaxResizes: 1000})
	if err != nil {
		return err
	}
	if c.Output != "text" {
		return printEncoded(stdout, c.Output, listed)
	}
	since := recommender.Date(listed.GetStartTime().AsTime())
	if routine := listed.GetRoutineResizes(); routine > 0 {
		notes.printf("The list leaves out %s by which requests follow the usage.", phrase.Count(routine, "routine change"))
	}
	if listed.GetTotalResizes() == 0 && len(listed.GetReleaseRaises()) == 0 {
		notes.printf("No service of %s has changed since %s.", c.Service, since)
		return nil
	}
	type serviceEvent struct {
		service string
		event
	}
	var events []serviceEvent
	for _, resize := range listed.GetResizes() {
		events = append(events, serviceEvent{resize.GetService(), describeResize(resize)})
	}
	for _, raise := range listed.GetReleaseRaises() {
		events = append(events, serviceEvent{raise.GetService(), describeReleaseRaise(raise)})
	}
	slices.SortStableFunc(events, func(a, b serviceEvent) int { return b.time.Compare(a.time) })
	var rows report.Table
	rows.Add("TIME (UTC)", "SERVICE", "WHO", "WHAT")
	for _, e := range events {
		rows.Add(e.time.UTC().Format(time.DateTime), e.service, orDash(e.who), e.what)
	}
	if err := rows.Flush(stdout); err != nil {
		return err
	}
	var counts []string
	if total := listed.GetTotalResizes(); total > 0 {
		counts = append(counts, phrase.Count(total, "change")+" of "+phrase.Count(listed.GetTotalServices(), "service"))
	}
	if raises := len(listed.GetReleaseRaises()); raises > 0 {
		counts = append(counts, phrase.Count(raises, "raise")+" for a single release")
	}
	notes.printf("%s since %s.", strings.Join(counts, " and "), since)
	if int(listed.GetTotalResizes()) > len(listed.GetResizes()) {
		notes.printf("Only the newest %d are listed. A narrower pattern shows the others.", len(listed.GetResizes()))
	}
	return nil
}

// overrideEvents returns up to three events for each hold and pin:
//
//   - Its creation, which is a "decision".
//   - Its release by a person, which is a "decision" too. Without a release, there is an "end" if its end time has passed.
//   - Its "start", if it was made to begin later and has begun.
func overrideEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	for _, o := range history.GetOverrides() {
		created, start, what := o.GetCreated().GetSignTime().AsTime(), o.GetStartTime().AsTime(), describeKind(o)
		// The author has a column of its own, so the text is made from a copy without the author.
		unsigned := &tidemarkv1.Override{
			Kind: o.GetKind(), Size: o.GetSize(), AtLeast: o.GetAtLeast(), StartTime: o.GetStartTime(), EndTime: o.GetEndTime(),
			Created: &tidemarkv1.Signature{Reason: o.GetCreated().GetReason()},
		}
		text := describeOverride(unsigned, created)
		// An override that was made for a pattern names that pattern.
		if o.GetService() == "" {
			text = overrideSubject(o) + " is " + text
		}
		events = append(events, event{created, "decision", signer(o.GetCreated()), text})
		last := history.GetEndTime().AsTime() // the end of the history, or the release if there was one
		if released := o.GetReleased(); released != nil {
			last, text = released.GetSignTime().AsTime(), "released: no longer "+what
			if released.GetReason() != "" {
				text += " (" + released.GetReason() + ")"
			}
			events = append(events, event{last, "decision", signer(released), text})
		} else if end := o.GetEndTime(); end != nil && !end.AsTime().After(last) {
			events = append(events, event{end.AsTime(), "end", "", "no longer " + what})
		}
		if start.After(created) && start.Before(last) {
			events = append(events, event{start, "start", "", "now " + what})
		}
	}
	return events
}

// signalTexts say what a replica did. The signal's amount follows, if it has one.
var signalTexts = map[string]string{
	model.MetricMemoryKill: "was OOM-killed", model.MetricMemoryRefusal: "rejected requests as out of memory",
	model.MetricMemoryNearLimit: "was about to run out of memory", model.MetricMemoryEviction: "was evicted", model.MetricMemoryPressure: "thrashed",
	model.MetricDirectReads: "lost much time to direct reads", model.MetricCrash: "crashed", model.MetricCPUNearLimit: "was near its CPU limit",
	model.MetricCPUThrottled: "was throttled", model.MetricCPUSaturated: "was throttled most of the time", model.MetricCPUStarved: "waited for CPU on a busy node",
}

func signalEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	for _, signal := range history.GetSignals() {
		text := cmp.Or(signalTexts[signal.GetMetric()], "reported "+signal.GetMetric())
		if amounts := model.DescribeAmounts(size.Size{CPUMillis: int64(signal.GetCpuMillis()), MemoryBytes: signal.GetMemoryBytes()}); amounts != "" {
			text += " at " + amounts
		}
		events = append(events, event{signal.GetSignalTime().AsTime(), "signal", signal.GetReplica(), text})
	}
	return events
}

// reportEvents returns events for the replicas that agents have moved, and for the changes that they could not apply. The changes that they
// did apply are left out, because they are listed as resizes.
//
// An agent repeats a refusal for each new version of the recommendation. The same refusal is listed again only if a change was applied, or
// another refusal was listed, in between.
func reportEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	var last string // the refusal that was listed last, unless a change was applied since
	for _, report := range history.GetReports() {
		at := report.GetReportTime().AsTime()
		switch what := fmt.Sprintf("%s: %s", strings.ToLower(enumName(report.GetOutcome(), "SCALING_OUTCOME_")), report.GetMessage()); {
		case report.GetMovedReplica() != "":
			events = append(events, event{at, "move", report.GetAgent(), report.GetMessage()})
		case report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED:
			last = ""
		case report.GetConstraint() == model.EarlierRelease: // The pods that needed the raise have got it, which is listed as a resize.
		case report.GetConstraint() == model.NextRelease && what != last:
			// Only new pods get this scale-down, because the running ones may not be restarted. That counts as a refusal, but nobody has to
			// act on it, so the outcome is left out of the text.
			events, last = append(events, event{at, "agent", report.GetAgent(), report.GetMessage()}), what
		case model.IsRejection(report.GetOutcome()) && what != last:
			events, last = append(events, event{at, "agent", report.GetAgent(), what}), what
		}
	}
	return events
}
