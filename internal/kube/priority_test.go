package kube_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestNegativePriorityIsALabelOfTheMainContainer(t *testing.T) {
	for priority, want := range map[int32]string{-10: labelname.NegativePriority, 0: "", 1000: ""} {
		facts := kube.FactsOf(&corev1.Pod{Spec: corev1.PodSpec{Priority: &priority}}, "ReplicaSet")
		w := kube.Workload{Replicas: 1, Pods: []kube.Pod{{PodFacts: facts, Containers: []kube.Container{{Name: "main"}, {Name: "log"}}}}}
		w.Labels = kube.Labels("Deployment", nil)
		services := w.Allocations("shop/spare", func(string) *tidemarkv1.Allocation { return nil })
		require.Equal(t, want, services[0].GetLabels()[labelname.Priority])
		require.Empty(t, services[1].GetLabels()[labelname.Priority], "the sidecar of real work may be idle too")
	}
}
