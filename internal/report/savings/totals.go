package savings

import (
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Totals is what all replicas of a service request on average, at the current and at the recommended size. A service is one container of a
// workload.
//
// For example, Current is 10 GiB and Recommended is 4 GiB, so Saved returns 6 GiB. If the policy forbids that scale-down, the 6 GiB are
// Withheld, and Freed returns 0. They are Reserved instead if the scale-down is allowed, but an init container keeps the old request.
type Totals struct {
	Current, Recommended Amount
	Reserved             Amount // the part of the reduction that the pods go on reserving for an init container
	Withheld             Amount // the part of the reduction that the policy forbids
}

// NewTotals returns the totals of two sizes. For a service whose replicas come and go, meanReplicas is their mean number, and otherwise 0.
// The mean replaces the current replicas, and the recommended replicas are scaled in the same proportion.
func NewTotals(current, recommended size.Size, meanReplicas float64) Totals {
	if meanReplicas == 0 {
		return Totals{Current: Total(current), Recommended: Total(recommended)}
	}
	share := 1.0
	if current.Replicas > 0 {
		share = float64(recommended.Replicas) / float64(current.Replicas)
	}
	times := func(s size.Size, replicas float64) Amount {
		return Amount{float64(s.CPUMillis) * replicas, float64(s.MemoryBytes) * replicas}
	}
	return Totals{Current: times(current, meanReplicas), Recommended: times(recommended, meanReplicas*share)}
}

// Resize is what the totals of a service depend on.
type Resize struct {
	Current, Recommended size.Size
	MeanReplicas         float64 // as for NewTotals
	ReplicaGrowth        float64 // the share of replicas that an autoscaler adds for the recommended CPU
	InitFollows          bool    // an init container has the same requests as the service
	Withheld             [3]bool // by size.Resource: the policy forbids the change, or the data are in doubt
}

// Totals returns the totals of the two sizes.
//
// A pod reserves at least the request of its largest init container. If an init container has the same requests as the service, a resize in
// place frees nothing until the pod is replaced, so the reduction counts as Reserved. A replica that is removed still frees everything. An
// init container with other requests needs no handling here, because no size below its request is recommended.
func (r Resize) Totals() Totals {
	totals, allowed := r.totalsWith(r.Recommended), r.allowed()
	// Withheld is how much more the allowed size requests than the recommended one.
	totals.Withheld = r.totalsWith(allowed).Recommended.minus(totals.Recommended)
	if r.InitFollows {
		// givenUp is what each remaining replica no longer requests. NewTotals only multiplies that by the replicas.
		givenUp := size.Size{
			CPUMillis:   max(r.Current.CPUMillis-allowed.CPUMillis, 0),
			MemoryBytes: max(r.Current.MemoryBytes-allowed.MemoryBytes, 0),
			Replicas:    allowed.Replicas,
		}
		totals.Reserved = NewTotals(r.Current, givenUp, r.MeanReplicas).Recommended
	}
	return totals
}

// totalsWith returns the totals for another size, with the replicas that an autoscaler adds for it.
func (r Resize) totalsWith(next size.Size) Totals {
	totals := NewTotals(r.Current, next, r.MeanReplicas)
	if next.CPUMillis != r.Current.CPUMillis {
		totals.Recommended.CPUMillis *= 1 + r.ReplicaGrowth
		totals.Recommended.MemoryBytes *= 1 + r.ReplicaGrowth
	}
	return totals
}

// allowed returns the recommended size without the scale-downs that are withheld.
func (r Resize) allowed() size.Size {
	allowed := r.Recommended
	for _, resource := range size.Resources {
		if r.Withheld[resource] {
			allowed.Set(resource, max(allowed.Get(resource), r.Current.Get(resource)))
		}
	}
	return allowed
}

// WithheldOf reports for each resource whether its recommended change is not to be made. Only a Recommendation says that.
func WithheldOf(s Sized) (withheld [3]bool) {
	r, _ := s.(*tidemarkv1.Recommendation)
	for _, resource := range size.Resources {
		withheld[resource] = slices.Contains(r.GetWithheld(), model.ResourceKey(resource))
	}
	return withheld
}

// InitFollows reports whether an init container was declared with the size of a service. Only a Recommendation says that.
func InitFollows(s Sized) bool {
	r, ok := s.(*tidemarkv1.Recommendation)
	return ok && r.GetLabels()[labelname.InitFollows] != ""
}

// TotalsOf returns the totals of the current and the recommended size of a message.
func TotalsOf(s Sized) Totals {
	current, recommended := Sizes(s)
	return totalsOf(s, current, recommended)
}

// EstimatedTotals is like TotalsOf. For a service that cannot be scaled down yet, such as a new one, it counts the estimated size in place
// of the recommended one.
func EstimatedTotals(s Sized) Totals {
	current, estimate := Estimate(s)
	return totalsOf(s, current, estimate)
}

func totalsOf(s Sized, current, recommended size.Size) Totals {
	if r, ok := s.(*tidemarkv1.Recommendation); ok && model.IsSplit(r.GetLabels()) {
		// This DaemonSet has a further service for each node pool, and its pods are counted there.
		return Totals{}
	}
	return Resize{current, recommended, s.GetMeanReplicas(), s.GetReplicaGrowth(), InitFollows(s), WithheldOf(s)}.Totals()
}

// Plus returns the sum of two totals.
func (t Totals) Plus(other Totals) Totals {
	return Totals{t.Current.Plus(other.Current), t.Recommended.Plus(other.Recommended), t.Reserved.Plus(other.Reserved), t.Withheld.Plus(other.Withheld)}
}

// Saved returns how much less the recommended size requests. More is negative.
func (t Totals) Saved() Amount {
	return t.Current.minus(t.Recommended)
}

// Freed is like Saved, without what stays reserved or is withheld. Every figure for what a change is worth is the price of this amount.
func (t Totals) Freed() Amount {
	return t.Saved().minus(t.Reserved).minus(t.Withheld)
}

// Changed returns by how much the requests change, in either direction.
func (t Totals) Changed() Amount {
	saved := t.Saved()
	return Amount{math.Abs(saved.CPUMillis), math.Abs(saved.MemoryBytes)}
}
