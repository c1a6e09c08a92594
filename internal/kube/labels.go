package kube

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file turns the facts about a workload's pods into labels of its services. A service is one container of the workload. The labels
// carry to the recommender what usage does not show, such as that the pods are stateful ("have data"). The package labelname describes each
// label. A source is the component that reads workloads, from the API server or from Prometheus, and reports their services.
//
// Many functions take the labels that the service has had so far, as previous. A fact keeps its previous value while there is no pod to
// read it from, because each change of a label makes a new revision of the recommendation.
//
// The second half of the file is about init containers. A pod reserves the larger of an init container's request and the sum of its
// long-running containers. So an init container can keep a scale-down from freeing anything. Take one that requests 4 GiB, in a pod with
// one long-running container, the main container:
//   - If both were declared with the same size, the init container "follows": new pods get the main container's new size in both.
//     followingInits finds such init containers, and initLabels lists them in the label InitFollows.
//   - If it does not follow, the pod reserves 4 GiB however small the main container is. initLabels says so in InitReservesMemory.
//   - If it follows, but the main container was lowered in place, the running pod still reserves 4 GiB until it is replaced.
//     stillReservedLabels says so in StillReservedMemory.
//
// CPU has labels of the same kinds. Arrays of two are indexed by size.CPU and size.Memory.

// podLabels returns the labels for the services of all containers, and the labels that only the main container's service gets. A workload
// without pods keeps its previous labels for being stateful and for its priority.
func (w *Workload) podLabels(previous map[string]string) (all, main map[string]string) {
	var facts PodFacts
	if !w.hasRealPods() {
		facts.Stateful = previous[labelname.Stateful] == "true"
		facts.Priority = previous[labelname.Priority]
	}
	for _, p := range w.Pods {
		facts.Stateful, facts.PodLevelResources = facts.Stateful || p.Stateful, facts.PodLevelResources || p.PodLevelResources
		// These are names of init containers. max picks the same name whatever the order of the pods, and prefers any name to "".
		facts.KilledInit, facts.CrashingInit = max(facts.KilledInit, p.KilledInit), max(facts.CrashingInit, p.CrashingInit)
		facts.MemorySetting = cmp.Or(p.MemorySetting, facts.MemorySetting)
		facts.Priority = cmp.Or(p.Priority, facts.Priority)
	}
	// People can state in an annotation or a label how much memory their database or runtime is configured to use. A statement on the
	// workload wins over one on its pods.
	stated := cmp.Or(w.MemorySetting, w.Team.Values[memorySetting], facts.MemorySetting, w.PodsTeam().Values[memorySetting])
	// CopiedTo names the workload that gets this one's template after a canary release. LargeOnNodeUntil records that a pod was large for
	// its node. BesideDataUntil records that a stateless pod shared its node with a stateful one. The value of those two is the date on
	// which the fact expires.
	all = map[string]string{
		labelname.CopiedTo:         w.CopiedTo,
		labelname.LargeOnNodeUntil: w.untilLabel(previous[labelname.LargeOnNodeUntil], isLargeOnNode),
		labelname.BesideDataUntil:  w.untilLabel(previous[labelname.BesideDataUntil], isBesideData),
	}
	if facts.Stateful && model.KindName(w.Kind) != "StatefulSet" { // A StatefulSet is known to be stateful without the label.
		all[labelname.Stateful] = "true"
	}
	if w.hasBriefRuns(previous) {
		all[labelname.BriefRuns] = "true"
	}
	if facts.PodLevelResources {
		all[labelname.PodLevelResources] = "true"
	}
	return all, map[string]string{
		labelname.InitKilled: facts.KilledInit, labelname.InitCrashing: facts.CrashingInit, labelname.Priority: facts.Priority,
		labelname.MemorySetting: model.ValidText(stated, model.MaxNameLength),
		labelname.EvictableBy:   w.evictor(previous),
	}
}

// MinRunSamples is how often a run of a Job has to be measured for its peak to count as seen.
const MinRunSamples = 4

// hasBriefRuns reports whether the workload's Jobs end too soon to be measured. If no recent run is known, the previous label decides.
func (w *Workload) hasBriefRuns(previous map[string]string) bool {
	if w.RunSamples == 0 {
		return w.RunsJobs() && previous[labelname.BriefRuns] == "true"
	}
	return w.RunSamples < MinRunSamples
}

// recreatedLabel returns when the workload replaced another one of the same name. previous is the last report of the service. A source may
// never see the moment at which neither exists, so a new UID counts as a replacement too.
func (w *Workload) recreatedLabel(previous *tidemarkv1.Allocation) string {
	uid := previous.GetWorkload().GetUid()
	switch {
	case !w.Recreated.IsZero():
		return w.Recreated.UTC().Format(time.RFC3339)
	case uid != "" && w.UID != "" && uid != w.UID:
		return time.Now().UTC().Format(time.RFC3339)
	default:
		return previous.GetLabels()[labelname.Recreated]
	}
}

// containerLabels returns the labels with the facts about the container of a name, collected from all its replicas. A workload without pods
// keeps the previous values.
func (w *Workload) containerLabels(containers []Container, name string, previous map[string]string) map[string]string {
	// isDefault stays true if, in every replica, the database or runtime (the engine) runs with its default memory setting.
	labels, isDefault := map[string]string{}, w.hasRealPods()
	for _, c := range containers {
		if c.Name != name {
			continue
		}
		for label, value := range map[string]string{
			labelname.SlowCPUResize: c.SlowCPUResize, labelname.SlowMemoryResize: c.SlowMemoryResize,
			labelname.CPUReadAtStart: c.CPUReadAtStart, labelname.Engine: c.Engine,
		} {
			labels[label] = cmp.Or(labels[label], value)
		}
		if c.NativeSidecar {
			labels[labelname.InitContainer] = "true"
		}
		isDefault = isDefault && c.SettingIsDefault
	}
	if isDefault {
		labels[labelname.SettingIsDefault] = "true"
	}
	// If an operator owns a Deployment, a resize may have to go through that operator, so the memory request must not change often.
	// Stateful workloads need no such label, because they keep their request anyway.
	if w.IsOwned && w.Kind == "Deployment" {
		labels[labelname.SlowMemoryResize] = labelname.ResizeByOperator
	}
	if slices.Contains(w.SettingsInRequest, name) { // Its operator refuses a memory request below the engine's setting.
		labels[labelname.SettingInRequest] = "true"
	}
	if !w.hasRealPods() {
		for _, label := range []string{labelname.SlowCPUResize, labelname.SlowMemoryResize, labelname.Engine, labelname.SettingIsDefault} {
			labels[label] = cmp.Or(labels[label], previous[label])
		}
	}
	return labels
}

// reservesLabels name the init container whose request a pod reserves, for CPU and for memory.
var reservesLabels = [2]string{size.CPU: labelname.InitReservesCPU, size.Memory: labelname.InitReservesMemory}

// followingInits returns in which resources each init container of a pod follows the main container, whose previous labels are given.
func (w *Workload) followingInits(pod *Pod, main string, previous map[string]string) [][2]bool {
	follows := make([][2]bool, len(pod.Inits))
	at := slices.IndexFunc(pod.Containers, func(c Container) bool { return c.Name == main })
	if at < 0 {
		return follows
	}
	for i, init := range pod.Inits {
		follows[i] = w.follows(init, pod.Containers[at], previous)
	}
	return follows
}

// initLabels returns the labels that say what a pod's init containers mean for the container of a name: which of them follow it, and below
// which request a scale-down frees nothing, because the pod reserves the request of an init container anyway. Init containers follow only
// the main container. followsMain is the result of followingInits.
func initLabels(pod *Pod, name, main string, followsMain [][2]bool) map[string]string {
	var (
		labels    = map[string]string{}
		following []string
		reserved  [2]int64
		others    = pod.requestsBeside(name)
	)
	for i, init := range pod.Inits {
		follows := followsMain[i]
		// beyond is the request below which lowering this container frees nothing. It is 3 GiB if the init container requests 4 GiB and the
		// other long-running containers 1 GiB. The label has the highest such amount, as "NAME=AMOUNT".
		beyond := [2]int64{init.CPURequest - others[size.CPU], init.MemoryRequest - others[size.Memory]}
		if name == main && follows != [2]bool{} {
			following = append(following, init.Name)
		}
		for r, label := range reservesLabels {
			if !follows[r] && beyond[r] > reserved[r] {
				reserved[r], labels[label] = beyond[r], fmt.Sprintf("%s=%d", init.Name, beyond[r])
			}
		}
	}
	labels[labelname.InitFollows] = strings.Join(following, ",")
	return labels
}

// requestsBeside returns the CPU and the memory that the pod's long-running containers request, without the named one.
func (p *Pod) requestsBeside(name string) (others [2]int64) {
	for i := range p.Containers {
		if c := &p.Containers[i]; c.Name != name {
			others = [2]int64{others[size.CPU] + c.CPURequest, others[size.Memory] + c.MemoryRequest}
		}
	}
	return others
}

// stillReservedLabels returns the labels for a container that was lowered in place, while an init container that follows it still has the
// old size. The pod then goes on reserving the old amount until it is replaced, and the labels have that amount. ofInits is the result of
// initLabels.
//
// The pod that reserves the most counts for all. Otherwise each replaced pod would change the labels, and so make a new revision.
func (w *Workload) stillReservedLabels(name string, current Resources, ofInits map[string]string) map[string]string {
	if ofInits[labelname.InitFollows] == "" {
		return nil
	}
	var cpu, memory int64
	for i := range w.Pods {
		others := w.Pods[i].requestsBeside(name)
		for _, init := range w.Pods[i].Inits {
			cpu, memory = max(cpu, init.CPURequest-others[size.CPU]), max(memory, WithoutNudges(init.MemoryRequest)-others[size.Memory])
		}
	}
	labels := map[string]string{}
	reservedByOtherInits := func(r size.Resource) int64 { // initLabels has a label for those that do not follow.
		_, amount, _ := strings.Cut(ofInits[reservesLabels[r]], "=")
		return labelname.Amount(amount)
	}
	if cpu > max(current.CPURequest, reservedByOtherInits(size.CPU)) {
		labels[labelname.StillReservedCPU] = fmt.Sprint(cpu)
	}
	if memory > max(current.MemoryRequest, reservedByOtherInits(size.Memory)) {
		labels[labelname.StillReservedMemory] = fmt.Sprint(memory)
	}
	return labels
}

// follows reports in which resources an init container follows the main container.
//
// A resize in place changes only the main container, so the two differ in the pod afterwards. If the source sees no template to compare
// them in, an init container that has followed according to the previous labels goes on following.
func (w *Workload) follows(init, main Container, previous map[string]string) [2]bool {
	follows := FollowingInit(w.declared(init), w.declared(main))
	if len(w.Template) == 0 && slices.Contains(strings.Split(previous[labelname.InitFollows], ","), init.Name) {
		for r, label := range reservesLabels {
			// The label InitFollows does not say in which resource. The init container has followed in each resource whose "reserves" label
			// does not name it, because those labels name only init containers that do not follow.
			follows[r] = follows[r] || !strings.HasPrefix(previous[label], init.Name+"=")
		}
	}
	return follows
}

// declared returns the resources that a container has in the template, or else its own.
func (w *Workload) declared(c Container) Resources {
	if i := slices.IndexFunc(w.Template, func(other Container) bool { return other.Name == c.Name }); i >= 0 {
		return w.Template[i].Resources
	}
	return c.Resources
}

// withFacts merges some maps of labels, drops the empty values, and adds the workload's own labels where their names are still free.
func (w *Workload) withFacts(facts ...map[string]string) map[string]string {
	labels := map[string]string{}
	for _, some := range facts {
		maps.Copy(labels, some)
	}
	maps.DeleteFunc(labels, func(_, value string) bool { return value == "" })
	own := w.serviceLabels()
	if len(labels) == 0 {
		return own // Services share this map, which saves a copy for each.
	}
	for name, value := range own {
		if _, isFact := labels[name]; !isFact {
			labels[name] = value
		}
	}
	return model.UsableLabels(labels)
}
