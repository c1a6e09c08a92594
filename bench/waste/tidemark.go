package main

import (
	"cmp"
	"maps"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const sweepMinutes = 10

var defaults = policy.Default()

// tidemark runs the recommender with the default policy. It stands in for the server and for the Kubernetes agent, which resizes in place
// and has no consent to start a rollout. There is no brake.
type tidemark struct {
	services []*service // by container
	release  int
	sweeps   schedule

	edits hpaEdits // nil unless the owner follows all advice, at the installation and again a day later
}

// service is a container as the server knows it.
type service struct {
	tables

	name    string
	engine  *engines.Spec // nil if it runs none
	expires time.Time     // of its last decision
}

func newTidemark(w *workload) sizer {
	t := &tidemark{sweeps: schedule{period: sweepMinutes, offset: w.releases.offset}}
	for i := range w.containers {
		t.services = append(t.services, &service{engine: w.engine(&w.containers[i])})
	}
	return t
}

func (t *tidemark) observe(p *play) {
	for i, s := range t.services {
		s.addUsage(p, &p.played[i])
	}
}

// resize evaluates the services when the server would: in the sweep, for a signal or a new size, or when a decision expires. New pods
// get the newest target too.
func (t *tidemark) resize(p *play) {
	now := timeOf(p.minute)
	readsAdvice := t.edits != nil && (p.minute == installed || p.minute == installed+day)
	isDue := t.sweeps.begins(p.minute) || p.isRenewed || readsAdvice
	for _, s := range t.services {
		isDue = isDue || s.hasNews || (!s.expires.IsZero() && !now.Before(s.expires))
	}
	if p.releases.begins(p.minute) {
		t.release++
	}
	changes := make([]recommender.Change, len(t.services))
	if isDue && p.minute >= installed {
		t.describe(p)
		for i, s := range t.services {
			d := s.decide(t.services, p.played[i].tally)
			changes[i] = apply(d, p, &p.sizes[i])
			if readsAdvice {
				t.follow(d.Advice, p, i)
			}
		}
	}
	for i, s := range t.services {
		s.addSize(p, p.sizes[i], changes[i])
	}
}

// describe gives each service the labels and the setting that a source would report, by the code that the sources share.
func (t *tidemark) describe(p *play) {
	typical := kube.Pod{Name: p.name, Release: strconv.Itoa(t.release), Created: timeOf(0)}
	object := corev1.Pod{Status: corev1.PodStatus{QOSClass: corev1.PodQOSGuaranteed}}
	for i, has := range p.sizes {
		c := kube.Container{Name: p.containers[i].name, Resources: has}
		if engine := t.services[i].engine; engine != nil {
			c.Engine, c.SettingIsDefault = engine.Name(), engine.IsDefault()
		}
		if has.CPULimit != has.CPURequest || has.MemoryLimit != has.MemoryRequest {
			object.Status.QOSClass = corev1.PodQOSBurstable
		}
		typical.Containers = append(typical.Containers, c)
	}
	controllers := map[string]string{deployment: "ReplicaSet", rollout: "ReplicaSet", cronJob: "Job"}
	typical.PodFacts = kube.FactsOf(&object, cmp.Or(controllers[p.kind], p.kind))
	w := kube.Workload{Ref: kube.Ref{Namespace: "fleet", Kind: p.kind, Name: p.name}, Replicas: 1, Pods: []kube.Pod{typical}}
	previous := func(string) *tidemarkv1.Allocation {
		return &tidemarkv1.Allocation{Workload: w.ToAPI(p.containers[0].name)} // The main container stays the main one.
	}
	for i, allocation := range w.Allocations("fleet/"+p.name, previous) {
		s := t.services[i]
		s.name, s.history.Workload, s.history.Labels = allocation.GetService(), allocation.GetWorkload(), allocation.GetLabels()
		if p.hpa != nil {
			autoscalers := []kube.Autoscaler{kube.ReadAutoscaler(p.hpa.object(p.name))}
			autoscalers[0].NeededReplicas = 1 // It has no budget, and its pods are not spread over more than three zones.
			maps.Copy(s.history.Labels, kube.AutoscalerLabels(autoscalers, p.containers[i].name, nil))
		}
		s.refresh(timeOf(p.minute))
		if s.engine != nil {
			s.addSetting(s.engine.Setting(p.sizes[i].MemoryLimit))
		}
	}
}

// decide evaluates the service beside the others of its pods, and counts the reasons that keep its requests up.
func (s *service) decide(all []*service, t *tally) *recommender.Decision {
	h := s.history.History
	h.HasInPlaceAgent, h.CanAwaitRelease = true, true
	for _, other := range all {
		if other != s && h.Autoscaler.DependsOnSize() {
			h.Containers = append(h.Containers, &other.history.History)
		}
	}
	d := recommender.Decide(evaluation.PolicyFor(defaults, s.name, s.history.Workload, s.history.Labels), &h)
	s.expires, s.hasNews = d.Expires, false
	if h.Now.Before(timeOf(settled)) {
		return &d
	}
	for r := range t.reasons {
		if t.reasons[r] == nil {
			t.reasons[r] = map[string]int{}
		}
		t.reasons[r][decidingReason(&d, size.Resource(r))]++
	}
	return &d
}

// decidingReason returns the code of what keeps a request above the rule's need, or "" if nothing does.
func decidingReason(d *recommender.Decision, r size.Resource) string {
	for _, floor := range d.Floors {
		if floor.Resource == r && floor.Amount >= d.Need.Get(r) {
			return floor.Cause.Code
		}
	}
	return d.Verdicts[r].Obstacle.Code
}

// apply gives a container as much of its target as the agent would now, and returns the causes of that change.
func apply(d *recommender.Decision, p *play, has *kube.Resources) recommender.Change {
	var change recommender.Change
	if p.kind == cronJob && !p.isRenewed && !d.IsRescue() {
		return change
	}
	target := d.Applied()
	if target.Size.CPUMillis > 0 {
		has.CPURequest, has.CPULimit = target.Size.CPUMillis, target.Limits.CPUMillis
		change.CPUCause, change.LastingCPU = target.CPUCause, target.LastingCPU
	}
	if target.Size.MemoryBytes > 0 && (!d.NeedsRestart || p.isRenewed) {
		has.MemoryRequest, has.MemoryLimit = target.Size.MemoryBytes, target.Limits.MemoryBytes
		change.MemoryCause = target.MemoryCause
	}
	return change
}

// refresh brings the history up to a time, and adds what its labels say.
func (s *service) refresh(now time.Time) {
	h := &s.history
	s.sumUpSlot()
	h.Now, h.Usage = now, h.Since(now.Add(-recommender.Window))
	h.AddReleases(now, h.Labels[labelname.Releases])
	model.AddFacts(h)
}
