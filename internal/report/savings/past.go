package savings

import (
	"cmp"
	"context"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file looks back over a period, and computes two things for each service, which is one container of a workload:
//   - compare finds what would have been saved if each recommendation had been followed at once, as an average over time. If 4 GiB less
//     were recommended for half of the time, that is 2 GiB.
//   - delays finds how long the changes that were made had been waiting. If less memory was recommended from Monday on, and was set on
//     Thursday, that is one change with a delay of three days.
//
// Both read a list of model.Past, oldest first. Each entry has the current and the recommended size from its time until the next entry.

// maxNamed is how many services a query lists by name. For more, it gets no names, and reads the rows of all services.
const maxNamed = 1000

// History is what ClickHouse knows of the past of services.
type History interface {
	Peaks(ctx context.Context, services []string, since time.Time) (map[string]size.Size, error)
	PastRecommendations(ctx context.Context, services []string, since time.Time) (map[string][]model.Past, error)
}

// rollbackHistory is a History that can leave releases out of the peaks. The tables of storage.Open implement it. With other tables, the
// peaks include the releases that have been rolled back.
type rollbackHistory interface {
	PeaksWithout(ctx context.Context, rolledBack map[string][]recommender.RolledBackPeriod, since time.Time) (map[string]size.Size, error)
}

// Read returns the peaks and past savings of one or more services, in their order. Past savings are averages over the time
// covered: the period, or the time since the first recommendation if that is shorter. rolledBack says by service when releases ran that
// have been rolled back, whose peaks do not count.
func Read(
	ctx context.Context, history History, recommendations []*tidemarkv1.Recommendation,
	rolledBack map[string][]recommender.RolledBackPeriod, period time.Duration,
) (services []*tidemarkv1.ServiceSavings, covered time.Duration, err error) {
	now := time.Now()
	since := now.Add(-period)
	var names []string
	if len(recommendations) <= maxNamed {
		for _, recommendation := range recommendations {
			names = append(names, recommendation.GetService())
		}
	}
	peaks, err := history.Peaks(ctx, names, since)
	if err != nil {
		return nil, 0, err
	}
	if history, ok := history.(rollbackHistory); ok {
		corrected, err := history.PeaksWithout(ctx, periodsSince(rolledBack, recommendations, since), since)
		if err != nil {
			return nil, 0, err
		}
		maps.Copy(peaks, corrected)
	}
	past, err := history.PastRecommendations(ctx, names, since)
	if err != nil {
		return nil, 0, err
	}
	// The time covered begins with the earliest recommendation of any service, but not before the period. Services that still wait for
	// their first recommendation do not count.
	begin := now
	for _, recommendation := range recommendations {
		first := since
		if earlier := past[recommendation.GetService()]; len(earlier) > 0 && earlier[0].Time.After(since) {
			first = earlier[0].Time
		}
		if first.Before(begin) && recommendation.GetState() != tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING {
			begin = first
		}
	}
	for _, recommendation := range recommendations {
		// Take the sizes as savings count them: without CPU for a surge of load, and as the weekly mean if they vary with the hour.
		recommendation = withNeededMemory(withMeans(model.ForSavings(recommendation)))
		service := recommendation.GetService()
		peak, earlier := peaks[service], past[service]
		if len(earlier) == 0 { // it has been the same for longer than the history is kept
			current, recommended := Sizes(recommendation)
			earlier = []model.Past{{Time: begin, Current: current, Recommended: recommended}}
		}
		services = append(services, &tidemarkv1.ServiceSavings{
			Service: service, Current: recommendation.GetCurrent(), Recommended: recommendation.GetRecommended(),
			Peak: &tidemarkv1.Size{CpuMillis: int32(peak.CPUMillis), MemoryBytes: peak.MemoryBytes},
			Past: compare(earlier, begin, now), Provisional: recommendation.GetProvisional(),
			CurrentLimits: recommendation.GetCurrentLimits(), RecommendedLimits: recommendation.GetRecommendedLimits(),
			State: recommendation.GetState(), Policy: recommendation.GetPolicy(), MeanReplicas: recommendation.GetMeanReplicas(),
			ShownState: recommendation.GetSummary().GetState(), ReplicaGrowth: recommendation.GetReplicaGrowth(),
		})
	}
	return services, now.Sub(begin), nil
}

// periodsSince returns the periods that belong to one of the recommendations, and whose usage may lie after a time.
func periodsSince(
	all map[string][]recommender.RolledBackPeriod, recommendations []*tidemarkv1.Recommendation, since time.Time,
) map[string][]recommender.RolledBackPeriod {
	selected := map[string][]recommender.RolledBackPeriod{}
	for _, r := range recommendations {
		for _, period := range all[r.GetService()] {
			if period.To.After(since) {
				selected[r.GetService()] = append(selected[r.GetService()], period)
			}
		}
	}
	return selected
}

// withNeededMemory handles a service that has more memory than its policy's maximum, and needs it. The maximum is recommended, but the
// memory above it is never taken away, so it is no saving. A recommendation says that with the reason MemoryNeeded. The message that Read
// returns has no reasons, so its clients would count a saving. To prevent that, the result recommends the current memory.
func withNeededMemory(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if !model.HasReason(r, reason.MemoryNeeded) {
		return r
	}
	current, estimate := Estimate(r)
	r = proto.CloneOf(r)
	r.Recommended.MemoryBytes = current.MemoryBytes
	if r.RecommendedLimits != nil {
		r.RecommendedLimits.MemoryBytes = r.GetCurrentLimits().GetMemoryBytes()
	}
	if r.Provisional != nil {
		r.Provisional.MemoryBytes = estimate.MemoryBytes
	}
	return r
}

// compare returns what would have been different if every recommendation of a service had been followed at once. Each held
// until the next one.
func compare(past []model.Past, since, now time.Time) *tidemarkv1.PastSavings {
	var saved, added Amount
	for i, recommendation := range past {
		begin, end := recommendation.Time, now
		if begin.Before(since) {
			begin = since
		}
		if i+1 < len(past) {
			end = past[i+1].Time
		}
		if !end.After(begin) || recommendation.Recommended.Replicas == 0 {
			continue
		}
		// Each recommendation counts with its share of the time. fill replaces the amounts for which nothing was recommended with the
		// current ones.
		share := float64(end.Sub(begin)) / float64(now.Sub(since))
		difference := NewTotals(recommendation.Current, fill(recommendation.Recommended, recommendation.Current), 0).Saved()
		cpu, memory := share*difference.CPUMillis, share*difference.MemoryBytes
		saved = saved.Plus(Amount{max(0, cpu), max(0, memory)})
		added = added.Plus(Amount{max(0, -cpu), max(0, -memory)})
	}
	changes, delay := delays(past)
	return &tidemarkv1.PastSavings{Saved: saved.ToAPI(), Added: added.ToAPI(), Changes: changes, Delay: durationpb.New(delay)}
}

// delays counts the changes of size that went in the direction that was recommended at the time. It also adds up how long each had been
// recommended before it was made. A change of several resources counts once, with the longest wait.
func delays(past []model.Past) (changes int32, total time.Duration) {
	var asked [len(size.Resources)]time.Time // by resource: since when the present direction has been recommended
	for r := range asked {
		asked[r] = past[0].Time
	}
	for i, after := range past[1:] {
		before := past[i]
		waited := time.Duration(0)
		for r, resource := range size.Resources {
			changed := cmp.Compare(after.Current.Get(resource), before.Current.Get(resource))
			if changed != 0 && changed == direction(before, resource) {
				waited = max(waited, after.Time.Sub(asked[r]))
			}
			if changed != 0 || direction(after, resource) != direction(before, resource) {
				asked[r] = after.Time
			}
		}
		if waited > 0 {
			changes++
			total += waited
		}
	}
	return changes, total
}

// direction returns 1 if more of a resource is recommended than there is, -1 if less, and else 0.
func direction(p model.Past, resource size.Resource) int {
	return cmp.Compare(fill(p.Recommended, p.Current).Get(resource), p.Current.Get(resource))
}
