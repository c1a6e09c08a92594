package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// historyCmd lists what has happened to a service.
type historyCmd struct {
	Service string        `arg:"" placeholder:"TENANT/NAME" help:"A service, such as prod/orders-db."`
	Period  time.Duration `default:"8d" env:"-" config:"-" placeholder:"DURATION" help:"How far to look back, up to 90d."`
	Output  string        `short:"o" default:"text" enum:"text,json,yaml" help:"Output format: ${enum}."`
	clientFlags
}

// event is one line of a history.
type event struct {
	time            time.Time
	kind, who, what string
}

// Run prints changes, signals and people's decisions, oldest first.
func (c *historyCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	return c.forEach(ctx, []string{c.Service}, func(client *tidemark.Client, service string) error {
		history, err := client.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: service, Period: durationpb.New(c.Period), MaxPoints: 2000})
		if err != nil {
			return err
		}
		if c.Output != "text" {
			history.Usage = nil
			return printEncoded(stdout, c.Output, history)
		}
		events := slices.Concat(overrideEvents(history), signalEvents(history), resizeEvents(history), reportEvents(history))
		events = slices.DeleteFunc(events, func(e event) bool { return e.time.Before(history.GetStartTime().AsTime()) && e.kind != "decision" })
		slices.SortStableFunc(events, func(a, b event) int { return a.time.Compare(b.time) })
		if len(events) == 0 {
			notes.printf("%s has had no change, signal or decision since %s. --period looks further back.", service, recommender.Date(history.GetStartTime().AsTime()))
			return nil
		}
		if history.GetThinned() {
			notes.printf("Some events are left out. A shorter --period shows more of them.")
		}
		var rows table
		rows.add("TIME (UTC)", "EVENT", "WHO", "WHAT")
		for _, e := range events {
			rows.add(e.time.UTC().Format(time.DateTime), e.kind, orDash(e.who), e.what)
		}
		return rows.flush(stdout)
	})
}

func overrideEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	for _, o := range history.GetOverrides() {
		created, start, what := o.GetCreated().GetSignTime().AsTime(), o.GetStartTime().AsTime(), describeKind(o)
		unsigned := &tidemarkv1.Override{
			Kind: o.GetKind(), Size: o.GetSize(), AtLeast: o.GetAtLeast(), StartTime: o.GetStartTime(), EndTime: o.GetEndTime(),
			Created: &tidemarkv1.Signature{Reason: o.GetCreated().GetReason()},
		}
		text := describeOverride(unsigned, created)
		if o.GetService() == "" {
			text = overrideSubject(o) + " is " + text
		}
		events = append(events, event{created, "decision", signer(o.GetCreated()), text})
		last := history.GetEndTime().AsTime()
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

func resizeEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	for i, after := range history.GetSizes() {
		if i == 0 {
			continue
		}
		before := history.GetSizes()[i-1]
		text := model.DescribeChange(model.SizeFromAPI(before.GetSize()), model.SizeFromAPI(after.GetSize()),
			model.LimitsFromAPI(before.GetLimits()), model.LimitsFromAPI(after.GetLimits()))
		if after.GetSize().GetReplicas() == 0 {
			text = "it lost all its replicas"
		}
		if text == "" {
			continue
		}
		if after.GetLastingCpu() != nil {
			text += " (a part of the CPU is temporary)"
		}
		e := event{time: after.GetChangeTime().AsTime(), kind: "resize", who: "somebody else", what: text}
		asked := findAsker(history.GetRecommendations(), before, after)
		switch {
		case after.GetOrigin() == tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER:
			e.who = "its owner"
		case after.GetOrigin() == tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE:
			e.who = "its template"
		case asked != nil:
			e.who = "Tidemark"
		case before.GetLastingCpu() != nil && givesWay(before, after):
			e.who, e.what = "Tidemark", e.what+": it gave back temporary CPU that other pods needed"
		}
		var messages []string
		for _, why := range asked.GetReasons() {
			isCause := !reason.IsWait(why.GetCode()) && why.GetCode() != reason.NoData
			if isCause && mayExplain(why, before, after) {
				messages = append(messages, cmp.Or(why.GetMessage(), why.GetCode()))
			}
		}
		if len(messages) > 0 {
			e.what += ": " + strings.Join(messages, "; ")
		}
		events = append(events, e)
	}
	return events
}

// givesWay reports whether a resize has taken nothing but temporary CPU.
func givesWay(before, after *tidemarkv1.SizePoint) bool {
	from, to := model.SizeFromAPI(before.GetSize()), model.SizeFromAPI(after.GetSize())
	from.CPUMillis = max(min(from.CPUMillis, to.CPUMillis), int64(before.GetLastingCpu().GetRequestMillis()))
	return from == to
}

// mayExplain reports whether a reason may be about a resource that a resize has changed.
func mayExplain(why *tidemarkv1.Reason, before, after *tidemarkv1.SizePoint) bool {
	about := reason.Resource(why.GetCode())
	return about == "" || slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool {
		changesRequest := model.SizeFromAPI(before.GetSize()).Get(r) != model.SizeFromAPI(after.GetSize()).Get(r)
		changesLimit := model.LimitsFromAPI(before.GetLimits()).Get(r) != model.LimitsFromAPI(after.GetLimits()).Get(r)
		changes := changesRequest || changesLimit
		return model.ResourceKey(r) == about && changes
	})
}

// findAsker returns the recommendation whose target a resize has followed, or nil. That may have been withdrawn shortly before.
//
// The two times come from different clocks, so a resize may be dated before its recommendation. But a later one may as well be about
// what has happened since, so it counts only if no earlier one explains the resize.
func findAsker(all []*tidemarkv1.PastRecommendation, before, after *tidemarkv1.SizePoint) *tidemarkv1.PastRecommendation {
	const clockSkew, lateness = 2 * time.Minute, time.Hour
	at := after.GetChangeTime().AsTime()
	later := slices.IndexFunc(all, func(r *tidemarkv1.PastRecommendation) bool { return r.GetChangeTime().AsTime().After(at) })
	if later < 0 {
		later = len(all)
	}
	for _, r := range slices.Backward(all[:later]) {
		if asksForRequest(r, before, after) || asksForCPULimit(r, before, after) {
			return r
		}
		if at.Sub(r.GetChangeTime().AsTime()) > lateness {
			break
		}
	}
	for _, r := range all[later:] {
		if r.GetChangeTime().AsTime().Sub(at) <= clockSkew && asksForRequest(r, before, after) {
			return r
		}
	}
	return nil
}

// asksForRequest reports whether a recommendation moves a request or the replicas as a resize has done.
func asksForRequest(r *tidemarkv1.PastRecommendation, before, after *tidemarkv1.SizePoint) bool {
	from, to := model.SizeFromAPI(before.GetSize()), model.SizeFromAPI(after.GetSize())
	current, target := model.SizeFromAPI(r.GetCurrent()), model.SizeFromAPI(r.GetTarget())
	if from == to { // A full node has left the request of a rescue behind.
		raisesLimit := after.GetLimits().GetMemoryBytes() > before.GetLimits().GetMemoryBytes()
		return raisesLimit && target.MemoryBytes > current.MemoryBytes
	}
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool {
		if from.Get(r) == to.Get(r) || current.Get(r) != from.Get(r) {
			return false
		}
		return cmp.Compare(to.Get(r), from.Get(r)) == cmp.Compare(target.Get(r), from.Get(r))
	})
}

// asksForCPULimit reports whether a resize has changed only the CPU limit, as a surge of a recommendation does.
func asksForCPULimit(r *tidemarkv1.PastRecommendation, before, after *tidemarkv1.SizePoint) bool {
	if model.SizeFromAPI(before.GetSize()) != model.SizeFromAPI(after.GetSize()) || r.GetLastingCpu() == nil {
		return false
	}
	return r.GetRecommendedLimits().GetCpuMillis() == after.GetLimits().GetCpuMillis()
}

// reportEvents lists the replicas that agents have moved, and what they could not do. What else they did shows as a resize. A refusal
// that each new revision repeats is listed once.
func reportEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	var last string
	for _, report := range history.GetReports() {
		at := report.GetReportTime().AsTime()
		switch what := fmt.Sprintf("%s: %s", strings.ToLower(enumName(report.GetOutcome(), "SCALING_OUTCOME_")), report.GetMessage()); {
		case report.GetMovedReplica() != "":
			events = append(events, event{at, "move", report.GetAgent(), report.GetMessage()})
		case report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED:
			last = ""
		case model.IsRejection(report.GetOutcome()) && what != last:
			events, last = append(events, event{at, "agent", report.GetAgent(), what}), what
		}
	}
	return events
}
