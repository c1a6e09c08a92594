package kubernetes_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// addPlacedPod adds the only pod of the custom resource App/NAME.
func (l *lab) addPlacedPod(name string, change func(*corev1.Pod)) {
	_, template := l.template(name, container(name, 128*mib))
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: template.Labels}, Spec: template.Spec}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: "App", Name: name, UID: "1", Controller: new(true)}}
	change(pod)
	_, err := l.Client.CoreV1().Pods(l.namespace).Create(l.t.Context(), pod, metav1.CreateOptions{})
	require.NoError(l.t, err)
}

func (l *lab) withVolumeIn(topology string) func(*corev1.Pod) {
	return func(pod *corev1.Pod) {
		pod.Spec.Volumes = []corev1.Volume{{Name: "data"}}
		pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: pod.Name}
		term := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: topology, Operator: "In", Values: []string{"a"}}}}
		volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{GenerateName: "volume-"}, Spec: corev1.PersistentVolumeSpec{
			Capacity: corev1.ResourceList{"storage": resource.MustParse("1Gi")}, AccessModes: []corev1.PersistentVolumeAccessMode{"ReadWriteOnce"},
			ClaimRef:     &corev1.ObjectReference{Namespace: l.namespace, Name: pod.Name},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}}},
		}}
		volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: "example.com", VolumeHandle: pod.Name}
		_, err := l.Client.CoreV1().PersistentVolumes().Create(l.t.Context(), volume, metav1.CreateOptions{})
		require.NoError(l.t, err)
	}
}

// withBudget adds a budget that is used up, as the pod is not ready.
func (l *lab) withBudget(minAvailable int32) func(*corev1.Pod) {
	return func(pod *corev1.Pod) {
		budgets, budget := l.Client.PolicyV1().PodDisruptionBudgets(l.namespace), &policyv1.PodDisruptionBudget{}
		budget.Name, budget.Spec.Selector = pod.Name, &metav1.LabelSelector{MatchLabels: pod.Labels}
		budget.Spec.MinAvailable = new(intstr.FromInt32(minAvailable))
		_, err := budgets.Create(l.t.Context(), budget, metav1.CreateOptions{})
		require.NoError(l.t, err)
		status := fmt.Appendf(nil, `{"status": {"expectedPods": 1, "desiredHealthy": %d}}`, minAvailable)
		_, err = budgets.Patch(l.t.Context(), pod.Name, types.MergePatchType, status, metav1.PatchOptions{}, "status")
		require.NoError(l.t, err)
	}
}

func withHostAffinity(operator corev1.NodeSelectorOperator, hosts ...string) func(*corev1.Pod) {
	return func(pod *corev1.Pod) {
		term := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: operator, Values: hosts}}}
		required := &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}}
		pod.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: required}}
	}
}

func TestNodesAreReportedWithAllPodsAndWhatPinsThem(t *testing.T) {
	l, ctx := newLab(t), t.Context()
	l.addPlacedPod("annotated", func(p *corev1.Pod) { p.Annotations = map[string]string{kube.DoNotDisruptAnnotation: "true"} })
	l.addPlacedPod("bare", func(p *corev1.Pod) { p.OwnerReferences = nil })
	l.addPlacedPod("pending", func(p *corev1.Pod) { p.Spec.NodeName = "" })
	l.addPlacedPod("daemon", func(p *corev1.Pod) { p.OwnerReferences[0].Kind = "DaemonSet" })
	l.addPlacedPod("local", l.withVolumeIn("topology.topolvm.io/node"))
	l.addPlacedPod("zonal", l.withVolumeIn("topology.ebs.csi.aws.com/zone"))
	l.addPlacedPod("selector", func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "a"} })
	l.addPlacedPod("one-host", withHostAffinity("In", "a"))
	l.addPlacedPod("two-hosts", withHostAffinity("In", "a", "b"))
	l.addPlacedPod("other-hosts", withHostAffinity("NotIn", "b"))
	l.addPlacedPod("scratch", func(p *corev1.Pod) { p.Spec.Volumes = []corev1.Volume{{Name: "tmp"}} })
	l.addPlacedPod("blocked", l.withBudget(1))
	l.addPlacedPod("recovering", l.withBudget(0))
	l.addAutoscalerOf("App", "blocked", "cpu")
	l.addAutoscalerOf("App", "zonal", "cpu")
	l.addPlacedPod("apart", func(p *corev1.Pod) {
		terms := []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: p.Labels}}}
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms}}
		p.Spec.InitContainers = []corev1.Container{container("restore", 512*mib)}
	})
	var latest atomic.Pointer[tidemarkv1.WriteNodesRequest]
	l.config.SaveNodes = func(ctx context.Context, request *tidemarkv1.WriteNodesRequest) error {
		_, err := l.stack.Client.WriteNodes(ctx, request)
		if err == nil {
			latest.Store(request)
		}
		return err
	}
	l.config.Namespaces, l.config.PoolLabel, l.config.ServiceName = nil, corev1.LabelOSStable, ""
	l.config.KubeletAddressTypes = []corev1.NodeAddressType{corev1.NodeExternalDNS} // It leaves the kubelets of other tests alone.
	l.config.Server, l.config.Cluster.Impersonate.UserName = l.stack.Client, l.namespace
	bind := func(role string) {
		_, err := l.Client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{GenerateName: "nodes-"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role},
			Subjects: []rbacv1.Subject{{Kind: "User", Name: l.namespace}},
		}, metav1.CreateOptions{})
		require.NoError(t, err)
		l.AwaitRole(t, l.namespace, l.namespace, role, true)
	}

	wantLabel := func(workload, name, value string) {
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			response, err := l.stack.Client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: l.namespace + "/" + workload})
			require.NoError(t, err)
			assert.Equal(t, value, response.GetRecommendation().GetLabels()[name])
		}, timeout, tick)
	}

	// Without the rights to budgets and volumes, the nodes are reported all the same.
	rules := []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"nodes", "namespaces"}, Verbs: []string{"list", "watch"}}}
	_, err := l.Client.RbacV1().ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: l.namespace}, Rules: rules}, metav1.CreateOptions{})
	require.NoError(t, err)
	bind(l.namespace)
	bind("tidemark-source")
	l.start()
	l.wantWarning("may not list poddisruptionbudgets")
	require.Eventually(t, func() bool { return latest.Load() != nil }, timeout, tick)
	wantLabel("blocked", labelname.AutoscalerMin, "12")
	wantLabel("blocked", labelname.AutoscalerNeeds, "")
	assert.Regexp(t, "poddisruptionbudgets.*persistentvolumes", latest.Load().GetNotes())
	l.stop()

	bind("tidemark-source-kubelets")
	l.start()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		pods, pins := map[string]nodepool.Pod{}, map[string]nodepool.Pin{}
		for _, node := range poolapi.DecodeNodes(latest.Load()) {
			if node.Name != l.namespace {
				continue
			}
			assert.Equal(t, "linux", node.Pool)
			assert.Regexp(t, "^[0-9a-f]+,linux$", node.Class, "a pod of its pool selects other nodes")
			for _, pod := range node.Pods {
				pods[pod.Workload], pins[pod.Workload] = pod, pod.Pin
			}
		}
		assert.Equal(t, []string{nodepool.ClusterAutoscalerNote(1)}, latest.Load().GetNotes())
		assert.Equal(t, map[string]nodepool.Pin{
			"App/annotated": nodepool.DoNotDisrupt, "Pod/bare": nodepool.NoOwner, "App/local": nodepool.LocalVolume, "App/blocked": nodepool.Budget,
			"App/selector": nodepool.NodeSelector, "App/one-host": nodepool.NodeSelector, "App/two-hosts": "", "App/other-hosts": "",
			"App/zonal": "", "App/scratch": "", "App/recovering": "", "App/apart": "", "DaemonSet/daemon": "",
		}, pins)
		assert.True(t, pods["App/zonal"].StaysInZone)
		assert.EqualValues(t, 40, pods["App/zonal"].OtherPermille)
		assert.True(t, pods["DaemonSet/daemon"].IsDaemon)
		assert.Equal(t, nodepool.Pod{Namespace: l.namespace, Name: "apart", Workload: "App/apart", StaysApart: true, Containers: []nodepool.Container{
			{Kind: nodepool.Init, Requests: nodepool.Resources{CPUMillis: 8050, MemoryBytes: 512 * mib}},
			{Service: l.namespace + "/apart", Requests: nodepool.Resources{CPUMillis: 8050, MemoryBytes: 128 * mib}},
		}}, pods["App/apart"])
	}, timeout, tick)
	wantLabel("blocked", labelname.AutoscalerNeeds, "2")
	wantLabel("zonal", labelname.AutoscalerNeeds, "1")
	l.stop()

	latest.Store(nil)
	l.config.Namespaces, l.config.KubeletAddressTypes = []string{l.namespace}, nil
	l.start()
	for range 6 { // That takes longer than the first report would.
		l.awaitScrapes()
	}
	assert.Nil(t, latest.Load(), "a source that sees only some namespaces reports no nodes")
}
