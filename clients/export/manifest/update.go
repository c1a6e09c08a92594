package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// This file compares the size that a service should have with its block, which is the map with its requests and limits in a rendered object
// or in a marked document. The result is a list of values to write. Which files have to be edited for that is decided in edits.go.
//
// A service is one container of a workload, and an "amount" is one request or limit. Three sizes take part:
//
//   - The Entry has the new size.
//   - Entry.Unchanged has the size of the pods in the cluster.
//   - The variables named written have the size in the block. It may differ from the pods', because Tidemark's agent resizes those in
//     place.
//
// For CPU and for memory, changeOf finds the amounts in which the block differs from the new size, and isDue decides whether they are
// written. Suppose that the block requests 2 CPUs and the pods have 1. A new size of 500m is written. A new size of 1 CPU is no change in
// the cluster, so it is written only with the option allAmounts. Init containers and replicas are handled last.
//
// Arrays of two or three are indexed by size.Resource: CPU, memory, replicas.

// update is what has to change in an object or a document, so that a service has its size.
type update struct {
	entry Entry
	tree  any
	block path // the path in tree of the map with the requests and limits, which may be missing

	before         size.Size // the requests that the block has
	isBelowCluster bool      // the memory in the block is at most that of the pods

	writes   []write
	replicas *write      // nil if they stay
	amounts  [3][]string // by resource, such as "request from 2 to 500m"
	cautions []string    // for the reviewer
	notes    []string    // about what stays
}

// write is a value that a tree should have.
type write struct {
	path     path
	value    string
	isNumber bool
}

// notAnAmountError says that a request or a limit cannot be read.
type notAnAmountError struct{ path path }

func (e notAnAmountError) Error() string { return e.path.String() + " is not an amount" }

type updateOptions struct {
	// allAmounts also writes an amount that needs no change in the cluster, if the block has a different one.
	allAmounts bool
	// needsMemory reports whether the container of another block in the tree has a setting, such as -Xmx of a JVM, that does not fit into
	// the new memory.
	needsMemory func(block path) bool
}

// newUpdate compares an entry with a block, and returns the values to write. The error is a notAnAmountError, or an *obstacle that tells
// the user why the size cannot be written.
func newUpdate(e Entry, tree any, block path, options updateOptions) (*update, error) {
	u, allAmounts := &update{entry: e, tree: tree, block: block}, options.allAmounts
	written, err := resourcesAt(tree, block)
	if err != nil {
		return nil, err
	}
	u.before = size.Size{CPUMillis: written.CPURequest, MemoryBytes: written.MemoryRequest}
	u.isBelowCluster = hasLessMemory(withDefaultRequests(written), resourcesOf(e.Unchanged()))
	var changes [2]sizing.Amount
	writtenAmounts := [2]sizing.Amount{
		size.CPU:    {Request: written.CPURequest, Limit: written.CPULimit},
		size.Memory: {Request: written.MemoryRequest, Limit: written.MemoryLimit},
	}
	for r, amounts := range writtenAmounts {
		if changes[r], err = u.changeOf(size.Resource(r), amounts, written == kube.Resources{}); err != nil {
			return nil, err
		}
		if changes[r] != (sizing.Amount{}) && written != (kube.Resources{}) && !u.isDue(size.Resource(r), allAmounts) {
			// The file differs from the cluster, but no change is due. Keep it, as it may have an edit that is not deployed yet.
			u.notes = append(u.notes, fmt.Sprintf("has other amounts of %s in the repository than in the cluster, which stay as no change of them is due", size.Resource(r)))
			changes[r] = sizing.Amount{}
		}
		if changes[r].Limit > 0 { // Remember the old limit, so that the reviewer is warned if it falls by more than half.
			u.entry.writtenLimits.Set(size.Resource(r), amounts.Limit)
		}
	}
	if err := u.checkPodLevel(withDefaultRequests(written), changes); err != nil {
		return nil, err
	}
	u.addWrites(block, changes, "")
	u.addInitContainers(written, changes, options.needsMemory)
	u.addReplicas(allAmounts)
	return u, nil
}

// hasLessMemory reports whether the memory request and limit in written are at most those in than.
func hasLessMemory(written, than kube.Resources) bool {
	return written.MemoryRequest <= than.MemoryRequest && (than.MemoryLimit <= 0 || written.MemoryLimit <= than.MemoryLimit)
}

// isDue reports whether the amounts of a resource may be written. They may if the entry changes them. With allAmounts, the file may also
// catch up with the cluster, unless the server withholds changes of that resource because of the policy or doubtful data.
func (u *update) isDue(r size.Resource, allAmounts bool) bool {
	if r == size.Memory && u.entry.keepsMemory {
		return false // A setting such as -Xmx needs the present memory.
	}
	if u.entry.changes(r) {
		return true
	}
	if !allAmounts {
		return false
	}
	// After the agent has raised the memory for an OOM kill, the pods have more than the file. The file has to catch up even if a
	// scale-down of memory is withheld, or the next release would bring the kills back.
	isBehind := r == size.Memory && u.isBelowCluster
	return isBehind || !slices.Contains(u.entry.GetWithheld(), model.ResourceKey(r))
}

// changeOf returns the request and the limit of a resource that have to be written. Each is 0 if it stays. written has the amounts of the
// block, with 0 for a missing one, and isEmpty says that the block has no amount of any resource.
//
// A missing amount comes from elsewhere, such as a chart or a LimitRange, so it is added only if it changes. An empty block gets all
// amounts, because many charts and operators use their defaults only while it is empty.
func (u *update) changeOf(r size.Resource, written sizing.Amount, isEmpty bool) (c sizing.Amount, err error) {
	e, current := u.entry, u.entry.Unchanged()
	request, limit := e.Requests.Get(r), e.Limits.Get(r)
	getsAll := isEmpty && e.Change() > 0
	needsLimit := written.Limit > 0 || limit != current.Limits.Get(r) || getsAll
	// An amount such as 1.1Gi is no whole number of bytes. Kubernetes rounds it up and a metric may not, so one byte is no difference.
	isRounded := r == size.Memory && written.Limit == limit+1
	if needsLimit && limit != written.Limit && !isRounded {
		c.Limit = limit
	}
	needsRequest := written.Request > 0 || request != current.Requests.Get(r) || getsAll
	if c.Limit > 0 {
		needsRequest = true // Kubernetes takes the limit for a missing request, which would then change with it.
	}
	// GetLastChange is set if Tidemark has changed the service before.
	if written.Limit > request && e.GetLastChange() != nil {
		// The agent may have lowered only the request. If the block has none, the next release would set it to the limit again.
		needsRequest = true
	}
	if needsRequest && request != written.Request {
		c.Request = request
	}
	// The block has a limit that Tidemark has not seen in the cluster. That limit is not edited, so the new request has to fit below it.
	hasUnreportedLimit := limit == 0 && written.Limit > 0
	if hasUnreportedLimit && c.Request > written.Limit && e.changes(r) {
		return c, &obstacle{
			why:    fmt.Sprintf("the repository has a %s limit of %s that no source has reported, and that is below the new request of %s", r, r.Format(written.Limit), r.Format(request)),
			remedy: "raise that limit, or remove it",
		}
	}
	return c, nil
}

// checkPodLevel refuses a raise in a pod that has requests or limits as a whole. Kubernetes rejects a container that does not fit into those.
func (u *update) checkPodLevel(written kube.Resources, changes [2]sizing.Amount) error {
	podSpec, ok := podSpecAround(u.tree, u.block)
	if !ok {
		return nil
	}
	pod, _ := resourcesAt(u.tree, podSpec.with("resources"))
	raisesCPU := changes[size.CPU].Request > written.CPURequest || changes[size.CPU].Limit > written.CPULimit
	raisesMemory := changes[size.Memory].Request > written.MemoryRequest || changes[size.Memory].Limit > written.MemoryLimit
	mayExceedCPU := raisesCPU && pod.CPURequest+pod.CPULimit > 0
	mayExceedMemory := raisesMemory && pod.MemoryRequest+pod.MemoryLimit > 0
	if mayExceedCPU || mayExceedMemory {
		return &obstacle{why: "its pods have resources as a whole, into which a larger container may not fit", remedy: "raise both by hand, or move the pod's resources to its containers"}
	}
	return nil
}

// addWrites adds a write for each amount in changes that is not 0. initContainer names the init container that the block belongs to, and is
// "" for the service's own block. Only changes of that block are described in amounts.
func (u *update) addWrites(block path, changes [2]sizing.Amount, initContainer string) {
	add := func(name string, r size.Resource, amount int64) {
		if amount == 0 {
			return
		}
		w := write{path: block.with(name+"s", model.ResourceKey(r)), value: r.Format(amount)}
		u.writes = append(u.writes, w)
		if initContainer == "" {
			u.amounts[r] = append(u.amounts[r], name+" "+describeWrite(w, u.tree))
		}
	}
	add("request", size.CPU, changes[size.CPU].Request)
	add("request", size.Memory, changes[size.Memory].Request)
	add("limit", size.CPU, changes[size.CPU].Limit)
	add("limit", size.Memory, changes[size.Memory].Limit)
}

func describeWrite(w write, tree any) string {
	if from := w.path.text(tree); from != "" {
		return "from " + from + " to " + w.value
	}
	return "set to " + w.value
}

// addInitContainers lets init containers "follow" the main container: one that has the same CPU or memory in the manifest gets the same
// change of it. A pod reserves at least the request of its largest init container, so a scale-down would otherwise free nothing. declared
// has the main container's amounts before the change.
func (u *update) addInitContainers(declared kube.Resources, changes [2]sizing.Amount, needsMemory func(path) bool) {
	if u.entry.isSidecar() || changes == [2]sizing.Amount{} {
		return
	}
	var inits path
	if podSpec, ok := podSpecAround(u.tree, u.block); ok {
		inits = podSpec.with("initContainers")
	}
	isFollowed := false // An init container changes with the service.
	for i, container := range gitops.Items(inits.in(u.tree)) {
		block := inits.with(strconv.Itoa(i), "resources")
		own, err := resourcesAt(u.tree, block)
		if err != nil || gitops.Text(container, "restartPolicy") == "Always" || slices.Equal(block, u.block) {
			continue // With restartPolicy Always it is a sidecar, which is a service of its own.
		}
		var followed [2]sizing.Amount
		for r, follows := range kube.FollowingInit(withDefaultRequests(own), withDefaultRequests(declared)) {
			if follows {
				followed[r] = changes[r]
			}
		}
		name := gitops.Text(container, "name")
		if followed[size.Memory] != (sizing.Amount{}) && needsMemory(block) {
			followed[size.Memory] = sizing.Amount{}
			u.cautions = append(u.cautions, "the init container "+name+" keeps its memory for a setting of its own, so the pods reserve no less")
		}
		if followed != [2]sizing.Amount{} {
			isFollowed, u.cautions = true, append(u.cautions, "the init container "+name+" follows, as it has the same size")
			u.addWrites(block, followed, name)
		}
	}
	// The server counts on an init container that follows, but this tree has none. It may come from a chart, for example.
	if !isFollowed && model.HasReason(u.entry.Recommendation, reason.InitFollows) {
		u.cautions = append(u.cautions, "it has an init container of the same size: see that it follows, or its pods reserve no less")
	}
}

// withDefaultRequests sets each missing request to its limit, as Kubernetes does.
func withDefaultRequests(r kube.Resources) kube.Resources {
	r.CPURequest, r.MemoryRequest = cmp.Or(r.CPURequest, r.CPULimit), cmp.Or(r.MemoryRequest, r.MemoryLimit)
	return r
}

// addReplicas adds the write of spec.replicas if the entry changes the replicas. With allAmounts, a count in the file may also catch up
// with the cluster, if the policy has Tidemark choose the replicas. A variable, or a kind without that field, only gives a caution.
func (u *update) addReplicas(allAmounts bool) {
	e := u.entry
	w := write{path: path{"spec", "replicas"}, value: strconv.FormatInt(e.Requests.Replicas, 10), isNumber: true}
	written := w.path.text(u.tree)
	mayCatchUp := e.GetSizesReplicas() && written != "" && u.isDue(size.Replicas, allAmounts)
	if written == w.value || (!e.changesReplicas() && !mayCatchUp) {
		return
	}
	_, err := strconv.Atoi(cmp.Or(written, "1"))
	if err != nil || !workloadKinds[gitops.Text(u.tree, "kind")].hasReplicas {
		u.skipReplicas()
		return
	}
	u.replicas, u.amounts[size.Replicas] = &w, []string{describeWrite(w, u.tree)}
}

func (u *update) skipReplicas() {
	u.replicas, u.amounts[size.Replicas] = nil, nil
	u.cautions = append(u.cautions, fmt.Sprintf("it should have %d replicas, which are written only where a plain workload has a number of its own", u.entry.Requests.Replicas))
}

// allWrites returns the writes together with that of the replicas.
func (u *update) allWrites() []write {
	if u.replicas == nil {
		return u.writes
	}
	return append(slices.Clip(u.writes), *u.replicas)
}

// resourcesAt returns the amounts of a block.
func resourcesAt(tree any, block path) (r kube.Resources, err error) {
	read := func(list string, of size.Resource) int64 {
		at := block.with(list, model.ResourceKey(of))
		parsed, parseErr := quantity.Parse(cmp.Or(at.text(tree), "0"))
		if parseErr != nil && err == nil {
			err = notAnAmountError{at}
		}
		if of == size.CPU {
			return parsed.MilliValue()
		}
		return parsed.Value()
	}
	r.CPURequest, r.MemoryRequest = read("requests", size.CPU), read("requests", size.Memory)
	r.CPULimit, r.MemoryLimit = read("limits", size.CPU), read("limits", size.Memory)
	return r, err
}

// hasAmounts reports whether a value is a block with a request or a limit of CPU or memory.
func hasAmounts(value any) bool {
	return slices.ContainsFunc(amountPaths, func(amount path) bool { return gitops.Text(value, amount...) != "" })
}
