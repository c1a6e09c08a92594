package model

import (
	"slices"
	"strings"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A service is one container of a workload, with all its replicas. A policy can scale a service by groups: further sets of replicas beside
// the service's own, each with its own size. The service itself is then called the base. This file has the names of groups, and reads their
// sizes from a recommendation. A target is the size that an agent, the component that applies recommendations, is asked to apply now.

// GroupService returns the service under which the sizes and the usage of a group are reported.
func GroupService(base, group string) string { return base + "." + group }

// CutGroup undoes GroupService. ok says only that the name could be that of a group, because other services may have dots in their names
// too.
func CutGroup(service string) (base, group string, ok bool) {
	base, group, ok = strings.CutLast(service, ".")
	if !ok || strings.ContainsAny(group, "/:") {
		return service, "", false
	}
	return base, group, true
}

// ChangesGroup reports whether a group has to be created, changed or removed.
func ChangesGroup(g *tidemarkv1.Group) bool {
	return SizeFromAPI(g.GetCurrent()) != SizeFromAPI(g.GetTarget())
}

// ChangesGroups reports whether any group of a recommendation has to be created, changed or removed.
func ChangesGroups(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetGroups(), ChangesGroup)
}

// SameGroupTargets reports whether two recommendations ask for the same groups.
func SameGroupTargets(a, b *tidemarkv1.Recommendation) bool {
	return slices.EqualFunc(a.GetGroups(), b.GetGroups(), func(a, b *tidemarkv1.Group) bool {
		return a.GetName() == b.GetName() && SizeFromAPI(a.GetTarget()) == SizeFromAPI(b.GetTarget())
	})
}

// GroupTargets returns the targets of the groups that change, by name. An agent sends them in ReportScaling once it has applied them.
func GroupTargets(r *tidemarkv1.Recommendation) map[string]*tidemarkv1.Size {
	targets := map[string]*tidemarkv1.Size{}
	for _, g := range r.GetGroups() {
		if ChangesGroup(g) {
			targets[g.GetName()] = SizeToAPI(SizeFromAPI(g.GetTarget()))
		}
	}
	return targets
}

// SizeWithGroups returns the current size of a service, with the replicas of its groups added.
func SizeWithGroups(r *tidemarkv1.Recommendation) size.Size {
	current := SizeFromAPI(r.GetCurrent())
	for _, g := range r.GetGroups() {
		current.Replicas += int64(g.GetCurrent().GetReplicas())
	}
	return current
}

// TargetWithGroups returns the target of a service, with the target replicas of its groups added.
func TargetWithGroups(r *tidemarkv1.Recommendation) size.Size {
	target := SizeFromAPI(r.GetTarget())
	for _, g := range r.GetGroups() {
		target.Replicas += int64(g.GetTarget().GetReplicas())
	}
	return target
}

// lostGroupReplicas returns how many replicas the targets take away from groups. Groups that grow do not reduce that number.
func lostGroupReplicas(r *tidemarkv1.Recommendation) (lost int64) {
	for _, g := range r.GetGroups() {
		lost += int64(max(0, g.GetCurrent().GetReplicas()-g.GetTarget().GetReplicas()))
	}
	return lost
}
