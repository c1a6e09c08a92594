package main

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// This file describes the past resizes of a service (one container of a workload), as lines for `tidemark history`. A SizePoint is a size
// that the service got at some time. The server says who has changed each resource in it, and why.
//
// Temporary CPU is extra CPU for a surge of load. A pin is a size that a person has set in Tidemark.

var authorNames = map[tidemarkv1.Author]string{
	tidemarkv1.Author_AUTHOR_PERSON:   "a person",
	tidemarkv1.Author_AUTHOR_TIDEMARK: "Tidemark",
	tidemarkv1.Author_AUTHOR_PLAN:     "a pin or a minimum", // A pin, or a minimum for certain hours, has begun or ended.
	tidemarkv1.Author_AUTHOR_TEMPLATE: "its template",       // New pods fell back to the size in the pod template.
}

func resizeEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	sizes := history.GetSizes()
	for i := 1; i < len(sizes); i++ {
		e := describeResize(&tidemarkv1.Resize{Before: sizes[i-1], After: sizes[i]})
		if e.what == "" {
			continue
		}
		if why := whoNeededCPU(sizes[i], history.GetReports()); why != "" {
			e.what += " " + why
		}
		if model.IsRoutine(sizes[i]) {
			e.kind = routineKind // a small change that only follows the usage; the history merges consecutive ones
		}
		events = append(events, e)
	}
	for _, raise := range history.GetReleaseRaises() {
		events = append(events, describeReleaseRaise(raise))
	}
	return events
}

// describeReleaseRaise returns the event of a raise that only the pods of one release have got.
func describeReleaseRaise(raise *tidemarkv1.ReleaseRaise) event {
	return event{raise.GetChangeTime().AsTime(), "resize", authorNames[raise.GetAuthor()], raise.GetSentence()}
}

// whoNeededCPU returns a sentence on why a service has lost temporary CPU, or "" for any other change.
//
// The agent, which resizes the pods, takes temporary CPU back by itself if another pod needs the room. The resize does not record which pod
// that was. But the server still recommends the CPU, so the agent reports why it cannot apply that recommendation. Such a report has a
// constraint, and its message names the other pod. whoNeededCPU looks for one from about the time of the resize.
func whoNeededCPU(p *tidemarkv1.SizePoint, reports []*tidemarkv1.ScalingReport) string {
	const before, after = 10 * time.Second, 2 * time.Minute // how far from the resize that report may be
	isGivenBack := slices.ContainsFunc(p.GetChanges(), func(c *tidemarkv1.ResourceChange) bool { return c.GetCause() == reason.CPUGivenBack })
	if !isGivenBack || p.GetRevision() != 0 { // With a revision, the change has followed a recommendation.
		return ""
	}
	for _, report := range reports {
		delay := report.GetReportTime().AsTime().Sub(p.GetChangeTime().AsTime())
		if report.GetConstraint() != "" && delay > -before && delay < after {
			return "Its agent says: " + report.GetMessage()
		}
	}
	return "If another pod needed the room, the workload's Event GaveWay says so."
}

// describeResize returns the event of a resize. It has no text if nothing has changed.
func describeResize(resize *tidemarkv1.Resize) event {
	after := resize.GetAfter()
	what := after.GetSentence()
	changesCPU := slices.ContainsFunc(after.GetChanges(), func(c *tidemarkv1.ResourceChange) bool { return c.GetResource() == "cpu" })
	if changesCPU && after.GetLastingCpu() != nil { // LastingCpu is set only while a part of the CPU is temporary.
		what += " A part of the CPU is temporary."
	}
	return event{time: after.GetChangeTime().AsTime(), kind: "resize", who: describeAuthors(after), what: what}
}

// describeAuthors names those who have changed the resources of a size.
func describeAuthors(p *tidemarkv1.SizePoint) string {
	// Two fields together give the name. A change's author says who has chosen the amount. The size's origin says who has set it in the
	// cluster. For example, a team (the workload's owner) may copy Tidemark's recommendation into its manifest. The author is then
	// Tidemark, and the origin is the owner.
	isSetByOwner := p.GetOrigin() == tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	var names []string
	for _, change := range p.GetChanges() {
		name := cmp.Or(authorNames[change.GetAuthor()], "somebody else")
		switch {
		case change.GetCause() == reason.Pinned:
			name = "a person's pin"
		case isSetByOwner && change.GetAuthor() == tidemarkv1.Author_AUTHOR_PERSON:
			name = "its owner"
		case isSetByOwner && change.GetAuthor() == tidemarkv1.Author_AUTHOR_TIDEMARK:
			name = "Tidemark, through its owner"
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return orDash(strings.Join(names, " and "))
}
