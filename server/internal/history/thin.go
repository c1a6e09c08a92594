package history

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/page"
)

// The history of a busy service has more sizes, recommendations and signals than a chart can show or a response can hold. This file thins
// those lists: it drops items, but keeps the peaks and the newest ones.

// maxListBytes is the part of a response that each of its six lists with texts may take: sizes, recommendations, reports, OOM kills,
// shortages of CPU and other signals.
const maxListBytes = page.MaxBytes / 6

// thin returns at most q.points of the items, which are ordered by time. A measure gives an item a number, such as its memory. The budget
// is the number of items that may stay, and is spent like this:
//
//   - Half goes to the first item and the newest ones, which are all kept.
//   - Half goes to the items between those. The period is divided into intervals, and each interval keeps its largest item by each measure.
//     Intervals are aligned to the Unix epoch, so that the next call picks the same items.
//
// For example, take 5,000 items, a budget of 600 and three measures. thin keeps the first item, the newest 299, and up to three items from
// each of 100 intervals. If the result takes more than maxListBytes, thin halves the budget and starts over.
func thin[M proto.Message](q query, items []M, timeOf func(M) *timestamppb.Timestamp, measures ...func(M) int64) []M {
	kept := items
	for budget := min(q.points, len(items)); len(kept) > q.points || len(page.Fit(kept, maxListBytes)) < len(kept); budget /= 2 {
		intervals := budget / 2 / len(measures)
		if intervals < 2 {
			return items[len(items)-budget:] // The budget is too small to divide, so keep only the newest.
		}
		intervalSeconds := int64(q.end.Sub(q.start)/time.Second)/int64(intervals-1) + 1
		firstOfNewest := len(items) - (budget/2 - 1)
		picked := []int{0} // indexes of items
		for _, measure := range measures {
			for i := 1; i < firstOfNewest; i++ {
				last := &picked[len(picked)-1] // the largest item so far in the interval of items[i-1]
				beginsInterval := i == 1 || timeOf(items[i]).GetSeconds()/intervalSeconds != timeOf(items[i-1]).GetSeconds()/intervalSeconds
				if beginsInterval {
					picked = append(picked, i)
				} else if measure(items[i]) > measure(items[*last]) {
					*last = i
				}
			}
		}
		slices.Sort(picked)
		kept = nil
		for _, i := range slices.Compact(picked) {
			kept = append(kept, items[i])
		}
		kept = append(kept, items[firstOfNewest:]...)
	}
	return kept
}

// thinSteps thins sizes that a chart draws as a step line. From each interval it keeps:
//
//   - The item with the most CPU, and the one with the most memory.
//   - The last item, because a short peak would otherwise seem to last until the next interval.
//   - One change that is not routine, if the list has routine changes. In those, a request only follows the usage.
func thinSteps[M proto.Message](q query, items []M, timeOf func(M) *timestamppb.Timestamp, sizeOf func(M) *tidemarkv1.Size, isRoutine func(M) bool) []M {
	measures := []func(M) int64{
		func(item M) int64 { return int64(sizeOf(item).GetCpuMillis()) },
		func(item M) int64 { return sizeOf(item).GetMemoryBytes() },
		func(item M) int64 { return timeOf(item).AsTime().UnixMicro() },
	}
	if slices.ContainsFunc(items, isRoutine) {
		measures = append(measures, func(item M) int64 {
			if isRoutine(item) {
				return 0
			}
			return 1
		})
	}
	return thin(q, items, timeOf, measures...)
}

func thinSizes(q query, sizes []*tidemarkv1.SizePoint) []*tidemarkv1.SizePoint {
	return thinSteps(q, sizes, (*tidemarkv1.SizePoint).GetChangeTime, (*tidemarkv1.SizePoint).GetSize, model.IsRoutine)
}

func thinRecommendations(q query, all []*tidemarkv1.PastRecommendation) []*tidemarkv1.PastRecommendation {
	isRoutine := func(r *tidemarkv1.PastRecommendation) bool {
		return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return why.GetCode() == reason.Routine })
	}
	return thinSteps(q, all, (*tidemarkv1.PastRecommendation).GetChangeTime, (*tidemarkv1.PastRecommendation).GetRecommended, isRoutine)
}

// thinReports thins the reports of agents. It prefers those about a replica that was moved to another node, and then refusals and failures.
func thinReports(q query, reports []*tidemarkv1.ScalingReport) []*tidemarkv1.ScalingReport {
	return thin(q, reports, (*tidemarkv1.ScalingReport).GetReportTime, func(r *tidemarkv1.ScalingReport) int64 {
		if r.GetMovedReplica() != "" {
			return 2
		}
		if model.IsRejection(r.GetOutcome()) {
			return 1
		}
		return 0
	})
}

// thinSignals divides q.points among the kinds of signals. OOM kills are served first, then other signals, and shortages of CPU get the
// rest.
func thinSignals(q query, signals []*tidemarkv1.Signal) []*tidemarkv1.Signal {
	var kills, others, surges, kept []*tidemarkv1.Signal
	for _, signal := range signals {
		switch metric, _ := model.FindMetric(signal.GetMetric()); {
		case metric.Name == model.MetricMemoryKill:
			kills = append(kills, signal)
		case metric.IsSurge():
			surges = append(surges, signal)
		default:
			others = append(others, signal)
		}
	}
	for _, list := range [][]*tidemarkv1.Signal{kills, others, surges} {
		list = thin(q, list, (*tidemarkv1.Signal).GetSignalTime, func(s *tidemarkv1.Signal) int64 { return max(s.GetMemoryBytes(), int64(s.GetCpuMillis())) })
		q.points -= len(list)
		kept = append(kept, list...)
	}
	slices.SortStableFunc(kept, func(a, b *tidemarkv1.Signal) int {
		return a.GetSignalTime().AsTime().Compare(b.GetSignalTime().AsTime())
	})
	return kept
}
