package dryrun

import (
	"cmp"
	"math"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// nudgeMargin is the memory that a raise leaves below a bound, so that nudges stay within that too.
const nudgeMargin = 1 << 20

// WithNudges returns a size with more memory than nudges ever add to it.
func WithNudges(size pods.Size) pods.Size { return addMemory(size, nudgeMargin) }

// addMemory moves the memory limit of a size, and a request that equals it.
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

// search answers one question with the dry runs of one probe.
type search struct {
	results *results
	bounds  *bounds
	now     time.Time
	dryRun  func(pods.Size) result // It adds to the results.
	from    pods.Size
	// isSearching says that the wanted size has been refused.
	isSearching bool
	// presentCut is the change that a webhook makes to an amount of the present size. It is "" if no result has shown one.
	presentCut string
}

func (s *search) ask(size pods.Size) result {
	r, ok := s.results.find(size, s.now)
	if !ok {
		r = s.dryRun(size)
	}
	for _, resource := range pods.Resources {
		kept, gets := s.from[resource].AtMost(size[resource]), r.gets[resource]
		gets.Limit = cmp.Or(gets.Limit, kept.Limit) // A pod without a limit may use any amount.
		if r.isAdmitted && kept.Exceeds(gets) {
			s.presentCut = describeChange(r)
		}
	}
	return r
}

// admits is ask for a size that is only tried to find a bound. It returns false if no such dry run is left.
func (s *search) admits(size pods.Size) bool {
	if _, ok := s.results.find(size, s.now); !ok && !s.results.maySearch(size) {
		return false
	}
	return s.isAdmitted(size)
}

func (s *search) isAdmitted(size pods.Size) bool {
	r := s.ask(size)
	return r.isAdmitted && within(s.from, size, r.gets) == size
}

// answerWithMargin is answer for a raise of memory that nudges may add to.
func (s *search) answerWithMargin(to pods.Size) Answer {
	nudged := addMemory(to, nudgeMargin)
	r := s.ask(nudged)
	if r.isAdmitted && within(s.from, nudged, r.gets) == nudged {
		return Answer{Size: to, Refusal: r.refusal, hasMargin: true}
	}
	if _, ok := s.results.find(to, s.now); !ok { // This dry run and the one for the margin count as two of the search.
		s.results.maySearch(to)
		s.results.maySearch(nudged)
	}
	answer := s.answer(to)
	if answer.IsUnknown || answer.Size[pods.Memory].Limit <= s.from[pods.Memory].Limit {
		return answer
	}
	// A policy that has refused one size may refuse a smaller one too, such as one that wants multiples of some amount.
	if less := within(s.from, answer.Size, addMemory(answer.Size, -nudgeMargin)); less == s.from || s.isAdmitted(less) {
		answer.Size, answer.Refusal = less, cmp.Or(answer.Refusal, r.refusal, describeChange(r))
	}
	return answer
}

func (s *search) answer(to pods.Size) Answer {
	wanted := s.ask(to)
	if wanted.isAdmitted {
		if gets := within(s.from, to, wanted.gets); gets != to {
			return Answer{Size: gets, Refusal: describeChange(wanted), isByWebhook: true}
		}
		return Answer{Size: to, Refusal: wanted.refusal}
	}
	if present := s.ask(s.from); wanted.isLate || !present.isAdmitted {
		return Answer{Size: s.from, Refusal: cmp.Or(present.refusal, wanted.refusal), IsUnknown: true, IsLate: wanted.isLate || present.isLate}
	}
	s.isSearching = true
	if s.results.beginSearch() {
		if part := s.tryBounds(s.from, to); part != s.from {
			return Answer{Size: part, Refusal: wanted.refusal}
		}
	}
	part := s.findPart(to)
	s.bounds.add(part) // Even the present size helps a replica that has less.
	// The replicas of a revision may want different sizes, and an earlier question may have used up the dry runs of the search.
	return Answer{Size: s.tryBounds(part, to), Refusal: wanted.refusal}
}

// tryBounds returns a part of a change that earlier searches suggest, if that is admitted and goes further than another.
func (s *search) tryBounds(gets, to pods.Size) pods.Size {
	for _, bound := range s.bounds.latestFirst() {
		part := within(s.from, to, bound)
		isFurther := part != s.from && (gets == s.from || part[pods.Memory].Limit > gets[pods.Memory].Limit)
		if isFurther && s.isAdmitted(part) {
			gets = part
		}
	}
	return gets
}

func describeChange(r result) string {
	return "a policy or a webhook changes its " + r.asked.DescribeChange(r.gets)
}

// findPart returns as much of a refused change as is admitted. A policy does not say where its bound is, so it tries each resource alone,
// then the memory limit alone, and last a part of what is left. Memory comes first, as a container is killed for lack of that.
func (s *search) findPart(to pods.Size) pods.Size {
	gets := s.from
	for _, r := range []pods.Resource{pods.Memory, pods.CPU} {
		if alone := gets.With(r, to[r]); alone != gets && s.admits(alone) {
			gets = alone
		}
	}
	has, wants := gets[pods.Memory], to[pods.Memory]
	raisesBoth := wants.Request > has.Request && wants.Limit > has.Limit
	if raisesBoth && !wants.IsGuaranteed() {
		if limitAlone := gets.With(pods.Memory, pods.Amount{Request: has.Request, Limit: wants.Limit}); s.admits(limitAlone) {
			gets = limitAlone
		}
	}
	for _, r := range []pods.Resource{pods.Memory, pods.CPU} {
		gets[r] = s.bisect(gets, r, to[r])
	}
	return gets
}

// bisect returns the furthest amount that is admitted between that of an admitted size and a refused one.
func (s *search) bisect(admitted pods.Size, r pods.Resource, refused pods.Amount) pods.Amount {
	from, best := admitted[r], admitted[r]
	leading := func(a pods.Amount) int64 {
		if from.Limit != refused.Limit && from.Limit > 0 {
			return a.Limit
		}
		return a.Request
	}
	for bound := leading(refused); ; {
		next, ok := roundBetween(r, min(leading(best), bound), max(leading(best), bound))
		if !ok {
			return best
		}
		share := float64(next-leading(from)) / float64(leading(refused)-leading(from))
		amount := pods.Amount{Request: interpolate(r, from.Request, refused.Request, share), Limit: interpolate(r, from.Limit, refused.Limit, share)}
		if from.IsGuaranteed() && refused.Limit > from.Limit { // The request stays with the limit, as far as it is wanted.
			amount.Request = min(amount.Limit, refused.Request)
		}
		if s.admits(admitted.With(r, amount)) {
			best = amount
		}
		if leading(best) != next {
			bound = next
		}
	}
}

// grain returns the step of the amounts that a search tries.
func grain(r pods.Resource) int64 {
	if r == pods.Memory {
		return 1 << 20
	}
	return 1
}

func interpolate(r pods.Resource, from, to int64, share float64) int64 {
	if from == to {
		return from
	}
	return int64(math.Round((float64(from)+float64(to-from)*share)/float64(grain(r)))) * grain(r)
}

// roundBetween returns a round amount near the geometric mean of two, because people write round bounds. It returns false if the two are
// too close for that to matter.
func roundBetween(r pods.Resource, low, high int64) (int64, bool) {
	low = max(low, grain(r))
	if high-low <= max(low/64, 4*grain(r)) {
		return 0, false
	}
	mean, unit := math.Sqrt(float64(low)*float64(high)), float64(grain(r))
	switch {
	case r == pods.CPU && mean >= pods.Core:
		unit = pods.Core
	case r == pods.CPU:
		unit = pods.Core / 10
	}
	step := unit * math.Exp2(math.Floor(math.Log2((mean-float64(low))/unit)))
	amount := int64(math.Round(math.Round(mean/step)*step/float64(grain(r)))) * grain(r)
	return amount, low < amount && amount < high
}

// within returns the part of a change that a pod gets, if it asks for all of it and is admitted with another size.
func within(from, to, admitted pods.Size) (gets pods.Size) {
	clamp := func(from, to, amount int64) int64 { return min(max(amount, min(from, to)), max(from, to)) }
	for _, r := range pods.Resources {
		gets[r].Request = clamp(from[r].Request, to[r].Request, admitted[r].Request)
		gets[r].Limit = clamp(from[r].Limit, to[r].Limit, cmp.Or(admitted[r].Limit, to[r].Limit)) // A pod without a limit may use any amount.
		if gets[r].Limit > 0 && gets[r].Request > gets[r].Limit {
			gets[r].Request = gets[r].Limit
		}
		staysGuaranteed := from[r].IsGuaranteed() && to[r].IsGuaranteed()
		if staysGuaranteed && !gets[r].IsGuaranteed() {
			gets[r] = from[r] // A resize must not change the pod's QoS class.
		}
	}
	return gets
}
