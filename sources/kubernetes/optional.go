package kubernetes

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// The source cannot work without its watches of pods and their controllers. Other watches, such as those of HorizontalPodAutoscalers and
// ConfigMaps, are optional: they may be slow or forbidden, and a signal such as an OOM kill never waits for them.
//
// A service is what the source reports to the server: one container of a workload, with its size and labels. What happens to it depends on
// the state of each optional watch, which checkWatchesLocked keeps up to date:
//   - current: the labels of the service are computed from the watch's objects.
//   - behind: the report of the service first waits up to maxLag for the watch (awaitsWatchesLocked). After that, the service keeps the
//     labels that came from the watch. It also gets a label that stops scale-downs (addWatchedFactsLocked), because an object that the
//     source has not seen, such as a new autoscaler, might forbid them.
//   - denied: the service keeps the labels that came from the watch. It does not wait, and does not get that label.
//
// The watch of namespaces is an exception. Reports wait for it too, but its labels are handled in team.go.

// maxLag has two uses. It is how long an optional watch may miss changes before it counts as behind. It is also how long the report of a
// service waits for a watch that is behind, unless the service has a signal.
//
// The wait keeps the service's history short. Without it, every start of the source and every change of a ConfigMap would add two entries:
// one with the label that stops scale-downs, and one without.
const maxLag = 5 * time.Second

const (
	autoscalersResource = "horizontalpodautoscalers"
	configMapsResource  = "configmaps"
)

// cost has the texts for warnings that say what is lost while an optional watch is denied or behind.
type cost struct{ whileDenied, whileBehind string }

const settingsBehind = "the memory of the services that may have a setting there is not scaled down"

// teamsUnknown is the cost of the watch of namespaces. A rescue is an urgent raise, as after an OOM kill.
const teamsUnknown = "the annotations of namespaces are unknown, so services whose policy has teams.may_set get only rescues"

// optional are the built-in resources that the source can do without.
var optional = map[string]cost{
	autoscalersResource: {"autoscaled workloads are not recognized", "nothing is scaled down"},
	configMapsResource: {
		"memory settings in them are unknown, which keeps the memory limits of those databases; --skip-config-maps ends this warning", settingsBehind,
	},
	namespacesResource: {teamsUnknown, teamsUnknown},
	"cronjobs":         {"CronJobs are left out", "workloads that run Jobs are not scaled down, and new ones are left out"},
	"jobs":             {"workloads that run Jobs are left out", "workloads that run Jobs are not scaled down, and new ones are left out"},
}

// operatorCost is the cost of the watch of an operator's custom resources. A hold is a person's request to stop all changes.
var operatorCost = cost{
	"their labels, annotations and memory settings are unknown, so a hold or a team's setting on them stops only the Kubernetes agent",
	"their workloads are not scaled down",
}

// watchState says whether the objects of an optional watch can be relied on.
type watchState int

const (
	current watchState = iota
	behind             // it is starting, slow, hanging or failing
	denied             // the source may not watch the resource, or the cluster does not have it
)

func (i *informer) findState() watchState {
	switch {
	case i.operator != nil && !i.operator.isNeeded(): // No object belongs to this operator, so its watch has not started and misses nothing.
		return current
	case i.IsDenied():
		return denied
	case !i.HasSynced() || i.Lag() > maxLag:
		return behind
	default:
		return current
	}
}

// checkWatchesLocked finds the states of the optional watches, warns of those that are behind, and marks the services that are affected.
func (s *source) checkWatchesLocked() {
	for scope, informers := range s.informers {
		isOutdated, hasChanged := s.isOutdated(scope), false
		for _, i := range informers {
			if !i.isOptional() {
				continue
			}
			// A required watch of this scope is failing (isOutdated), which is reported as a problem already. The optional watch then keeps
			// its state. A new state would have the sizes sent again, and the source's sizes are out of date.
			if isOutdated && i.HasSynced() {
				continue
			}
			state := i.findState()
			hasChanged = hasChanged || state != i.state
			i.state = state
			var warning error
			if state == behind && i.Lag() > maxLag { // A watch that has only just started needs no warning.
				warning = fmt.Errorf("the watch of %s is behind; meanwhile, %s", i.subject, i.cost.whileBehind)
			}
			s.Monitor.SetWarning("lag of "+i.subject, warning)
		}
		if hasChanged {
			s.markScopeLocked(scope)
		}
	}
	s.reportUnreadLocked()
}

// markScopeLocked marks all services in a namespace to be computed again, or in all namespaces for "".
func (s *source) markScopeLocked(scope string) {
	for ref, name := range s.names {
		if scope == "" || scope == ref.Namespace {
			s.stale[name.set] = true
		}
	}
	for _, r := range s.cluster.replicas {
		if scope == "" || scope == r.controller.Namespace {
			r.forgetEngines() // The cached memory settings of its containers may depend on the watch.
		}
	}
}

// stateLocked returns the state of an optional watch in a namespace. A watch that the source was configured to skip counts as current.
func (s *source) stateLocked(namespace, resource string) watchState {
	for _, i := range s.informersOf(namespace) {
		if i.resource == resource {
			return i.state
		}
	}
	return current
}

// behindForWorkloadLocked returns the resource of a watch that is behind and concerns all containers of a workload, or "". Those are the
// watches of autoscalers, of the workload's Jobs, and of the custom resource that it belongs to.
func (s *source) behindForWorkloadLocked(ref kube.Ref) string {
	resources := []string{autoscalersResource}
	if s.cluster.runsJobs(ref) {
		resources = append(resources, "cronjobs", "jobs")
	}
	if link := s.cluster.linkOfWorkload(ref); link != nil {
		resources = append(resources, link.watch.resource)
	}
	for _, resource := range resources {
		if s.stateLocked(ref.Namespace, resource) == behind {
			return resource
		}
	}
	return ""
}

// awaitsWatchesLocked reports whether the report of a service set (the services of one workload) should wait a little longer for an
// optional watch. It also keeps track of how long the set has waited.
func (s *source) awaitsWatchesLocked(set *serviceSet) bool {
	if !s.isBehindLocked(set) {
		set.behindSince = time.Time{}
		return false
	}
	if set.behindSince.IsZero() {
		set.behindSince = time.Now()
	}
	return time.Since(set.behindSince) < maxLag
}

// isBehindLocked reports whether any watch that a service set depends on is behind, including those of the ConfigMaps that may configure
// the memory of its containers.
func (s *source) isBehindLocked(set *serviceSet) bool {
	for ref := range set.workloads {
		if s.behindForWorkloadLocked(ref) != "" || s.stateLocked(ref.Namespace, namespacesResource) == behind {
			return true
		}
		for _, r := range s.cluster.liveReplicas(ref) {
			for i := range r.containers {
				if _, state := s.engineSourceLocked(r, i); state == behind {
					return true
				}
			}
		}
	}
	return false
}

// setsWithSignalsLocked returns the names of the service sets that have a signal to send.
func (s *source) setsWithSignalsLocked() map[string]bool {
	sets := map[string]bool{}
	for _, signal := range s.signals {
		sets[s.names[s.cluster.workloadOfReplica(signal.replica)].set] = true
	}
	for _, signal := range s.cpuSignals {
		sets[s.names[s.cluster.workloadOfReplica(signal.replica)].set] = true
	}
	return sets
}

// addWatchedFactsLocked adds the labels that come from optional watches to facts, which become labels of a container's service. For a watch
// that is not current, the previous labels stay. For one that is behind, it also adds the labels that stop scale-downs.
func (s *source) addWatchedFactsLocked(facts map[string]string, ref kube.Ref, replicas []*replica, container string, previous map[string]string) {
	stopScaleDown := func(label, resource string) {
		if facts[label] == "" {
			facts[label] = resource
		}
	}
	// These two labels stop scale-downs. Their value names what is missing: a series of cAdvisor, or the resource of a watch.
	for _, label := range []string{labelname.CPUDataMissing, labelname.MemoryDataMissing} {
		// If no replica of the container is measured, facts starts with the previous values of these labels. Such a value may name a watch
		// that has caught up since. So it is removed here, and set again below if the watch is still behind.
		if s.isWatchedResource(facts[label]) {
			delete(facts, label)
		}
	}
	maps.Copy(facts, s.autoscalerLabelsLocked(ref, replicas, container, previous))
	if resource := s.behindForWorkloadLocked(ref); resource != "" {
		stopScaleDown(labelname.CPUDataMissing, resource)
		stopScaleDown(labelname.MemoryDataMissing, resource)
	}
	for _, r := range replicas {
		i := r.indexOf(container)
		if i < 0 {
			continue
		}
		// The engine is the program in the container, such as a JVM. A ConfigMap or a custom resource may say how much memory it uses.
		resource, state := s.engineSourceLocked(r, i)
		if state != current && previous[labelname.Engine] != "" {
			facts[labelname.Engine] = previous[labelname.Engine]
		}
		if state == behind {
			facts[labelname.SettingIsDefault] = previous[labelname.SettingIsDefault]
			stopScaleDown(labelname.MemoryDataMissing, resource)
		}
	}
}

func (s *source) isWatchedResource(name string) bool {
	_, ok := optional[name]
	return ok || slices.ContainsFunc(s.operators, func(w *operatorWatch) bool { return w.resource == name })
}
