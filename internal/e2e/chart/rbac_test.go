package chart

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

func TestComponentsHaveOnlyTheRightsTheyNeed(t *testing.T) {
	r := newRelease(t)
	prod, other := r.Namespace(t), r.Namespace(t)
	kubelets := []string{"nodes: list watch", "nodes/metrics: get"}
	source := append([]string{
		"pods: list watch", "deployments replicasets statefulsets daemonsets: list watch", "horizontalpodautoscalers: list watch",
		"cronjobs jobs: list watch", "clusters: list watch", "configmaps: list watch", "events: create",
		"sizings: list watch create patch delete", "sizings/status: update", "replicationcontrollers: list",
		"clickhouseinstallations: list watch", "kafkanodepools: list watch", "perconaservermongodbs: list watch", "postgresqls: list watch",
		"rollouts: list watch", "tidbclusters: list watch",
	}, kubelets...)
	nodes := []string{"nodes: list", "persistentvolumes: get", "csinodes: list", "pods: list watch"}
	pins := []string{"persistentvolumes: list", "poddisruptionbudgets: list"}
	allNamespaces, onlyProd := []string{"namespaces: list watch"}, []string{"namespaces/" + prod + ": list watch"}

	r.install()
	r.awaitRBAC()
	assert.ElementsMatch(t, slices.Concat(source, allNamespaces, pins), r.rights("tidemark", prod))
	assert.ElementsMatch(t, slices.Concat(source, allNamespaces, pins), r.rights("tidemark", r.namespace))
	assert.Empty(t, r.rights("tidemark-agent", prod))

	r.install("--no-hooks", "clickhouse.addresses={db:9000}", "agent.namespaces={"+prod+"}", "sources.kubernetes.namespaces={"+prod+"}")
	r.awaitRBAC()
	for _, test := range []struct {
		account, namespace string
		want               []string
	}{
		{"tidemark", prod, nil},
		{"tidemark", r.namespace, []string{"leases: create", "leases/tidemark: get update"}},
		{"tidemark-source-cron", r.namespace, nil},
		{"tidemark-source-kubernetes", prod, slices.Concat(source, onlyProd)},
		{"tidemark-source-kubernetes", other, slices.Concat(kubelets, onlyProd)},
		{"tidemark-agent", other, nodes},
		{"tidemark-agent", r.namespace, slices.Concat(nodes, []string{"leases: create", "leases/tidemark-agent.election: get update"})},
		{"tidemark-agent", prod, []string{
			"cronjobs: get list watch patch", "jobs: get", "namespaces: get", "events: create list", "persistentvolumeclaims: get", "persistentvolumes: get",
			"statefulsets deployments daemonsets: get list watch patch", "pods: list watch", "pods: patch", "pods: create",
			"pods/resize: patch", "pods/status: patch", "pods/eviction: create", "replicasets controllerrevisions: get", "nodes: list", "csinodes: list",
			"limitranges resourcequotas: list watch", "horizontalpodautoscalers: list watch", "poddisruptionbudgets: list watch",
			"verticalpodautoscalers: list",
		}},
	} {
		assert.ElementsMatch(t, test.want, r.rights(test.account, test.namespace), "%s in %s", test.account, test.namespace)
	}

	r.install("--no-hooks", "clickhouse.addresses={db:9000}", "agent.namespaces={"+prod+"}", "sources.kubernetes.readConfigMaps=false")
	r.awaitRBAC()
	assert.NotContains(t, r.rights("tidemark-source-kubernetes", prod), "configmaps: list watch")

	without := r.rights("tidemark-agent", prod)
	r.install("--no-hooks", "clickhouse.addresses={db:9000}", "agent.namespaces={"+prod+"}", "agent.groups={deployments,tidbclusters}")
	r.awaitRBAC()
	assert.ElementsMatch(t, append(without, "deployments: create update delete", "tidbclusters: get create update delete", "persistentvolumeclaims: list"),
		r.rights("tidemark-agent", prod))

	r.install("agent.clusterWide=true,agent.dryRun=true")
	r.awaitRBAC()
	assert.ElementsMatch(t, slices.Concat(without, allNamespaces), r.rights("tidemark-agent", other))
}

// rights returns what the API server lets a service account do in a namespace, beyond what every account may.
func (r *release) rights(account, namespace string) []string {
	review := func(account string) sets.Set[string] {
		config := rest.CopyConfig(r.Config)
		config.Impersonate.UserName = "system:serviceaccount:" + r.namespace + ":" + account
		answer, err := kubernetes.NewForConfigOrDie(config).AuthorizationV1().SelfSubjectRulesReviews().Create(r.t.Context(),
			&authorizationv1.SelfSubjectRulesReview{Spec: authorizationv1.SelfSubjectRulesReviewSpec{Namespace: namespace}}, metav1.CreateOptions{})
		require.NoError(r.t, err)
		rights := sets.New[string]()
		for _, rule := range answer.Status.ResourceRules {
			resources := strings.TrimSuffix(strings.Join(rule.Resources, " ")+"/"+cmp.Or(rule.ResourceNames...), "/")
			rights.Insert(resources + ": " + strings.Join(rule.Verbs, " "))
		}
		return rights
	}
	return review(account).Difference(review("default")).UnsortedList()
}

// awaitRBAC waits until all earlier roles and bindings are in force. The API server has a cache for each kind, which follows in
// order, so it is enough to wait for one more of each.
func (r *release) awaitRBAC() {
	ctx, rbac, options := r.t.Context(), r.Client.RbacV1(), metav1.CreateOptions{}
	meta := metav1.ObjectMeta{Name: "marker-" + rand.String(10)}
	subjects := []rbacv1.Subject{{Kind: "ServiceAccount", Name: meta.Name, Namespace: r.namespace}}
	rules := func(verb string) []rbacv1.PolicyRule {
		return []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"markers"}, Verbs: []string{verb}}}
	}
	check := func(_ any, err error) { require.NoError(r.t, err) }
	check(rbac.Roles(r.namespace).Create(ctx, &rbacv1.Role{ObjectMeta: meta, Rules: rules("get")}, options))
	check(rbac.ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: meta, Rules: rules("list")}, options))
	check(rbac.RoleBindings(r.namespace).Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: meta, Subjects: subjects, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: meta.Name},
	}, options))
	check(rbac.ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, Subjects: subjects, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: meta.Name},
	}, options))
	r.eventually(func(t *assert.CollectT) { assert.Len(t, r.rights(meta.Name, r.namespace), 2) })
}
