package dryrun

import (
	"cmp"
	"math"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// This file finds out how much of a change the admission policies allow. If a container should go from 1Gi to 4Gi, and a policy refuses
// more than 2Gi, the container should still get 2Gi. The refusal does not state that bound in a form that code can read, so the search
// tries a few sizes in dry runs.
//
// search.answer goes through these stages:
//
//  1. It tries the wanted size, 4Gi. If that is admitted, the answer is 4Gi, or what a mutating webhook has left of it.
//  2. It tries the present size, 1Gi. If that is refused too, the answer is unknown.
//  3. It tries the bounds that were found for other replicas (tryBounds).
//  4. It searches by itself (findPart), with at most maxSearchRuns dry runs. Here 2Gi is admitted, and the larger sizes are refused.
//
// A Size has one Amount for CPU and one for memory. An Amount is a request and a limit, and IsGuaranteed if the two are equal.

// nudgeMargin is how far a raise of memory stays below the bound of a policy. After a raise, the agent may add a few KiB to the limit to
// make a kubelet update the pod's cgroup. These nudges have to stay within the bound too.
const nudgeMargin = 1 << 20

// WithNudges returns a size with nudgeMargin more memory, which is more than all nudges together ever add.
func WithNudges(size pods.Size) pods.Size { return addMemory(size, nudgeMargin) }

// addMemory adds bytes, which may be negative, to the memory limit of a size, and also to the request if that equals the limit.
func addMemory(size pods.Size, bytes int64) pods.Size {
	memory := &size[pods.Memory]
	if memory.IsGuaranteed() {
		memory.Request += bytes
	}
	if memory.Limit > 0 {
		memory.Limit += bytes
	}
	return size
}

// search answers one question with the dry runs of one probe, which is the pod that is sent in them.
type search struct {
	results *results // the cached dry runs of this probe
	bounds  *bounds  // where earlier searches for pods of the same controller have ended
	now     time.Time
	dryRun  func(pods.Size) result // makes a dry run with a size, and caches its result in results
	from    pods.Size              // the present size
	// isSearching says that the wanted size has been refused.
	isSearching bool
	// presentSizeCut describes how a mutating webhook lowers an amount that the container has already. It is "" if no result has shown
	// that.
	presentSizeCut string
	// hasLateResult says that a dry run has timed out. The search treats its size as refused, so it may end short of the policy's bound.
	hasLateResult bool
}

// ask returns the result for a size, from the cache or from a new dry run.
func (s *search) ask(size pods.Size) result {
	r, ok := s.results.find(size, s.now)
	if !ok {
		r = s.dryRun(size)
	}
	s.hasLateResult = s.hasLateResult || r.isLate
	for _, resource := range pods.Resources {
		// kept is the part of the asked amount that the container has already. If the returned pod has less, a webhook cuts that too.
		kept, admitted := s.from[resource].AtMost(size[resource]), r.admittedSize[resource]
		admitted.Limit = cmp.Or(admitted.Limit, kept.Limit) // A pod without a limit may use any amount.
		if r.isAdmitted && kept.Exceeds(admitted) {
			s.presentSizeCut = describeChange(r)
		}
	}
	return r
}

// tryInSearch is isAdmitted for a size that is only tried to find a bound. It also returns false if the search has used up its dry runs.
func (s *search) tryInSearch(size pods.Size) bool {
	if _, ok := s.results.find(size, s.now); !ok && !s.results.reserveSearchRun(size) {
		return false
	}
	return s.isAdmitted(size)
}

// isAdmitted reports whether a pod with a size is admitted, and no webhook cuts the change to that size.
func (s *search) isAdmitted(size pods.Size) bool {
	r := s.ask(size)
	return r.isAdmitted && admittedPart(s.from, size, r.admittedSize) == size
}

// answerWithMargin is like answer, for a raise of memory that may be nudged afterwards. It leaves nudgeMargin below a policy's bound.
func (s *search) answerWithMargin(to pods.Size) Answer {
	nudged := addMemory(to, nudgeMargin)
	r := s.ask(nudged)
	if r.isAdmitted && admittedPart(s.from, nudged, r.admittedSize) == nudged {
		return Answer{Size: to, Refusal: r.refusal, hasMargin: true}
	}
	// The size with the margin is not admitted, so the size without it is tried next. Both dry runs count towards maxSearchRuns.
	if _, ok := s.results.find(to, s.now); !ok {
		s.results.reserveSearchRun(to)
		s.results.reserveSearchRun(nudged)
	}
	answer := s.answer(to)
	if answer.IsUnknown || answer.Size[pods.Memory].Limit <= s.from[pods.Memory].Limit {
		return answer
	}
	// Go below the bound by the margin. That smaller size needs a check of its own, because a policy may refuse it too, such as one that
	// wants multiples of some amount.
	if less := admittedPart(s.from, answer.Size, addMemory(answer.Size, -nudgeMargin)); less == s.from || s.isAdmitted(less) {
		answer.Size, answer.Refusal = less, cmp.Or(answer.Refusal, r.refusal, describeChange(r))
	}
	return answer
}

// answer returns as much of the change to a size as is admitted.
func (s *search) answer(to pods.Size) Answer {
	wanted := s.ask(to)
	if wanted.isAdmitted {
		if part := admittedPart(s.from, to, wanted.admittedSize); part != to {
			return Answer{Size: part, Refusal: describeChange(wanted), isByWebhook: true}
		}
		return Answer{Size: to, Refusal: wanted.refusal}
	}
	// The wanted size is refused. If the present size is refused too, the refusal says nothing about sizes, and a search is useless.
	if present := s.ask(s.from); wanted.isLate || !present.isAdmitted {
		return Answer{Size: s.from, Refusal: cmp.Or(present.refusal, wanted.refusal), IsUnknown: true}
	}
	s.isSearching = true
	// Another replica may have found the bound already. Try that before the first search with this probe.
	if s.results.beginSearch() {
		if part := s.tryBounds(s.from, to); part != s.from {
			return Answer{Size: part, Refusal: wanted.refusal}
		}
	}
	part := s.findPart(to)
	s.bounds.add(part) // Even if that is only the present size, it helps a replica that is smaller.
	// Try the bounds of earlier searches too. The replicas of a revision may want different sizes, and an earlier question may have used up
	// the dry runs of the search.
	return Answer{Size: s.tryBounds(part, to), Refusal: wanted.refusal}
}

// tryBounds tries the sizes at which earlier searches have ended, each cut to the wanted change. It returns one that is admitted and goes
// further than best, or else best itself.
func (s *search) tryBounds(best, to pods.Size) pods.Size {
	for _, bound := range s.bounds.latestFirst() {
		part := admittedPart(s.from, to, bound)
		isFurther := part != s.from && (best == s.from || part[pods.Memory].Limit > best[pods.Memory].Limit)
		if isFurther && s.isAdmitted(part) {
			best = part
		}
	}
	return best
}

func describeChange(r result) string {
	return "a policy or a webhook changes its " + r.asked.DescribeChange(r.admittedSize)
}

// findPart returns as much of a refused change as is admitted. A policy does not say where its bound is, so it tries each resource alone,
// then the memory limit alone, and last bisects what is left of each resource. Memory comes first, as a container is killed for lack of
// that.
func (s *search) findPart(to pods.Size) pods.Size {
	best := s.from
	for _, r := range []pods.Resource{pods.Memory, pods.CPU} {
		if alone := best.With(r, to[r]); alone != best && s.tryInSearch(alone) {
			best = alone
		}
	}
	current, wanted := best[pods.Memory], to[pods.Memory]
	raisesBoth := wanted.Request > current.Request && wanted.Limit > current.Limit
	if raisesBoth && !wanted.IsGuaranteed() {
		if limitAlone := best.With(pods.Memory, pods.Amount{Request: current.Request, Limit: wanted.Limit}); s.tryInSearch(limitAlone) {
			best = limitAlone
		}
	}
	for _, r := range []pods.Resource{pods.Memory, pods.CPU} {
		best[r] = s.bisect(best, r, to[r])
	}
	return best
}

// bisect varies one resource of an admitted size, up to an amount that was refused. It returns the furthest amount that is admitted.
func (s *search) bisect(admitted pods.Size, r pods.Resource, refused pods.Amount) pods.Amount {
	from, best := admitted[r], admitted[r]
	// Search on the limit if there is one and it changes, and otherwise on the request. The other value moves in proportion.
	leading := func(a pods.Amount) int64 {
		if from.Limit != refused.Limit && from.Limit > 0 {
			return a.Limit
		}
		return a.Request
	}
	// best is the furthest amount that is known to be admitted, and bound is the nearest value that is not. Each round tries a value
	// between the two, and moves one of them there. Once the dry runs are used up, every value counts as refused.
	for bound := leading(refused); ; {
		next, ok := roundBetween(r, min(leading(best), bound), max(leading(best), bound))
		if !ok {
			return best
		}
		share := float64(next-leading(from)) / float64(leading(refused)-leading(from))
		amount := pods.Amount{Request: interpolate(r, from.Request, refused.Request, share), Limit: interpolate(r, from.Limit, refused.Limit, share)}
		if from.IsGuaranteed() && refused.Limit > from.Limit { // Keep the request equal to the limit, up to the wanted request.
			amount.Request = min(amount.Limit, refused.Request)
		}
		if s.tryInSearch(admitted.With(r, amount)) {
			best = amount
		}
		// The value was not admitted, so the search goes on between best and that value.
		if leading(best) != next {
			bound = next
		}
	}
}

// granularity returns the smallest step between the amounts that a search tries: 1Mi of memory, or one millicore.
func granularity(r pods.Resource) int64 {
	if r == pods.Memory {
		return 1 << 20
	}
	return 1
}

func interpolate(r pods.Resource, from, to int64, share float64) int64 {
	if from == to {
		return from
	}
	return int64(math.Round((float64(from)+float64(to-from)*share)/float64(granularity(r)))) * granularity(r)
}

// roundBetween returns a round amount near the geometric mean of two, because people write round bounds. It returns false if the two are
// too close for that to matter.
func roundBetween(r pods.Resource, low, high int64) (int64, bool) {
	low = max(low, granularity(r))
	if high-low <= max(low/64, 4*granularity(r)) {
		return 0, false
	}
	mean, unit := math.Sqrt(float64(low)*float64(high)), float64(granularity(r))
	switch {
	case r == pods.CPU && mean >= pods.Core:
		unit = pods.Core
	case r == pods.CPU:
		unit = pods.Core / 10
	}
	// The step is the largest power of two, in units, that fits between low and the mean. Between 1Gi and 4Gi that is 1Gi, and the result
	// is 2Gi.
	step := unit * math.Exp2(math.Floor(math.Log2((mean-float64(low))/unit)))
	amount := int64(math.Round(math.Round(mean/step)*step/float64(granularity(r)))) * granularity(r)
	return amount, low < amount && amount < high
}

// admittedPart returns how much of a change a pod gets, if a dry run asked for the size to and returned a pod with the size admitted. Each
// request and limit of the result lies between from and to.
func admittedPart(from, to, admitted pods.Size) (part pods.Size) {
	clamp := func(from, to, amount int64) int64 { return min(max(amount, min(from, to)), max(from, to)) }
	for _, r := range pods.Resources {
		part[r].Request = clamp(from[r].Request, to[r].Request, admitted[r].Request)
		part[r].Limit = clamp(from[r].Limit, to[r].Limit, cmp.Or(admitted[r].Limit, to[r].Limit)) // A pod without a limit may use any amount.
		if part[r].Limit > 0 && part[r].Request > part[r].Limit {
			part[r].Request = part[r].Limit
		}
		staysGuaranteed := from[r].IsGuaranteed() && to[r].IsGuaranteed()
		if staysGuaranteed && !part[r].IsGuaranteed() {
			part[r] = from[r] // A resize must not change the pod's QoS class.
		}
	}
	return part
}
