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

// This file turns the facts about a workload's pods into the labels of its services.

// podLabels returns the labels that hold for all containers, and those that are only about the main one. A workload without pods stays
// as stateful as it was.
func (w *Workload) podLabels(previous map[string]string) (all, main map[string]string) {
	var facts PodFacts
	if !w.hasRealPods() {
		facts.Stateful = previous[labelname.Stateful] == "true"
		facts.Priority = previous[labelname.Priority]
	}
	for _, p := range w.Pods {
		facts.Stateful, facts.PodLevelResources = facts.Stateful || p.Stateful, facts.PodLevelResources || p.PodLevelResources
		facts.KilledInit, facts.CrashingInit = max(facts.KilledInit, p.KilledInit), max(facts.CrashingInit, p.CrashingInit)
		facts.MemorySetting = cmp.Or(p.MemorySetting, facts.MemorySetting)
		facts.Priority = cmp.Or(p.Priority, facts.Priority)
	}
	stated := cmp.Or(w.MemorySetting, w.Team.Values[memorySetting], facts.MemorySetting, w.PodsTeam().Values[memorySetting])
	all = map[string]string{
		labelname.CopiedTo:         w.CopiedTo,
		labelname.LargeOnNodeUntil: w.untilLabel(previous[labelname.LargeOnNodeUntil], isLargeOnNode),
		labelname.BesideDataUntil:  w.untilLabel(previous[labelname.BesideDataUntil], isBesideData),
	}
	if facts.Stateful && model.KindName(w.Kind) != "StatefulSet" { // which needs no label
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

// hasBriefRuns reports whether the workload's Jobs end too soon to be measured. Until the next run is known, that stays as it was.
func (w *Workload) hasBriefRuns(previous map[string]string) bool {
	if w.RunSamples == 0 {
		return w.RunsJobs() && previous[labelname.BriefRuns] == "true"
	}
	return w.RunSamples < MinRunSamples
}

// recreatedLabel returns when the workload took the place of another. A source may never see the moment without either.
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

// containerLabels returns what holds for any replica of a container. Without pods, that stays as it was.
func (w *Workload) containerLabels(containers []Container, name string, previous map[string]string) map[string]string {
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
	if w.IsOwned && w.Kind == "Deployment" { // Pods with data keep their request anyway.
		labels[labelname.SlowMemoryResize] = labelname.ResizeByOperator
	}
	if slices.Contains(w.SettingsInRequest, name) {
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

// initLabels returns what the init containers of a pod mean for the size of a container. They follow only the main one, as
// followingInits has found.
func initLabels(pod *Pod, name, main string, followsMain [][2]bool) map[string]string {
	var (
		labels    = map[string]string{}
		following []string
		reserved  [2]int64
		others    = pod.requestsBeside(name)
	)
	for i, init := range pod.Inits {
		follows := followsMain[i]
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

// requestsBeside returns the CPU and the memory that all long-running containers but one request.
func (p *Pod) requestsBeside(name string) (others [2]int64) {
	for i := range p.Containers {
		if c := &p.Containers[i]; c.Name != name {
			others = [2]int64{others[size.CPU] + c.CPURequest, others[size.Memory] + c.MemoryRequest}
		}
	}
	return others
}

// stillReservedLabels returns what pods reserve in place of a container's requests, if that is more. ofInits is the result of
// initLabels. The pod that reserves the most stands for all, or else each pod that is replaced would make a revision.
func (w *Workload) stillReservedLabels(name string, has Resources, ofInits map[string]string) map[string]string {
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
	forGood := func(r size.Resource) int64 { // An init container with a size of its own has its label already.
		_, amount, _ := strings.Cut(ofInits[reservesLabels[r]], "=")
		return labelname.Amount(amount)
	}
	if cpu > max(has.CPURequest, forGood(size.CPU)) {
		labels[labelname.StillReservedCPU] = fmt.Sprint(cpu)
	}
	if memory > max(has.MemoryRequest, forGood(size.Memory)) {
		labels[labelname.StillReservedMemory] = fmt.Sprint(memory)
	}
	return labels
}

// follows reports in which resources an init container follows the main container. A resize in place changes only the latter, so without
// a template it goes on following once it has.
func (w *Workload) follows(init, main Container, previous map[string]string) [2]bool {
	follows := FollowingInit(w.declared(init), w.declared(main))
	if len(w.Template) == 0 && slices.Contains(strings.Split(previous[labelname.InitFollows], ","), init.Name) {
		for r, label := range reservesLabels {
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

// withFacts returns the labels of the workload's services together with those facts that have a value.
func (w *Workload) withFacts(facts ...map[string]string) map[string]string {
	labels := map[string]string{}
	for _, some := range facts {
		maps.Copy(labels, some)
	}
	maps.DeleteFunc(labels, func(_, value string) bool { return value == "" })
	own := w.serviceLabels()
	if len(labels) == 0 {
		return own // Services share them.
	}
	for name, value := range own {
		if _, isFact := labels[name]; !isFact {
			labels[name] = value
		}
	}
	return model.UsableLabels(labels)
}
