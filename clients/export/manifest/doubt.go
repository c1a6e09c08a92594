package manifest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An export edits the requests and limits (the "amounts") in a Git repository. It tests each edit by rendering the repository, as Kustomize
// and Helm would. But that rendering is only a model of what the deployer, such as Flux or Argo CD, really does. This file checks whether
// the model can be trusted for an edit. An edit that fails one of these checks is "unproven": it is printed, and not written.
//
//  1. No LimitRange in the repository refuses the new size (deploymentDoubt).
//  2. The object counts as deployed, and no field of its deployer holds the edit back (deploymentDoubt).
//  3. The rendered amounts are those that the workload has in the cluster, or had earlier (isConfirmed). If the rendering requests 2 CPUs
//     and the cluster has only ever had 500m, something else may set the request, and would override the edit too.
//
// An Entry is the new size of a service, which is one container of a workload. A match is the rendered object that was found for it, with
// the path of its "block", the map with its amounts. An editSet is one way to edit the files for that size. An obstacle tells the user why
// a size is not written.

// unproven returns the obstacle for an edit that fails here. It is final, because edits for other services cannot remove the doubt.
func unproven(why, remedy string) *obstacle {
	return &obstacle{cause: "the edit is unproven, and is not written", why: why, remedy: remedy, isFinal: true}
}

const orMarkIt = "make the edit by hand; or, to have it written, " + markIt

// withoutDoubtful returns the edit sets that pass the checks of this file. The sets come with the best first. If none passes, it returns
// why the best one fails.
func (m *matcher) withoutDoubtful(e Entry, c match, sets []editSet) (kept []editSet, first *obstacle) {
	for _, set := range sets {
		var files []string
		for _, edit := range set.edits {
			files = append(files, edit.source.path)
		}
		why := m.deploymentDoubt(set.update, append([]*gitops.Object{c.object}, c.copies...), files)
		if why == nil && !m.isConfirmed(e, c) {
			why = unproven("the rendering has other amounts than the cluster has or had, so something else may set them",
				"if the repository is ahead of the cluster, export again once it is deployed; otherwise "+orMarkIt)
		}
		if why == nil {
			kept = append(kept, set)
		} else if first == nil {
			first, why.edit = why, set.describeEdit()
		}
	}
	if len(kept) > 0 {
		return kept, nil
	}
	return nil, first
}

// deploymentDoubt returns why a change of some files may not reach some objects, or nil.
func (m *matcher) deploymentDoubt(u *update, objects []*gitops.Object, files []string) *obstacle {
	if why := m.checkLimitRanges(u.entry); why != nil {
		return why
	}
	w := u.entry.GetWorkload()
	for _, o := range objects {
		// o.Root is the deployment of a directory or a file that has produced the object, and IsReached says that it counts as deployed. If
		// the user has named paths with --root (m.repository.Roots), the root has to follow from one of them. Otherwise Flux or Argo CD has
		// to deploy it, unless they deploy nothing in this repository.
		if !o.Root.IsReached && len(m.repository.Roots) > 0 {
			return unproven("the named roots do not lead to "+o.Root.Start(), "if the cluster is deployed from there too, add it as a root")
		}
		if !o.Root.IsReached {
			return unproven("nothing of Flux or Argo CD deploys "+o.Root.Start(), "if the cluster is deployed from there in another way, name it with --root")
		}
		for _, file := range slices.Compact(files) {
			edit := gitops.Edit{File: file, Kind: model.KindName(w.GetKind()), Name: w.GetName(), WithReplicas: u.replicas != nil}
			if why := m.rendering.Doubt(o, edit); why != "" {
				return unproven(why, "see that the deployer applies it, and "+orMarkIt)
			}
		}
	}
	return nil
}

// isConfirmed reports whether the cluster confirms a match: its block has the requests and limits that the workload's template has now, or
// had earlier. Earlier amounts count because Tidemark's agent resizes pods without changing the repository.
func (m *matcher) isConfirmed(e Entry, c match) bool {
	o := c.object
	if o.Release != nil {
		// The match is a Helm release whose chart is not in the repository. So equal amounts are the only evidence that the container gets
		// this block of values. Earlier amounts count only if Tidemark has changed the service, as that explains why the pods now differ
		// from the values.
		isResizedByUs := e.GetLastChange().GetCode() != ""
		return m.hasPresentAmounts(e, o, c.block) || (isResizedByUs && m.hadAmounts(e, o, c.block))
	}
	written, _ := resourcesAt(o.Tree, c.block)
	hasDefaults := len(m.limitRangesOf(e)) > 0
	if hasDefaults && written == (kube.Resources{}) {
		return true // The manifest has no amounts, so those of the pods may be the defaults of a LimitRange.
	}
	// The amounts that the block has must equal those in the cluster. The block must also have each amount that the entry changes and that
	// the pods have (isComplete). Suppose that the pods have a memory limit, and the manifest has none. Then something outside the
	// repository adds that limit, and may override the edit too. This second test is skipped where a missing amount is normal
	// (mayBePartial): outside a pod spec, as in an operator's resource, in a patch, and in a namespace with a LimitRange.
	_, isInPod := podSpecAround(o.Tree, c.block)
	mayBePartial := !isInPod || o.Patch != nil || hasDefaults
	isComplete := func(inCluster kube.Resources) bool {
		return mayBePartial || !lacksAny(withDefaultRequests(written), e.changingOf(inCluster))
	}
	// Compare with the present size in the cluster, which is e.Unchanged, and then with each earlier one.
	if m.hasPresentAmounts(e, o, c.block) && isComplete(resourcesOf(e.Unchanged())) {
		return true
	}
	return slices.ContainsFunc(m.pastOf(e), func(past kube.Resources) bool { return hasAmountsOf(written, past) && isComplete(past) })
}

// changingOf returns r with only the requests and limits that the entry changes. The others are 0.
func (e Entry) changingOf(r kube.Resources) kube.Resources {
	from, to := resourcesOf(e.Unchanged()), resourcesOf(e)
	ifChanged := func(amount, from, to int64) int64 {
		if from == to {
			return 0
		}
		return amount
	}
	return kube.Resources{
		CPURequest: ifChanged(r.CPURequest, from.CPURequest, to.CPURequest), MemoryRequest: ifChanged(r.MemoryRequest, from.MemoryRequest, to.MemoryRequest),
		CPULimit: ifChanged(r.CPULimit, from.CPULimit, to.CPULimit), MemoryLimit: ifChanged(r.MemoryLimit, from.MemoryLimit, to.MemoryLimit),
	}
}

// describeEdit says what an edit set would write, and where.
func (set editSet) describeEdit() string {
	var changes []string
	for _, r := range size.Resources {
		for _, amount := range set.amounts[r] {
			changes = append(changes, r.String()+" "+amount)
		}
	}
	return fmt.Sprintf("in %s, %s", listSome(set.places()), strings.Join(changes, ", "))
}
