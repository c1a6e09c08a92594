// Package override keeps overrides in memory, in step with their table. An override is what a person has set for a time: a hold, which
// stops all changes of some services, or a pin, which gives a service a chosen size. A service is one container of a workload, with all its
// replicas. An override names one service, or a pattern such as "shop/*".
package override

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// Set is a snapshot of overrides. Neither the set nor its overrides ever change. A nil Set is empty.
type Set struct {
	all        []*model.Override            // sorted by their start, and then by their creation
	byService  map[string][]*model.Override // those for one service, in the same order
	patterns   []*model.Override            // those for a pattern, in the same order
	unreadable bool                         // the ClickHouse table could not be read, so it may have more overrides
}

// NewSet returns a set. Of overrides with the same ID, the last one counts.
func NewSet(overrides []*model.Override) *Set {
	s, seen := &Set{byService: map[string][]*model.Override{}}, map[string]bool{}
	for _, o := range slices.Backward(overrides) {
		if !seen[o.ID] {
			s.all, seen[o.ID] = append(s.all, o), true
		}
	}
	slices.SortFunc(s.all, func(a, b *model.Override) int {
		return cmp.Or(a.Start.Compare(b.Start), a.Created.Time.Compare(b.Created.Time), cmp.Compare(a.ID, b.ID))
	})
	for _, o := range s.all {
		if o.Service == "" {
			s.patterns = append(s.patterns, o)
		} else {
			s.byService[o.Service] = append(s.byService[o.Service], o)
		}
	}
	return s
}

// All returns the overrides by their start. The caller must not change the list.
func (s *Set) All() []*model.Override {
	if s == nil {
		return nil
	}
	return s.all
}

// With returns a new set that also has the given overrides. They replace overrides with the same IDs.
func (s *Set) With(overrides []*model.Override) *Set {
	next := NewSet(slices.Concat(s.All(), overrides))
	next.unreadable = s.IsIncomplete()
	return next
}

// IsIncomplete reports whether there may be other overrides, as their table cannot be read.
func (s *Set) IsIncomplete() bool { return s != nil && s.unreadable }

// Hold returns the reason and the end of the longest hold in force, or an empty reason. For a sidecar, main is the service of the pod's
// main container, whose holds apply too. Otherwise it equals service.
func (s *Set) Hold(service, main string, now time.Time) (why recommender.Reason, end time.Time) {
	var longest *model.Override
	for _, o := range s.Of(service, main) {
		if o.Kind != model.KindHold || !o.IsInForce(now) {
			continue
		}
		if longest == nil || outlasts(o, longest) {
			longest = o
		}
	}
	if longest == nil {
		return why, end
	}
	// Agents, which resize the pods, normally also repair pods that an earlier resize has missed. This reason code stops that too.
	return recommender.Reason{Code: reason.Hold, Message: "all changes are put on hold" + longest.Describe()}, longest.End
}

// outlasts reports whether a ends after b. A zero End means never.
func outlasts(a, b *model.Override) bool {
	if b.End.IsZero() {
		return false
	}
	return a.End.IsZero() || a.End.After(b.End)
}

// Of returns the overrides for a service, also those that have just ended. For a sidecar, main is the service of the pod's main container.
// Otherwise it equals service.
func (s *Set) Of(service, main string) (found []*model.Override) {
	if s == nil {
		return nil
	}
	lists := [3][]*model.Override{s.patterns, s.byService[service]}
	if main != service {
		lists[2] = s.byService[main]
	}
	for _, list := range lists {
		for _, o := range list {
			if o.Covers(service, main) {
				found = append(found, o)
			}
		}
	}
	return found
}

// Pins returns the pins of a service, in the form that the recommender takes.
//
// A DaemonSet may have one service for each node pool, such as "shop/logs@batch". A pin of the whole DaemonSet, "shop/logs", then applies
// to that service too, unless a pin of its own is in force.
func (s *Set) Pins(service string, labels map[string]string, now time.Time) (pins []recommender.Pin) {
	if s == nil {
		return nil
	}
	overrides := s.byService[service]
	isPinned := slices.ContainsFunc(overrides, func(o *model.Override) bool { return o.Kind != model.KindHold && o.IsInForce(now) })
	if model.IsPool(labels) && !isPinned {
		overrides = NewSet(slices.Concat(s.byService[model.WithoutPool(service)], overrides)).All()
	}
	for _, o := range overrides {
		if o.Kind == model.KindHold {
			continue
		}
		pin := o.Pin()
		// A server whose clock was ahead may have dated the start or the early end of a pin in the future. Both count at once, but the
		// recommender only compares times, so move them to now.
		if o.HasBegun(now) && pin.Start.After(now) {
			pin.Start = now
		}
		if o.HasEnded(now) && pin.End.After(now) {
			pin.End = now
		}
		pins = append(pins, pin)
	}
	return pins
}

// Changes returns the overrides that have begun or ended between two snapshots. The snapshot before was taken at the time then, and the
// snapshot after is taken now. An override is returned if it is in force in only one of them.
func Changes(before *Set, then time.Time, after *Set, now time.Time) (changed []*model.Override) {
	// The set is usually unchanged, and only time has passed.
	if before == after {
		for _, o := range after.All() {
			if o.IsInForce(then) != o.IsInForce(now) {
				changed = append(changed, o)
			}
		}
		return changed
	}
	wasInForce := map[string]*model.Override{}
	for _, o := range before.All() {
		if o.IsInForce(then) {
			wasInForce[o.ID] = o
		}
	}
	for _, o := range after.All() {
		if o.IsInForce(now) && wasInForce[o.ID] == nil {
			changed = append(changed, o)
		} else if o.IsInForce(now) {
			delete(wasInForce, o.ID)
		}
	}
	// The overrides that are left in the map have ended.
	for _, o := range wasInForce {
		changed = append(changed, o)
	}
	return changed
}
