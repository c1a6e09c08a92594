// Package savings compares requests with recommendations, the same way for the API, the command line and CSV files. A service is one
// container of a workload, and its size is its requests and replicas.
package savings

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Tenant returns what precedes the first slash of a service's name, or "" if there is none.
func Tenant(service string) string { return service[:max(0, strings.IndexByte(service, '/'))] }

// Grouping returns a function that finds the group in which a report sums a service. That is the service's value of the label, or its
// namespace if label is empty. Prometheus replaces characters such as dots in the names of labels, so its spelling is tried too.
func Grouping(label string) func(namespace string, lookup func(label string) (string, bool)) string {
	alias := labelname.ViaPrometheus(label)
	return func(namespace string, lookup func(string) (string, bool)) string {
		if label == "" {
			return namespace
		}
		value, ok := lookup(label)
		if !ok {
			value, _ = lookup(alias)
		}
		return value
	}
}

// Amount is the CPU and memory of any number of replicas. Floats cannot overflow, and in these units their sums are exact.
type Amount struct{ CPUMillis, MemoryBytes float64 }

// Total returns what all replicas have together.
func Total(s size.Size) Amount {
	return Amount{float64(s.CPUMillis) * float64(s.Replicas), float64(s.MemoryBytes) * float64(s.Replicas)}
}

// FreedBy returns the requests that following some advice would free.
func FreedBy(advice *tidemarkv1.Advice) Amount {
	return Amount{float64(advice.GetFreedCpuMillis()), float64(advice.GetFreedMemoryBytes())}
}

// Plus returns the sum of two amounts.
func (a Amount) Plus(b Amount) Amount {
	return Amount{a.CPUMillis + b.CPUMillis, a.MemoryBytes + b.MemoryBytes}
}

func (a Amount) minus(b Amount) Amount {
	return Amount{a.CPUMillis - b.CPUMillis, a.MemoryBytes - b.MemoryBytes}
}

// atMost cuts each resource to between 0 and that of another amount.
func (a Amount) atMost(b Amount) Amount {
	return Amount{max(0, min(a.CPUMillis, b.CPUMillis)), max(0, min(a.MemoryBytes, b.MemoryBytes))}
}

func (a Amount) get(r size.Resource) float64 {
	if r == size.CPU {
		return a.CPUMillis
	}
	return a.MemoryBytes
}

func amountOf(r size.Resource, amount float64) Amount {
	if r == size.CPU {
		return Amount{CPUMillis: amount}
	}
	return Amount{MemoryBytes: amount}
}

// Cores returns the CPU in cores.
func (a Amount) Cores() float64 { return a.CPUMillis / 1000 }

// GiB returns the memory in GiB.
func (a Amount) GiB() float64 { return a.MemoryBytes / (1 << 30) }

// ToAPI returns the message for an amount.
func (a Amount) ToAPI() *tidemarkv1.Resources {
	return &tidemarkv1.Resources{CpuCores: a.Cores(), MemoryGib: a.GiB()}
}

// Prices are those of a month. The zero value stands for none.
type Prices struct{ Core, GiB float64 }

// Cost returns what an amount costs in a month.
func (p Prices) Cost(a Amount) float64 {
	if p == (Prices{}) {
		return 0 // not -0, which JSON would show
	}
	return p.Core*a.Cores() + p.GiB*a.GiB()
}

// Weight is Cost for sorting. Without prices a core counts as much as 8 GiB, which is about what they cost.
func (p Prices) Weight(a Amount) float64 { return cmp.Or(p, Prices{Core: 8, GiB: 1}).Cost(a) }

// Sized is a message with a current and a recommended size. The provisional size is an estimate for a service that cannot be scaled down
// yet, such as a new one. ReplicaGrowth is the share of replicas that an autoscaler would add for the recommended CPU request.
type Sized interface {
	GetCurrent() *tidemarkv1.Size
	GetRecommended() *tidemarkv1.Size
	GetProvisional() *tidemarkv1.Size
	GetMeanReplicas() float64
	GetReplicaGrowth() float64
}

// Sizes returns the current and the recommended size of a message, as savings count them.
//
// Where nothing is recommended, the current amount stays. Memory also stays if the service needs more than its policy's maximum, because
// that memory is never taken away. What is only for the moment is left out: CPU for a surge of load, and a size that a person has pinned
// for a limited time. Minimums for certain hours count with their mean over a week.
func Sizes(s Sized) (current, recommended size.Size) {
	r, ok := s.(*tidemarkv1.Recommendation)
	if ok {
		s = withMeans(model.ForSavings(r))
	}
	current = model.SizeFromAPI(s.GetCurrent())
	recommended = fill(model.SizeFromAPI(s.GetRecommended()), current)
	if model.HasReason(r, reason.MemoryNeeded) { // r is nil for other messages, and then has no reasons.
		recommended.MemoryBytes = current.MemoryBytes
	}
	return current, recommended
}

// withMeans returns a recommendation whose sizes are the means over a week, if pins or minimums for certain hours make the sizes vary.
func withMeans(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	overrideSizes := r.GetPlanned()
	if overrideSizes == nil {
		return r
	}
	r = proto.CloneOf(r)
	r.Current, r.Recommended, r.Planned = overrideSizes.GetMeanCurrent(), overrideSizes.GetMeanRecommended(), nil
	return r
}

// Estimate is like Sizes, but it returns the provisional size of a new service in place of the recommended one.
func Estimate(s Sized) (current, estimate size.Size) {
	current, recommended := Sizes(s)
	estimate = fill(model.SizeFromAPI(s.GetProvisional()), recommended)
	// The provisional memory may be the same maximum of the policy that Sizes has just replaced with the current memory. Replace it too.
	if estimate.MemoryBytes == s.GetRecommended().GetMemoryBytes() {
		estimate.MemoryBytes = recommended.MemoryBytes
	}
	return current, estimate
}

// fill replaces each amount of 0, for which nothing is recommended, with the current one.
func fill(recommended, current size.Size) size.Size {
	for _, r := range size.Resources {
		recommended.Set(r, cmp.Or(recommended.Get(r), current.Get(r)))
	}
	return recommended
}

// Largest returns at most places services, those with the largest recommended changes. First come the services that should have more of
// something, then the others. Neither kind takes more than half of the places, unless the other kind leaves them empty. It sorts its
// argument.
func Largest[S Sized](services []S, places int) []S {
	weight := func(s S) float64 { return Prices{}.Weight(EstimatedTotals(s).Changed()) }
	slices.SortStableFunc(services, func(a, b S) int { return cmp.Compare(weight(b), weight(a)) })
	var short, others []S
	for _, service := range services {
		if current, recommended := Sizes(service); recommended.Exceeds(current) {
			short = append(short, service)
		} else {
			others = append(others, service)
		}
	}
	short = short[:min(len(short), max(places/2, places-len(others)))]
	return append(short, others[:min(len(others), places-len(short))]...)
}
