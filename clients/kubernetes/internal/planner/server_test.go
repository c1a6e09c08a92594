package planner_test

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// server stands in for Tidemark's server in tests that do not set the recommendations of a service themselves. It answers an OOM kill
// with a quarter more memory, and throttling with twice the CPU, which is temporary but never taken back.
type server struct {
	service *service

	disruption     tidemarkv1.Disruption
	movesWhenShort bool
	demand         int64 // the millicores that each pod would use

	memoryFloor, surgeFloor int64 // in MiB and millicores
	shortSince              time.Time
	recordsRead             int
}

// evaluate gives the agent a new recommendation if it differs from the last.
func (v *server) evaluate() {
	s, current := v.service, v.currentSize()
	if current == (pods.Size{}) {
		return
	}
	v.raiseFloors(current)
	r, target := v.recommendationFor(current)
	r.EvaluateTime = s.recommendation.GetEvaluateTime()
	if proto.Equal(r, s.recommendation) {
		return
	}
	r.EvaluateTime = timestamppb.New(s.Now())
	s.setRecommendation(r)
	s.isApplying = target != current
	if s.isApplying {
		s.Narrate("the server recommends %s for %s", target, s.id())
	}
}

// currentSize returns the least that a pod with a node has of each resource.
func (v *server) currentSize() (current pods.Size) {
	for _, pod := range v.service.pods() {
		if pod.Spec.NodeName == "" {
			continue
		}
		for r, has := range pods.SizeOf(granted(pod)) {
			if current[r].Request == 0 || has.Request+has.Limit < current[r].Request+current[r].Limit {
				current[r] = has
			}
		}
	}
	return current
}

func (v *server) raiseFloors(current pods.Size) {
	s := v.service
	for _, record := range s.Journal()[v.recordsRead:] {
		if record.Kind == simcluster.Killed && s.includes(record.Pod) {
			v.memoryFloor = max(v.memoryFloor, record.Limit/mi*5/4)
		}
	}
	v.recordsRead = len(s.Journal())
	isThrottled := v.demand > current[pods.CPU].Limit
	if isThrottled {
		v.surgeFloor = max(v.surgeFloor, min(2*current[pods.CPU].Limit, nodeCPU))
	}
	if !isThrottled || v.shortSince.IsZero() {
		v.shortSince = s.Now()
	}
}

func (v *server) recommendationFor(current pods.Size) (r *tidemarkv1.Recommendation, target pods.Size) {
	s, lasting := v.service, cpuIn(v.service.template())
	r = &tidemarkv1.Recommendation{
		Service: s.id(), Disruption: v.disruption, PolicyDisruption: v.disruption,
		Workload: &tidemarkv1.Workload{Name: s.name}, MovesWhenShort: v.movesWhenShort,
	}
	target = current
	if floor := v.memoryFloor * mi; floor > current[pods.Memory].Limit {
		target[pods.Memory] = pods.Amount{Request: floor, Limit: floor}
		r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: "memory", Cause: reason.KilledForMemory, Urgent: true})
	}
	if v.surgeFloor > current[pods.CPU].Limit {
		target[pods.CPU].Limit = v.surgeFloor
		if lasting[0] == lasting[1] {
			target[pods.CPU].Request = v.surgeFloor
		}
		r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: "cpu", Urgent: true, Temporary: true})
	}
	if v.surgeFloor > 0 {
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting.toAPI(), Recommended: lasting.toAPI(), Target: lasting.toAPI()}
	}
	if s.Now().Sub(v.shortSince) >= 10*time.Minute {
		r.Reasons = reasons(reason.CPUShortage)
	}
	w := &pods.Workload{Replicas: int32(s.countReplicas())}
	r.Current, r.CurrentLimits = current.ToAPI(w)
	r.Target, r.TargetLimits = target.ToAPI(w)
	r.Recommended, r.RecommendedLimits = r.GetTarget(), r.GetTargetLimits()
	return r, target
}
