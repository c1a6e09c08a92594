package pods_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

func TestStrictOperatorIsToldFromToolsThatDeploy(t *testing.T) {
	owner := func(apiVersion, kind string) []metav1.OwnerReference {
		return []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, UID: "1"}}
	}
	for _, test := range []struct {
		creator, labels string
		owners          []metav1.OwnerReference
		want            string
	}{
		{"velero-server", "application=spilo,cluster-name=db", nil, "postgresql"},
		{"postgres-operator", "application=spilo,cluster-name=db", owner("example.com/v1", "Stack"), "postgresql"},
		{"postgres-operator", "", owner("acid.zalan.do/v1", "postgresql"), "postgresql"},
		{"postgres-operator", "app=renamed", nil, "postgres-operator"},
		{"manager", "app.kubernetes.io/managed-by=cache-operator", nil, "cache-operator"},
		{"cache-operator", "", owner("example.com/v1", "Cache"), ""},
		{"helm", "cluster-name=db,app.kubernetes.io/managed-by=Helm", nil, ""},
		{"kubectl-client-side-apply", "app.kubernetes.io/managed-by=cache-operator", nil, ""},
		{"argocd-controller", "", nil, ""},
		{"manager", "app.kubernetes.io/managed-by=flux-operator", nil, ""},
		{"manager", "", owner("psmdb.percona.com/v1", "PerconaServerMongoDB"), ""},
		{"helm-operator", "", nil, ""},
		{"flux-operator", "", nil, ""},
	} {
		set := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{Replicas: new(int32(1))}}
		set.Labels, _ = labels.ConvertSelectorToLabelsMap(test.labels)
		set.OwnerReferences, set.ManagedFields = test.owners, []metav1.ManagedFieldsEntry{
			{Manager: "backup-operator", FieldsV1: metav1.NewFieldsV1(`{"f:metadata": {"f:annotations": {}}}`)},
			{Manager: "scale-operator", Subresource: "scale", FieldsV1: metav1.NewFieldsV1(`{"f:status": {"f:selector": {}}}`)},
			{Manager: test.creator, FieldsV1: metav1.NewFieldsV1(`{"f:spec": {"f:selector": {}}}`)},
		}
		require.Equal(t, test.want, pods.NewWorkload(set).StrictOperator, "%+v", test)
	}
}

func TestOnlyAStatefulSetBelongsToAResourceByItsLabels(t *testing.T) {
	pooler := &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: new(int32(1))}}
	pooler.Labels = map[string]string{"application": "spilo", "cluster-name": "db"}
	kind, _ := pods.NewWorkload(pooler).FindOwner(operator.BuiltIn())
	require.Nil(t, kind)
}
