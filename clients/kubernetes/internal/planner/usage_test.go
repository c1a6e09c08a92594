package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// followUsage recommends a memory request of 400Mi for the day under the present limit, where the whole window needs 600Mi.
func (s *service) followUsage(cause string) *tidemarkv1.Recommendation {
	r := s.recommend(500, 400, rolling)
	r.TargetLimits, r.ManifestMemoryBytes, r.HasInPlaceAgent = r.GetCurrentLimits(), 600*mi, true
	r.Reasons, r.Adjustments = reasons(cause), []*tidemarkv1.Adjustment{{Resource: "memory", Cause: cause}}
	return r
}

func limitingRatio(db *service) {
	item := corev1.LimitRangeItem{Type: corev1.LimitTypeContainer, MaxLimitRequestRatio: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("2")}}
	db.do(reading(func(known *planner.Constraints) {
		known.LimitRanges = []corev1.LimitRange{{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{item}}}}
	}))
}

func TestRequestThatFollowsUsageCostsNoRestartAndStaysOutOfTemplates(t *testing.T) {
	for name, test := range map[string]struct {
		setup          func(*setup)
		change         func(*service)
		pods, template int64 // their requests
		constraint     string
	}{
		"in place":              {pods: 400, template: 1024},
		"without a webhook":     {change: func(db *service) { db.agent.Webhook = planner.NoWebhook }, pods: 400, template: 1024},
		"under OnDelete":        {setup: onDelete, pods: 400, template: 600},
		"a resize restarts":     {setup: func(c *setup) { c.restartsFor = corev1.ResourceMemory }, pods: 1024, template: 1024, constraint: model.NotInPlace},
		"its node cannot do it": {setup: func(c *setup) { c.kubelet.HasSwap = true }, pods: 1024, template: 1024, constraint: model.NotInPlace},
		"a ratio to the limit":  {change: limitingRatio, pods: 512, template: 1024, constraint: "LimitRange "},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.do(test.change)
			db.followUsage(reason.NeedsLessMemory)
			db.run(2 * time.Minute)
			for _, pod := range db.pods() {
				require.Equal(t, test.pods*mi, pods.SizeOf(granted(pod))[pods.Memory].Request, db.last.Reason)
				require.Equal(t, int64(1024*mi), pods.SizeOf(granted(pod))[pods.Memory].Limit)
			}
			require.Equal(t, test.template*mi, pods.SizeOf(db.template())[pods.Memory].Request)
			require.Equal(t, test.constraint, db.last.Constraint, db.last.Reason)
			require.Zero(t, db.disruptions())
			if test.constraint != "" {
				require.Equal(t, test.pods*mi, pods.SizeOf(db.newPod())[pods.Memory].Request)
			}
		})
	}
}

func TestOnlyARoutineResizeWritesNoEvent(t *testing.T) {
	for cause, want := range map[string]planner.Event{reason.Routine: planner.Recorded, reason.NeedsLessMemory: planner.ResizedPod} {
		db := newService(t)
		r := db.followUsage(cause)
		action := db.step(byAdmission)
		require.Equal(t, planner.ResizedPod, action.Event)
		require.Equal(t, want, action.EventFor(r))
	}
}

func TestPodThatStartsWithLessKeepsTheRatioOfALimitRange(t *testing.T) {
	db := newService(t, withHighPriority, withSight, withReplicas(1), sized(resources(500, 0, 1024, 2048)))
	limitingRatio(db)
	db.recommend(500, 2048, none)
	db.run(time.Minute)
	db.addPod("node-0", 0, 62_000, nil) // Another pod with the noted size would preempt this one.
	pod := withSize(db.pod(0), db.template())
	pod.Name, pod.UID, pod.Spec.NodeName = "db-1", "", ""
	db.admit(pod)
	require.Equal(t, pods.SizeOf(db.template()), pods.SizeOf(pod.Spec.Containers[0].Resources))
}
