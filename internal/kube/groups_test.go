package kube_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestGroupsAreNamedAfterTheirBase(t *testing.T) {
	name, err := kube.ParseServiceName("{{.Namespace}}/{{.Name}}-{{.Kind}}")
	require.NoError(t, err)
	for _, test := range []struct{ kind, name, service, group string }{
		{"Deployment", kube.GroupName("web", "high-cpu"), "prod/web-deployment.high-cpu", "high-cpu"},
		{"Deployment", kube.GroupName("api-tikv", "for-tikv"), "prod/api-tikv-deployment.for-tikv", "for-tikv"},
		{"StatefulSet", kube.GroupName("orders-tikv", "small") + "-tikv", "prod/orders-tikv-statefulset.small", "small"},
		{"Deployment", kube.GroupName("orders-tikv", "small") + "-discovery", "prod/orders-tikv-tmgroup-small-discovery-deployment", ""},
		{"Deployment", "web-group-small", "prod/web-group-small-deployment", ""},
	} {
		w := &kube.Workload{
			Ref: kube.Ref{Namespace: "prod", Kind: test.kind, Name: test.name}, Replicas: 1, Pods: []kube.Pod{{Containers: []kube.Container{{Name: "main"}}}},
		}
		service, err := w.ServiceName(name)
		require.NoError(t, err)
		require.Equal(t, test.service, service)
		require.Equal(t, test.group, w.Allocations(service, func(string) *tidemarkv1.Allocation { return nil })[0].GetLabels()["tidemark.dev/group"])
	}
}
