package main

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file puts changes of size into words. The server says who has made them.

var authorNames = map[tidemarkv1.Author]string{
	tidemarkv1.Author_AUTHOR_PERSON:   "a person",
	tidemarkv1.Author_AUTHOR_TIDEMARK: "Tidemark",
	tidemarkv1.Author_AUTHOR_PLAN:     "a plan",
	tidemarkv1.Author_AUTHOR_TEMPLATE: "its template",
}

func resizeEvents(history *tidemarkv1.GetHistoryResponse) (events []event) {
	reasons := map[int64][]*tidemarkv1.Reason{}
	for _, r := range history.GetRecommendations() {
		reasons[r.GetRevision()] = r.GetReasons()
	}
	sizes := history.GetSizes()
	for i := 1; i < len(sizes); i++ {
		resize := &tidemarkv1.Resize{Before: sizes[i-1], After: sizes[i], Reasons: reasons[sizes[i].GetRevision()]}
		if why := whyCPUWasTaken(sizes[i], history.GetReports()); why != nil {
			resize.Reasons = []*tidemarkv1.Reason{why}
		}
		if e := describeResize(resize); e.what != "" {
			events = append(events, e)
		}
	}
	return events
}

// whyCPUWasTaken says who needed the temporary CPU that an agent has taken back by itself, or returns nil. The service still wants that
// CPU, so the agent reports the other pod as a constraint at about the same time.
func whyCPUWasTaken(p *tidemarkv1.SizePoint, reports []*tidemarkv1.ScalingReport) *tidemarkv1.Reason {
	const before, after = 10 * time.Second, 2 * time.Minute
	isGivenBack := slices.ContainsFunc(p.GetChanges(), func(c *tidemarkv1.ResourceChange) bool { return c.GetCause() == reason.CPUGivenBack })
	if !isGivenBack || p.GetRevision() != 0 {
		return nil
	}
	for _, report := range reports {
		delay := report.GetReportTime().AsTime().Sub(p.GetChangeTime().AsTime())
		if report.GetConstraint() != "" && delay > -before && delay < after {
			return &tidemarkv1.Reason{Code: reason.CPUGivenBack, Message: "it gave temporary CPU back; its agent says: " + report.GetMessage()}
		}
	}
	return nil
}

// describeResize returns the event of a resize. It has no text if nothing has changed.
func describeResize(resize *tidemarkv1.Resize) event {
	before, after := resize.GetBefore(), resize.GetAfter()
	e := event{time: after.GetChangeTime().AsTime(), kind: "resize", who: describeAuthors(after)}
	e.what = model.DescribeChange(model.SizeFromAPI(before.GetSize()), model.SizeFromAPI(after.GetSize()),
		model.LimitsFromAPI(before.GetLimits()), model.LimitsFromAPI(after.GetLimits()))
	switch {
	case after.GetSize().GetReplicas() == 0:
		e.what = "it lost all its replicas"
	case e.what == "":
		return e
	case after.GetLastingCpu() != nil:
		e.what += " (a part of the CPU is temporary)"
	}
	if causes := describeCauses(resize); len(causes) > 0 {
		e.what += ": " + strings.Join(causes, "; ")
	}
	return e
}

// describeAuthors names those who have changed the resources of a size.
func describeAuthors(p *tidemarkv1.SizePoint) string {
	isOwners := p.GetOrigin() == tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	var names []string
	for _, change := range p.GetChanges() {
		name := cmp.Or(authorNames[change.GetAuthor()], "somebody else")
		switch {
		case isOwners && change.GetAuthor() == tidemarkv1.Author_AUTHOR_PERSON:
			name = "its owner"
		case isOwners && change.GetAuthor() == tidemarkv1.Author_AUTHOR_TIDEMARK:
			name = "Tidemark, through its owner"
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	switch {
	case len(names) > 0:
		return strings.Join(names, " and ")
	case isOwners: // A server of release 0.4.0 or earlier knows only the origin.
		return "its owner"
	case p.GetOrigin() == tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE:
		return "its template"
	default:
		return "-"
	}
}

// describeCauses returns the reasons for the changes that have followed a recommendation. Where that is no longer stored, it returns
// their codes.
func describeCauses(resize *tidemarkv1.Resize) (causes []string) {
	add := func(text string) {
		if !slices.Contains(causes, text) {
			causes = append(causes, text)
		}
	}
	for _, change := range resize.GetAfter().GetChanges() {
		if change.GetCause() == "" {
			continue
		}
		isExplained := false
		for _, why := range resize.GetReasons() {
			about := cmp.Or(reason.Resource(why.GetCode()), change.GetResource())
			if about == change.GetResource() && reason.MayCause(why.GetCode()) {
				add(cmp.Or(why.GetMessage(), why.GetCode()))
				isExplained = true
			}
		}
		switch {
		case isExplained:
		case change.GetCause() == reason.CPUGivenBack: // The agent does that without a recommendation.
			add("it gave temporary CPU back; if another pod needed the room, the workload's Event GaveWay and the agent's log name it")
		default:
			add(change.GetCause())
		}
	}
	return causes
}
