package api

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/worker"
)

const maxNamed = 1000 // services that a query names; for more, it reads all rows

// History is what ClickHouse knows of the past of services.
type History interface {
	Peaks(ctx context.Context, services []string, since time.Time) (map[string]size.Size, error)
	PastRecommendations(ctx context.Context, services []string, since time.Time) (map[string][]clickhouse.Past, error)
}

// GetSavings compares current sizes with peak usage and recommendations.
func (r *Recommendations) GetSavings(
	ctx context.Context, request *tidemarkv1.GetSavingsRequest,
) (*tidemarkv1.GetSavingsResponse, error) {
	filter, err := newFilter(ctx, request.GetFilter())
	if err != nil {
		return nil, err
	}
	period := recommender.Window // as explanations do
	if request.GetPeriod() != nil {
		period = request.GetPeriod().AsDuration()
	}
	now := time.Now()
	since := now.Add(-period)

	recommendations, _ := r.State.List(filter, "", math.MaxInt)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	response := &tidemarkv1.GetSavingsResponse{Total: newTotal(len(recommendations))}
	if len(recommendations) == 0 {
		return response, nil
	}
	var names []string
	if len(recommendations) <= maxNamed {
		for _, recommendation := range recommendations {
			names = append(names, recommendation.GetService())
		}
	}
	peaks, err := r.History.Peaks(ctx, names, since)
	if err != nil {
		return nil, err
	}
	past, err := r.History.PastRecommendations(ctx, names, since)
	if err != nil {
		return nil, err
	}
	begin := now // there may have been no recommendations yet when the period began
	for _, recommendation := range recommendations {
		first := since
		if earlier := past[recommendation.GetService()]; len(earlier) > 0 && earlier[0].Time.After(since) {
			first = earlier[0].Time
		}
		if first.Before(begin) {
			begin = first
		}
	}
	response.PastPeriod = durationpb.New(now.Sub(begin))
	for _, recommendation := range recommendations {
		service := recommendation.GetService()
		peak, earlier := peaks[service], past[service]
		if len(earlier) == 0 { // it has been the same for longer than the history is kept
			current, recommended := worker.SizeFromAPI(recommendation.GetCurrent()), worker.SizeFromAPI(recommendation.GetRecommended())
			earlier = []clickhouse.Past{{Time: begin, Current: current, Recommended: recommended}}
		}
		savings := &tidemarkv1.ServiceSavings{
			Service: service, Current: recommendation.GetCurrent(), Recommended: recommendation.GetRecommended(),
			Peak: &tidemarkv1.Size{CpuMillis: int32(peak.CPUMillis), MemoryBytes: peak.MemoryBytes},
			Past: compare(earlier, begin, now),
		}
		addTo(response.GetTotal(), savings)
		response.Services = append(response.Services, savings)
	}
	response.Services = largest(response.GetServices(), pageSize(request.GetPageSize()))
	return response, nil
}

// largest returns the services with the largest differences: first those that should have more of something, then the others.
// Neither kind takes more than half of the places if the other needs them, too.
func largest(services []*tidemarkv1.ServiceSavings, places int) []*tidemarkv1.ServiceSavings {
	slices.SortStableFunc(services, func(a, b *tidemarkv1.ServiceSavings) int { return cmp.Compare(weight(b), weight(a)) })
	var short, others []*tidemarkv1.ServiceSavings
	for _, service := range services {
		if isShort(service) {
			short = append(short, service)
		} else {
			others = append(others, service)
		}
	}
	short = short[:min(len(short), max(places/2, places-len(others)))]
	return append(short, others[:min(len(others), places-len(short))]...)
}

// isShort reports whether a service should have more of something.
func isShort(s *tidemarkv1.ServiceSavings) bool {
	return worker.SizeFromAPI(s.GetRecommended()).Exceeds(worker.SizeFromAPI(s.GetCurrent()))
}

// compare returns what would have been different if every recommendation of a service had been followed at once. Each held
// until the next one.
func compare(past []clickhouse.Past, since, now time.Time) *tidemarkv1.PastSavings {
	savings := newPast()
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
		share := float64(end.Sub(begin)) / float64(now.Sub(since))
		current, recommended := resourcesOf(recommendation.Current), resourcesOf(recommendation.Recommended)
		cpu, memory := current.GetCpuCores()-recommended.GetCpuCores(), current.GetMemoryGib()-recommended.GetMemoryGib()
		add(savings.GetSaved(), share, &tidemarkv1.Resources{CpuCores: max(0, cpu), MemoryGib: max(0, memory)})
		add(savings.GetAdded(), share, &tidemarkv1.Resources{CpuCores: max(0, -cpu), MemoryGib: max(0, -memory)})
	}
	changes, delay := delays(past)
	savings.Changes, savings.Delay = changes, durationpb.New(delay)
	return savings
}

// delays counts the changes that had been recommended when they were made, and adds up for how long.
func delays(past []clickhouse.Past) (changes int32, total time.Duration) {
	var asked [len(size.Resources)]time.Time // since when more of a resource is recommended, or less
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
func direction(p clickhouse.Past, resource size.Resource) int {
	return cmp.Compare(p.Recommended.Get(resource), p.Current.Get(resource))
}

func newPast() *tidemarkv1.PastSavings {
	return &tidemarkv1.PastSavings{Saved: &tidemarkv1.Resources{}, Added: &tidemarkv1.Resources{}}
}

func newTotal(services int) *tidemarkv1.TotalSavings {
	return &tidemarkv1.TotalSavings{
		Services: int32(services), Current: &tidemarkv1.Resources{}, Peak: &tidemarkv1.Resources{}, Recommended: &tidemarkv1.Resources{},
		Past: newPast(),
	}
}

func addTo(total *tidemarkv1.TotalSavings, s *tidemarkv1.ServiceSavings) {
	current, peak := worker.SizeFromAPI(s.GetCurrent()), worker.SizeFromAPI(s.GetPeak())
	peak.Replicas = current.Replicas
	add(total.GetCurrent(), 1, resourcesOf(current))
	add(total.GetPeak(), 1, resourcesOf(peak))
	add(total.GetRecommended(), 1, resourcesOf(worker.SizeFromAPI(s.GetRecommended())))
	add(total.GetPast().GetSaved(), 1, s.GetPast().GetSaved())
	add(total.GetPast().GetAdded(), 1, s.GetPast().GetAdded())
	total.Past.Changes += s.GetPast().GetChanges()
	total.Past.Delay = addDurations(total.GetPast().GetDelay(), s.GetPast().GetDelay())
}

// addDurations avoids time.Duration, which overflows at 292 years: 26 hours for each of 100,000 services.
func addDurations(a, b *durationpb.Duration) *durationpb.Duration {
	const maxSeconds = 315_576_000_000 // of a valid Duration: 10,000 years
	nanos := a.GetNanos() + b.GetNanos()
	return &durationpb.Duration{Seconds: min(a.GetSeconds()+b.GetSeconds()+int64(nanos/1e9), maxSeconds), Nanos: nanos % 1e9}
}

func add(to *tidemarkv1.Resources, factor float64, amount *tidemarkv1.Resources) {
	to.CpuCores += factor * amount.GetCpuCores()
	to.MemoryGib += factor * amount.GetMemoryGib()
}

// resourcesOf returns what all replicas have together.
func resourcesOf(s size.Size) *tidemarkv1.Resources {
	return &tidemarkv1.Resources{
		CpuCores: float64(s.CPUMillis*s.Replicas) / 1000, MemoryGib: float64(s.MemoryBytes) / (1 << 30) * float64(s.Replicas),
	}
}

// weight says how much too large or too small a service is. A core counts as much as 8 GiB, which is about what they cost.
func weight(s *tidemarkv1.ServiceSavings) float64 {
	current, recommended := resourcesOf(worker.SizeFromAPI(s.GetCurrent())), resourcesOf(worker.SizeFromAPI(s.GetRecommended()))
	return math.Abs(current.GetCpuCores()-recommended.GetCpuCores()) + math.Abs(current.GetMemoryGib()-recommended.GetMemoryGib())/8
}
