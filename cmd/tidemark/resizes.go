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

// This file lists changes of size. The server says who has made them, and why.

var authorNames = map[tidemarkv1.Author]string{
	tidemarkv1.Author_AUTHOR_PERSON:   "a person",
	tidemarkv1.Author_AUTHOR_TIDEMARK: "Tidemark",
	tidemarkv1.Author_AUTHOR_PLAN:     "a pin or a minimum",
	tidemarkv1.Author_AUTHOR_TEMPLATE: "its template",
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
			e.kind = routineKind
		}
		events = append(events, e)
	}
	return events
}

// whoNeededCPU says who needed the temporary CPU that an agent has taken back by itself, or returns "" for any other change. The service
// still wants that CPU, so the agent reports the other pod as a constraint at about the same time.
func whoNeededCPU(p *tidemarkv1.SizePoint, reports []*tidemarkv1.ScalingReport) string {
	const before, after = 10 * time.Second, 2 * time.Minute
	isGivenBack := slices.ContainsFunc(p.GetChanges(), func(c *tidemarkv1.ResourceChange) bool { return c.GetCause() == reason.CPUGivenBack })
	if !isGivenBack || p.GetRevision() != 0 {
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
	if changesCPU && after.GetLastingCpu() != nil {
		what += " A part of the CPU is temporary."
	}
	return event{time: after.GetChangeTime().AsTime(), kind: "resize", who: describeAuthors(after), what: what}
}

// describeAuthors names those who have changed the resources of a size.
func describeAuthors(p *tidemarkv1.SizePoint) string {
	isOwners := p.GetOrigin() == tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	var names []string
	for _, change := range p.GetChanges() {
		name := cmp.Or(authorNames[change.GetAuthor()], "somebody else")
		switch {
		case change.GetCause() == reason.Pinned:
			name = "a person's pin"
		case isOwners && change.GetAuthor() == tidemarkv1.Author_AUTHOR_PERSON:
			name = "its owner"
		case isOwners && change.GetAuthor() == tidemarkv1.Author_AUTHOR_TIDEMARK:
			name = "Tidemark, through its owner"
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return orDash(strings.Join(names, " and "))
}
