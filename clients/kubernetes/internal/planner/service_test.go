package planner_test

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	none    = tidemarkv1.Disruption_DISRUPTION_NONE
	rolling = tidemarkv1.Disruption_DISRUPTION_ROLLING
	restart = tidemarkv1.Disruption_DISRUPTION_RESTART
)

// service is a container of a workload, with its recommendation and what the agent has done for it.
type service struct {
	*workload

	container      string
	recommendation *tidemarkv1.Recommendation
	isApplying     bool    // the recommendation has a change that is not done
	server         *server // nil if the test sets the recommendations
	remembers      serviceMemory

	last      planner.Decision // of the latest step that applied the recommendation
	lastWatch planner.Decision // of the latest other step
	said      []string         // the reasons, problems and notices of all steps, which everybody may read who may read the service
	writes    []planner.Write  // that have succeeded
	nudges    int              // how many of those only bring a memory limit into force
	nudged    time.Time
}

// follow makes a container of the workload a service of the agent.
func (w *workload) follow(container string) *service {
	s := &service{workload: w, container: container}
	w.services = append(w.services, s)
	return s
}

func (s *service) id() string {
	if s.container != s.mainContainer() {
		return s.namespace + "/" + s.name + ":" + s.container
	}
	return s.namespace + "/" + s.name
}

// setRecommendation gives the agent a new recommendation.
func (s *service) setRecommendation(r *tidemarkv1.Recommendation) {
	s.recommendation, s.isApplying = r, true
	s.remembers.isPending, s.remembers.applyAt, s.remembers.reconcileAt = false, time.Time{}, time.Time{}
}

// recommend starts a change from the size of the template. The limits keep their ratio. The test may still change the result.
func (s *service) recommend(cpuMillis int32, memory int64, disruption tidemarkv1.Disruption) *tidemarkv1.Recommendation {
	s.Narrate("the server recommends %dm and %dMi for %s", cpuMillis, memory, s.id())
	w := s.describe()
	declared := pods.FindContainer(&w.Template.Spec, s.container)
	if declared == nil { // A webhook injects it.
		declared = pods.FindContainer(&s.pod(0).Spec, s.container)
	}
	has := declared.Resources
	r := &tidemarkv1.Recommendation{
		Service: s.id(), Disruption: disruption, PolicyDisruption: disruption,
		EvaluateTime: timestamppb.New(s.Now()), Workload: &tidemarkv1.Workload{Name: s.name},
	}
	if s.container != s.mainContainer() {
		r.Workload.Container = s.container
	}
	r.Current, r.CurrentLimits = pods.SizeOf(has).ToAPI(w)
	r.Target = &tidemarkv1.Size{CpuMillis: cpuMillis, MemoryBytes: memory * mi, Replicas: w.Replicas}
	_, r.TargetLimits = pods.SizeOf(pods.Resized(has, r.GetTarget())).ToAPI(w)
	s.setRecommendation(r)
	return r
}

// rescue has a replica OOM-killed until it has what it needs, and recommends more.
func (s *service) rescue(replica int, need, memory int64, disruption tidemarkv1.Disruption) {
	s.need(replica, need)
	afterKill(s.recommend(int32(cpuIn(s.template())[0]), memory, disruption))
}

// afterKill makes a raise of memory a rescue.
func afterKill(r *tidemarkv1.Recommendation) {
	r.Reasons, r.Adjustments = reasons(reason.KilledForMemory), []*tidemarkv1.Adjustment{{Resource: "memory", Cause: reason.KilledForMemory, Urgent: true}}
}

func reasons(code string) []*tidemarkv1.Reason { return []*tidemarkv1.Reason{{Code: code}} }

// surge recommends a temporary change of CPU above that of the template. It allows restarts, which the agent must not use.
func (s *service) surge(from, to cpu) *tidemarkv1.Recommendation {
	r, lasting := s.recommend(int32(to[0]), memoryOf(s.template()), restart), cpuIn(s.template())
	r.Current.CpuMillis, r.CurrentLimits.CpuMillis, r.TargetLimits.CpuMillis = int32(from[0]), int32(from[1]), int32(to[1])
	if from != lasting || to != lasting {
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting.toAPI(), Target: lasting.toAPI()}
	}
	s.isApplying = from != to
	if s.isApplying {
		r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true, Urgent: to[0] > from[0] || to[1] > from[1]}}
	}
	return r
}

// confirm does what a source and the server do when the pods have the target.
func (s *service) confirm() {
	r := s.recommendation
	if lasting := r.GetLastingCpu(); lasting != nil {
		lasting.Current, r.Adjustments = lasting.GetTarget(), nil
	}
	r.Current, r.CurrentLimits, r.Reasons = r.GetTarget(), r.GetTargetLimits(), nil
	s.isApplying, s.remembers.isPending = false, false
}

// hold is `tidemark hold`.
func (s *service) hold() {
	s.Narrate("a person holds %s", s.id())
	s.recommendation.Reasons = reasons(reason.Hold)
}

// hasSaid reports whether any step so far has had a text in what people get to read.
func (s *service) hasSaid(text string) bool {
	return slices.ContainsFunc(s.said, func(said string) bool { return strings.Contains(said, text) })
}

// resized returns the pods that the agent has resized, in order.
func (s *service) resized() (names []string) {
	for _, write := range s.writes {
		if resize, ok := write.(planner.ResizePod); ok {
			names = append(names, resize.Pod.Name)
		}
	}
	return names
}

// templateChanges returns how often the agent has changed the template, or the custom resource.
func (s *service) templateChanges() int {
	return len(slices.DeleteFunc(slices.Clone(s.writes), func(write planner.Write) bool {
		switch write.(type) {
		case planner.SetTemplate, planner.PatchField:
			return false
		default:
			return true
		}
	}))
}
