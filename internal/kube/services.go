package kube

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file turns a workload into services. A service is one container of a workload with all its replicas, such as "shop/web" for the main
// container and "shop/web:proxy" for a sidecar. An Allocation is the message that reports the size and the labels of a service to the
// server. The file answers three questions:
//   - Which workload gets a name that several of them map to? Resolve decides that.
//   - Which container is the main one? mainContainer decides that.
//   - Which size is reported while the pods differ? currentResources decides that.
//
// Allocations puts the last two answers together with the labels. An agent is the component that resizes pods. A workload that is scaled to
// zero is called asleep.
//
// Memory is compared without nudges, which are the few pages that the agent adds to make the kubelet repeat a resize.

// injected are containers that tools add to the pods of others. Such a container is the main container only if it is alone, as in a
// gateway.
var injected = []string{"cloud-sql-proxy", "consul-dataplane", "daprd", "istio-proxy", "kuma-sidecar", "linkerd-proxy", "vault-agent"}

// IsInjected reports whether a container is known to be added to pods by a tool, so that no manifest has it.
func IsInjected(container string) bool { return slices.Contains(injected, container) }

// Resolve chooses among workloads that map to the same service name, and returns the one that is the service, or nil if there are none.
//
// For example, a Deployment and a CronJob may both be named "web". Resolve drops workloads in three rounds, and skips a round that would
// leave none:
//  1. Those that run Jobs.
//  2. Those that are asleep. This spares workloads that run Jobs. Two of those would otherwise take turns, and mix their usage.
//  3. Those that have opted out of changes by Tidemark.
//
// If several remain, conflict names them, and the one in the service's previous allocation keeps the name. previous may be nil.
func Resolve(workloads []*Workload, previous *tidemarkv1.Allocation) (chosen *Workload, conflict string) {
	const maxNamed = 4
	workloads = preferOthers(workloads, (*Workload).RunsJobs)
	workloads = preferOthers(workloads, func(w *Workload) bool { return w.Replicas == 0 && !w.RunsJobs() })
	workloads = preferOthers(workloads, func(w *Workload) bool { return w.OptedOut })
	switch len(workloads) {
	case 0:
		return nil, ""
	case 1:
		return workloads[0], ""
	}
	slices.SortFunc(workloads, func(a, b *Workload) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	chosen = workloads[0]
	var names []string
	for _, w := range workloads {
		names = append(names, model.DescribeWorkload(w.ToAPI("")))
		if model.SameWorkload(w.ToAPI(""), previous.GetWorkload()) {
			chosen = w
		}
	}
	if len(names) > maxNamed {
		names = append(names[:maxNamed], "others")
	}
	return chosen, strings.Join(names, " and ")
}

// preferOthers returns a copy of workloads without the unwanted ones, unless all of them are unwanted.
func preferOthers(workloads []*Workload, isUnwanted func(*Workload) bool) []*Workload {
	if others := slices.DeleteFunc(slices.Clone(workloads), isUnwanted); len(others) > 0 {
		return others
	}
	return slices.Clone(workloads)
}

// ToAPI returns the message that identifies one of the workload's containers.
func (w *Workload) ToAPI(container string) *tidemarkv1.Workload {
	return &tidemarkv1.Workload{Cluster: w.Cluster, Namespace: w.Namespace, Kind: w.Kind, Name: w.Name, Container: container, Uid: w.UID}
}

// Allocations returns a service for each container of the workload's pods. The first is the main container, under the given name. previous
// returns what was last reported or stored for a service, or nil. For a workload that is asleep, Pods must have the pod that it would
// start.
//
// Each service gets its size from currentResources. Its labels carry facts that the recommender cannot see in the usage.
func (w *Workload) Allocations(name string, previous func(service string) *tidemarkv1.Allocation) []*tidemarkv1.Allocation {
	var containers []Container // of all pods; newer pods first, but those of a revision that was short of memory last
	for _, pod := range w.typicalPodsFirst(previous(name).GetLabels()) {
		for _, c := range pod.Containers {
			c.MemoryRequest, c.MemoryLimit = WithoutNudges(c.MemoryRequest), WithoutNudges(c.MemoryLimit)
			containers = append(containers, c)
		}
	}
	if len(containers) == 0 {
		return nil
	}
	names := []string{mainContainer(containers, previous(name))}
	for _, c := range containers {
		if !slices.Contains(names, c.Name) {
			names = append(names, c.Name)
		}
	}
	mainLabels := previous(name).GetLabels()
	// common has the labels for all services of the workload. own has those for the main container, and is replaced for each sidecar in the
	// loop below.
	common, own := w.podLabels(mainLabels)
	maps.Copy(common, w.teamLabels(previous(name)))
	common[labelname.Recreated] = w.recreatedLabel(previous(name))
	conflict := w.differingPods(names[0], previous(name)) // a message if the pods have different roles, and cannot share a size
	if conflict != "" {
		common[labelname.PodsDiffer] = "true"
	}
	newest := slices.MaxFunc(w.Pods, func(a, b Pod) int { return a.Created.Compare(b.Created) })
	followsMain := w.followingInits(&newest, names[0], mainLabels) // which init containers get the main container's size
	allocations := make([]*tidemarkv1.Allocation, len(names))
	for i, container := range names {
		service := name
		if i > 0 {
			service, own = name+":"+container, map[string]string{labelname.MainContainer: names[0]}
		}
		before := previous(service)
		r := w.currentResources(containers, container, before)
		ofInits := initLabels(&newest, container, names[0], followsMain)
		// withFacts merges all these maps. Each of the functions gives the labels for one kind of fact, such as a pod that was killed and
		// is still too small, or the room that init containers reserve.
		labels := w.withFacts(common, own, w.undersizedLabels(container, r, before.GetLabels()), w.confirmedKillLabels(container),
			w.containerLabels(containers, container, before.GetLabels()), ofInits, w.stillReservedLabels(container, r, ofInits),
			map[string]string{labelname.Releases: w.ReleasesLabel(container, before.GetLabels()), labelname.Burstable: w.burstableLabel(r, before.GetLabels())})
		allocations[i] = &tidemarkv1.Allocation{
			Service: service, Workload: w.ToAPI(container), Labels: labels, Asleep: w.Replicas == 0, Conflict: conflict,
			Size:   &tidemarkv1.Size{CpuMillis: int32(min(r.CPURequest, size.MaxCPUMillis)), MemoryBytes: r.MemoryRequest, Replicas: w.Replicas},
			Limits: &tidemarkv1.Limits{CpuMillis: int32(min(r.CPULimit, size.MaxCPUMillis)), MemoryBytes: r.MemoryLimit},
		}
	}
	return allocations
}

// hasRealPods reports whether any of w.Pods exists in the cluster. A workload that is asleep has a placeholder there instead, without a
// time of creation, which shows the pod that it would start.
func (w *Workload) hasRealPods() bool {
	return slices.ContainsFunc(w.Pods, func(p Pod) bool { return !p.Created.IsZero() })
}

// MainContainer returns the container that would be the main one if nothing were known of the service.
func MainContainer(containers []Container) string { return mainContainer(containers, nil) }

// mainContainer returns the container that the service has been so far, or else the one that requests or uses the most memory.
func mainContainer(containers []Container, previous *tidemarkv1.Allocation) string {
	remembered := previous.GetWorkload().GetContainer()
	if slices.ContainsFunc(containers, func(c Container) bool { return c.Name == remembered }) {
		return remembered
	}
	if remembered == "" { // The previous report names no container, so prefer one of the reported size that is no sidecar.
		matching := slices.DeleteFunc(slices.Clone(containers), func(c Container) bool { return c.weight() < 0 || !c.Matches(previous) })
		if len(matching) > 0 {
			containers = matching
		}
	}
	return slices.MaxFunc(containers, func(a, b Container) int {
		if a.weight() == 0 && b.weight() == 0 {
			return 0 // the first in the spec
		}
		return cmp.Or(cmp.Compare(a.weight(), b.weight()), cmp.Compare(b.Name, a.Name))
	}).Name
}

// weight ranks the candidates for the main container, of which the highest wins. It is negative for known sidecars.
func (c Container) weight() int64 {
	switch {
	case c.NativeSidecar:
		return -2
	case IsInjected(c.Name):
		return -1
	default:
		return max(c.MemoryRequest, c.MemoryUsage)
	}
}

// currentResources returns the size to report for the container of a name. The pods may differ in size, as during a resize. The first of
// these rules that applies decides:
//  1. If a pod was OOM-killed with more memory than the service has, its size counts. Its rollout is stuck, so the service would never get
//     that size otherwise. And the server does not trust a kill at a limit that the service has never had.
//  2. If any pod still has the previous size, that size stays. Otherwise an agent would take its change for complete after one pod.
//  3. The first of containers counts, which is usually that of the newest pod.
func (w *Workload) currentResources(containers []Container, name string, previous *tidemarkv1.Allocation) Resources {
	had := recommender.CPU{RequestMillis: int64(previous.GetSize().GetCpuMillis()), LimitMillis: int64(previous.GetLimits().GetCpuMillis())}
	var sizes []Resources
	for _, c := range containers {
		if c.Name != name {
			continue
		}
		// A starting container may have extra CPU for its start, which is no new size, so the previous CPU is reported. Jobs are
		// excepted: their pods may all end while they count as starting, and a real change would never be reported.
		if c.MayBeBoosted && c.HasMoreCPU(had) && !w.RunsJobs() {
			c.CPURequest, c.CPULimit = had.RequestMillis, had.LimitMillis
		}
		if w.wasKilledAbove(c, previous) {
			return c.Resources
		}
		sizes = append(sizes, c.Resources)
	}
	for _, r := range sizes {
		if r.Matches(previous) {
			return r
		}
	}
	return sizes[0]
}

// Exists reports whether a service has replicas or is asleep. The allocation may be nil.
func Exists(a *tidemarkv1.Allocation) bool { return a.GetSize().GetReplicas() > 0 || a.GetAsleep() }

// Matches reports whether a service that is not deleted has these requests and, if its limits are known, these limits.
func (r Resources) Matches(a *tidemarkv1.Allocation) bool {
	requests, limits := model.SizeFromAPI(a.GetSize()), model.LimitsFromAPI(a.GetLimits())
	return Exists(a) && requests.CPUMillis == r.CPURequest && requests.MemoryBytes == WithoutNudges(r.MemoryRequest) &&
		(!limits.Known || limits.CPUMillis == r.CPULimit && limits.MemoryBytes == WithoutNudges(r.MemoryLimit))
}
