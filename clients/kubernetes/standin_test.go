package kubernetes_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	kubernetesclient "k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	source "github.com/tidemark-project/tidemark/sources/kubernetes"
)

// realCRDs is a list of directories with the CRDs of the operators' projects, see `make test-operators`. Without it, tests use
// CRDs without a schema.
var realCRDs = filepath.SplitList(os.Getenv("TIDEMARK_OPERATOR_CRDS"))

const ownKind = "testdata/operators/cache-kind.yaml"

// product says what an operator makes of the custom resource "db" in testdata/operators.
type product struct {
	kind      string            // for --operator
	workload  string            // its kind
	names     []string          // of the workloads that the field sizes
	replicas  int               // of each
	labels    map[string]string // of the workloads and their pods
	template  string            // the name of their pod template
	container string
	field     string // a JSON pointer
	rolling   string // a merge patch of the status
}

func component(name string) map[string]string {
	return map[string]string{"app.kubernetes.io/component": name, "app.kubernetes.io/replset": "rs1"}
}

var products = map[string]product{
	"clickhouse": {
		"altinity-clickhouse", "StatefulSet",
		[]string{"chi-db-main-0-0", "chi-db-main-0-1"},
		1,
		map[string]string{"clickhouse.altinity.com/cluster": "main", "clickhouse.altinity.com/shard": "0"},
		"large", "clickhouse",
		"/spec/templates/podTemplates/1/spec/containers/1/resources", `{"status": "InProgress"}`,
	},
	"tidb": {"tidb", "StatefulSet", []string{"db-tidb"}, 2, component("tidb"), "", "tidb", "/spec/tidb", `{"tidb": {"phase": "Upgrade"}}`},
	"tikv": {"tidb", "StatefulSet", []string{"db-tikv"}, 2, component("tikv"), "", "tikv", "/spec/tikv", `{"pd": {"phase": "Upgrade"}}`},
	"pd":   {"tidb", "StatefulSet", []string{"db-pd"}, 2, component("pd"), "", "pd", "/spec/pd", `{"tikv": {"phase": "Scale"}}`},
	"kafka": {
		"strimzi", "StrimziPodSet",
		[]string{"events-db"},
		2,
		map[string]string{"strimzi.io/controller-name": "events-db"},
		"", "kafka",
		"/spec/resources", `{"observedGeneration": 0}`,
	},
	"mongod": {
		"percona-mongodb", "StatefulSet",
		[]string{"db-rs1"},
		2, component("mongod"), "", "mongod", "/spec/replsets/1/resources",
		`{"state": "initializing"}`,
	},
	"mongod config": {
		"percona-mongodb", "StatefulSet",
		[]string{"db-cfg"},
		2, component("cfg"), "", "mongod", "/spec/sharding/configsvrReplSet/resources",
		`{"observedGeneration": 0}`,
	},
	"mongos": {
		"percona-mongodb", "StatefulSet",
		[]string{"db-mongos"},
		2, component("mongos"), "", "mongos", "/spec/sharding/mongos/resources",
		`{"state": "error"}`,
	},
	"rollout": {
		"argo-rollouts", "Rollout",
		[]string{"db"},
		2,
		map[string]string{"app": "db"},
		"", "db", "/spec/template/spec/containers/1/resources",
		`{"phase": "Progressing"}`,
	},
	"spilo": {
		"zalando-postgres", "StatefulSet",
		[]string{"db"},
		2,
		map[string]string{"application": "spilo", "cluster-name": "db"},
		"", "postgres", "/spec/resources", `{"PostgresClusterStatus": "Updating"}`,
	},
	"own kind": {
		ownKind, "Cache", []string{"db"}, 2, nil, "", "cache", "/spec/pod/resources", `{"conditions": [{"type": "Ready", "status": "False"}]}`,
	},
}

// database is a lab with a custom resource, a source and a controller. The test plays the operator by calling reconcile.
type database struct {
	*lab
	product
	tidemarkv1.IngestServiceClient

	description *operator.Kind
	resources   dynamic.ResourceInterface
	status      map[string]any // when all is well
	controller  *kubernetes.Controller
	stopAgent   func()
	monitor     *monitor.Monitor
	sizes       sync.Map    // by service, from the source
	awaited     []types.UID // the Events that awaitChange has returned for
}

var strict = metav1.FieldValidationStrict

// newDatabase creates the custom resource of a product and its pods, after merge patches.
func newDatabase(t *testing.T, p product, patches ...string) *database {
	t.Helper()
	d := newResource(t, p)
	for _, patch := range patches {
		d.patch(patch)
	}
	d.reconcile()
	d.startController(nil)
	return d
}

// newResource creates the custom resource of a product, grants the rights for it, and starts a source.
func newResource(t *testing.T, p product) *database {
	t.Helper()
	d := &database{lab: newLab(t), product: p}
	var err error
	d.description, err = operator.Load(p.kind)
	require.NoError(t, err)
	d.resources = d.installKind(d.description.Type, "get", "patch")
	if d.description.Workload != nil {
		d.installKind(*d.description.Workload, "get")
	}
	object := d.readObject("testdata/operators/" + strings.TrimSuffix(strings.TrimSuffix(filepath.Base(p.kind), ".yaml"), "-kind") + ".yaml")
	d.status, _ = object.Object["status"].(map[string]any)
	delete(object.Object, "status")
	d.create(d.resources, object)
	d.background(func(ctx context.Context) {
		assert.NoError(t, source.Run(ctx, source.Config{Cluster: d.Config, Namespaces: []string{d.namespace}, Server: d, Logger: slog.New(slog.DiscardHandler)}))
	})
	return d
}

// background runs a function until the test ends or stop is called.
func (d *database) background(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	d.t.Cleanup(stop)
	return stop
}

func (l *lab) readObject(path string) *unstructured.Unstructured {
	text, err := os.ReadFile(path)
	require.NoError(l.t, err)
	return l.parseObject(string(text))
}

func (l *lab) parseObject(text string) *unstructured.Unstructured {
	data, err := yaml.YAMLToJSON([]byte(text))
	require.NoError(l.t, err)
	object := &unstructured.Unstructured{}
	require.NoError(l.t, object.UnmarshalJSON(data))
	return object
}

// create waits until the API server serves a new kind.
func (l *lab) create(in dynamic.ResourceInterface, object *unstructured.Unstructured) {
	l.t.Helper()
	var err error
	require.Eventually(l.t, func() bool {
		_, err = in.Create(l.t.Context(), object, metav1.CreateOptions{FieldManager: "helm", FieldValidation: strict})
		return !apierrors.IsNotFound(err)
	}, patience, 50*time.Millisecond)
	if !apierrors.IsAlreadyExists(err) {
		require.NoError(l.t, err)
	}
}

func (l *lab) clientFor(t operator.Type) dynamic.ResourceInterface {
	version := t.Versions[0]
	if t.Group == "example.com" {
		version = t.Versions[1] // the agent has to find the one that is served
	}
	return dynamic.NewForConfigOrDie(l.Config).Resource(schema.GroupVersionResource{Group: t.Group, Version: version, Resource: t.Plural}).Namespace(l.namespace)
}

// installKind creates a CRD, and lets the agent use its objects.
func (l *lab) installKind(t operator.Type, verbs ...string) dynamic.ResourceInterface {
	l.t.Helper()
	subresources := "{}"
	if hasStatusSubresource(t) {
		subresources = "{status: {}}"
	}
	crd := l.parseObject(fmt.Sprintf(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %s}
spec:
  group: %s
  scope: Namespaced
  names: {kind: %s, plural: %s}
  versions:
    - {name: %s, served: true, storage: true, subresources: %s, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`, t, t.Group, t.Kind, t.Plural, strings.Replace(t.Versions[0], "v2", "v1", 1), subresources))
	if len(realCRDs) > 0 && t.Group != "example.com" {
		crd = l.realCRD(t.String())
	}
	l.installCRD(crd)

	meta, user := metav1.ObjectMeta{Name: l.namespace + "-" + t.Plural}, l.agent.Impersonate.UserName
	_, err := l.Client.RbacV1().ClusterRoles().Create(l.t.Context(), &rbacv1.ClusterRole{
		ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{APIGroups: []string{t.Group}, Resources: []string{t.Plural}, Verbs: verbs}},
	}, metav1.CreateOptions{})
	require.NoError(l.t, err)
	_, err = l.Client.RbacV1().RoleBindings(l.namespace).Create(l.t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: meta.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: user}},
	}, metav1.CreateOptions{})
	require.NoError(l.t, err)
	l.AwaitRole(l.t, user, l.namespace, meta.Name, true)
	return l.clientFor(t)
}

func (l *lab) installCRD(crd *unstructured.Unstructured) {
	definitions := schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}
	l.create(dynamic.NewForConfigOrDie(l.Config).Resource(definitions), crd)
}

func (d *database) startController(change func(*kubernetes.Actuator)) {
	if d.stopAgent != nil { // Without an election, the two would both write.
		d.stopAgent()
	}
	operators, err := kubernetes.NewOperators(dynamic.NewForConfigOrDie(d.agent), d.kind)
	require.NoError(d.t, err)
	actuator := &kubernetes.Actuator{
		Client: kubernetesclient.NewForConfigOrDie(d.agent), Operators: operators, Logger: slog.New(slog.NewTextHandler(d.t.Output(), nil)),
	}
	if change != nil {
		change(actuator)
	}
	d.monitor = monitor.New("agent")
	controller := kubernetes.NewController(actuator, kubernetes.Options{Namespaces: []string{d.namespace}, Monitor: d.monitor})
	d.controller = controller
	probe := kubernetes.NewProbe(controller)
	d.stopAgent = d.background(func(ctx context.Context) { _ = controller.Run(ctx, func() agent.Pause { return agent.NotPaused }) })
	require.Eventually(d.t, func() bool { return probe.IsWatching(d.namespace) }, patience, 20*time.Millisecond)
}

func (d *database) get() *unstructured.Unstructured {
	object, err := d.resources.Get(d.t.Context(), "db", metav1.GetOptions{})
	require.NoError(d.t, err)
	return object
}

// patch changes the resource as a GitOps tool would, by a JSON patch or a merge patch.
func (d *database) patch(patch string) {
	d.t.Helper()
	kind := types.MergePatchType
	if strings.HasPrefix(patch, "[") {
		kind = types.JSONPatchType
	}
	_, err := d.resources.Patch(d.t.Context(), "db", kind, []byte(patch), metav1.PatchOptions{FieldManager: "argocd", FieldValidation: strict})
	require.NoError(d.t, err)
}

func (d *database) spec() any { return d.get().Object["spec"] }

func (d *database) patchStatus(status string) {
	d.t.Helper()
	var subresources []string
	if hasStatusSubresource(d.description.Type) {
		subresources = []string{"status"}
	}
	_, err := d.resources.Patch(d.t.Context(), "db", types.MergePatchType, []byte(`{"status": `+status+`}`),
		metav1.PatchOptions{FieldManager: "operator", FieldValidation: strict}, subresources...)
	require.NoError(d.t, err)
}

func hasStatusSubresource(t operator.Type) bool { return t.Kind != "TidbCluster" }

func (d *database) showRolling() { d.patchStatus(d.rolling) }

// showReady gives the resource the status of an operator that has finished.
func (d *database) showReady() {
	status, generation := maps.Clone(d.status), d.get().GetGeneration()
	switch status["observedGeneration"].(type) {
	case int64:
		status["observedGeneration"] = generation
	case string:
		status["observedGeneration"] = fmt.Sprint(generation)
	}
	patch, err := json.Marshal(status)
	require.NoError(d.t, err)
	d.patchStatus(string(patch))
}

// valueAt follows a JSON pointer.
func valueAt(value any, pointer string) any {
	for key := range strings.SplitSeq(pointer[1:], "/") {
		if i, err := strconv.Atoi(key); err == nil {
			value = value.([]any)[i]
		} else {
			value = value.(map[string]any)[key]
		}
	}
	return value
}

// declared returns the CPU and memory in the product's field, or else the default.
func (d *database) declared() corev1.ResourceRequirements {
	has := resources("1", "2Gi", "2", "2Gi")
	text, err := json.Marshal(valueAt(d.get().Object, d.field))
	require.NoError(d.t, err)
	require.NoError(d.t, json.Unmarshal(text, &has))
	delete(has.Requests, corev1.ResourceStorage)
	delete(has.Limits, corev1.ResourceStorage)
	return has
}

func controlledBy(object *unstructured.Unstructured) []metav1.OwnerReference {
	return []metav1.OwnerReference{*metav1.NewControllerRef(object, object.GroupVersionKind())}
}

// reconcile gives the pods what the field says, and waits until they are ready.
func (d *database) reconcile() {
	d.t.Helper()
	d.makePods()
	want := describe(d.declared())
	require.EventuallyWithT(d.t, func(t *assert.CollectT) {
		pods := d.pods()
		require.Len(t, pods, d.replicas*len(d.names))
		for _, pod := range pods {
			require.Equal(t, want, describe(resourcesOf(pod, d.container)))
			require.NotEmpty(t, pod.Status.ContainerStatuses)
		}
		sets, err := d.Client.AppsV1().StatefulSets(d.namespace).List(d.t.Context(), metav1.ListOptions{})
		require.NoError(t, err)
		for _, set := range sets.Items {
			require.Equal(t, set.Generation, set.Status.ObservedGeneration)
			require.Equal(t, set.Status.UpdateRevision, set.Status.CurrentRevision)
		}
	}, patience, 50*time.Millisecond)
	d.showReady()
}

func (d *database) makePods() {
	ctx, owner, apps := d.t.Context(), d.get(), d.Client.AppsV1()
	for _, name := range d.names {
		labels := map[string]string{"workload": name}
		maps.Copy(labels, d.labels)
		template := corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Name: d.template, Labels: labels},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: d.container, Image: "db", Resources: d.declared()}}},
		}
		if init, _, _ := unstructured.NestedSlice(owner.Object, "spec", "template", "spec", "initContainers"); init != nil {
			var withInit corev1.PodSpec
			require.NoError(d.t, runtime.DefaultUnstructuredConverter.FromUnstructured(map[string]any{"initContainers": init}, &withInit))
			template.Spec.InitContainers = withInit.InitContainers
		}
		meta, selector := metav1.ObjectMeta{Name: name, Labels: labels, OwnerReferences: controlledBy(owner)}, &metav1.LabelSelector{MatchLabels: labels}
		if d.description.NameIn(labels) != "" {
			meta.OwnerReferences = nil
		}
		if d.workload == "StatefulSet" {
			set := &appsv1.StatefulSet{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(d.replicas)), Selector: selector, Template: template}}
			_, err := apps.StatefulSets(d.namespace).Create(ctx, set, metav1.CreateOptions{})
			if apierrors.IsAlreadyExists(err) {
				_, err = apps.StatefulSets(d.namespace).Update(ctx, set, metav1.UpdateOptions{})
			}
			require.NoError(d.t, err)
			continue
		}
		require.NoError(d.t, apps.ReplicaSets(d.namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
		require.NoError(d.t, d.Client.CoreV1().Pods(d.namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
		if d.workload == "Rollout" {
			labels["rollouts-pod-template-hash"] = fmt.Sprint(time.Now().UnixMicro())
			meta.Name += "-" + labels["rollouts-pod-template-hash"]
			_, err := apps.ReplicaSets(d.namespace).Create(ctx, &appsv1.ReplicaSet{
				ObjectMeta: meta, Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(d.replicas)), Selector: selector, Template: template},
			}, metav1.CreateOptions{})
			require.NoError(d.t, err)
			continue
		}
		if d.workload == "StrimziPodSet" {
			meta.OwnerReferences = controlledBy(d.makePodSet(name, owner))
		}
		meta.Name, meta.GenerateName = "", name+"-"
		for range d.replicas {
			_, err := d.Client.CoreV1().Pods(d.namespace).Create(ctx, &corev1.Pod{ObjectMeta: meta, Spec: template.Spec}, metav1.CreateOptions{})
			require.NoError(d.t, err)
		}
	}
}

func (d *database) makePodSet(name string, pool *unstructured.Unstructured) *unstructured.Unstructured {
	set := d.parseObject(`{apiVersion: core.strimzi.io/v1, kind: StrimziPodSet, spec: {selector: {}, pods: []}}`)
	owners := controlledBy(pool)
	owners[0].Controller = new(false)
	set.SetName(name)
	set.SetOwnerReferences(owners)
	d.create(d.clientFor(*d.description.Workload), set)
	return d.setCurrentPods(d.replicas)
}

func (d *database) setCurrentPods(count int) *unstructured.Unstructured {
	set, err := d.clientFor(*d.description.Workload).Patch(d.t.Context(), d.names[0], types.MergePatchType,
		fmt.Appendf(nil, `{"status": {"currentPods": %d}}`, count), metav1.PatchOptions{FieldValidation: strict}, "status")
	require.NoError(d.t, err)
	return set
}

func (d *database) ListSizes(context.Context, *tidemarkv1.ListSizesRequest, ...grpc.CallOption) (*tidemarkv1.ListSizesResponse, error) {
	return &tidemarkv1.ListSizesResponse{}, nil
}

func (d *database) WriteSamples(context.Context, *tidemarkv1.WriteSamplesRequest, ...grpc.CallOption) (*tidemarkv1.WriteSamplesResponse, error) {
	return &tidemarkv1.WriteSamplesResponse{}, nil
}

func (d *database) WriteSizes(_ context.Context, r *tidemarkv1.WriteSizesRequest, _ ...grpc.CallOption) (*tidemarkv1.WriteSizesResponse, error) {
	for _, a := range r.GetAllocations() {
		d.sizes.Store(a.GetService(), a)
	}
	return &tidemarkv1.WriteSizesResponse{}, nil
}

// recommend waits until the source reports a workload with some memory in GiB (0 for any), and tells the controller of another.
func (d *database) recommend(workload int, from, to int64, changes ...func(*tidemarkv1.Recommendation)) *tidemarkv1.Recommendation {
	d.t.Helper()
	var a *tidemarkv1.Allocation
	require.EventuallyWithT(d.t, func(t *assert.CollectT) {
		value, _ := d.sizes.Load(d.namespace + "/" + d.names[workload])
		a, _ = value.(*tidemarkv1.Allocation)
		require.Equal(t, cmp.Or(from<<30, a.GetSize().GetMemoryBytes()), a.GetSize().GetMemoryBytes())
		require.EqualValues(t, d.replicas, a.GetSize().GetReplicas())
	}, patience, 20*time.Millisecond)
	r := &tidemarkv1.Recommendation{
		Service: a.GetService(), Revision: time.Now().UnixMicro(), Workload: a.GetWorkload(), Labels: a.GetLabels(), Disruption: rolling, PolicyDisruption: rolling,
		Current: a.GetSize(), CurrentLimits: a.GetLimits(), Target: proto.CloneOf(a.GetSize()), TargetLimits: proto.CloneOf(a.GetLimits()),
	}
	r.Target.MemoryBytes, r.TargetLimits.MemoryBytes = to<<30, to<<30
	for _, change := range changes {
		change(r)
	}
	d.controller.Observe(r.GetService(), r)
	return r
}

// recommendAll recommends the same to all workloads, and returns the recommendation of the first.
func (d *database) recommendAll(from, to int64, changes ...func(*tidemarkv1.Recommendation)) (first *tidemarkv1.Recommendation) {
	d.t.Helper()
	for i := range d.names {
		first = cmp.Or(first, d.recommend(i, from, to, changes...))
	}
	return first
}

func because(code string) func(*tidemarkv1.Recommendation) {
	return func(r *tidemarkv1.Recommendation) { r.Reasons = append(r.Reasons, &tidemarkv1.Reason{Code: code}) }
}

// afterKill makes a raise of memory a rescue.
func afterKill(r *tidemarkv1.Recommendation) {
	because(reason.KilledForMemory)(r)
	r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "memory", Cause: reason.KilledForMemory, Urgent: true}}
}

func allowing(disruption tidemarkv1.Disruption) func(*tidemarkv1.Recommendation) {
	return func(r *tidemarkv1.Recommendation) { r.Disruption, r.PolicyDisruption = disruption, disruption }
}

func withReplicas(replicas int32) func(*tidemarkv1.Recommendation) {
	return func(r *tidemarkv1.Recommendation) { r.Target.Replicas = replicas }
}

// await takes steps until the error has a text, and returns what the agent would report.
func (d *database) await(r *tidemarkv1.Recommendation, text string) *tidemarkv1.ScalingReport {
	d.t.Helper()
	var err error
	require.EventuallyWithT(d.t, func(t *assert.CollectT) {
		_, err = d.controller.Apply(d.t.Context(), r)
		require.ErrorContains(t, err, text)
	}, patience, 50*time.Millisecond)
	return &tidemarkv1.ScalingReport{Outcome: outcomeOf(err), Message: err.Error(), NotStarted: isNotStarted(err)}
}

// awaitChange takes steps until a new Event tells of a change with a text. The answers of Apply would not do: once a step has had to wait,
// the controller may take the next in the background.
func (d *database) awaitChange(r *tidemarkv1.Recommendation, text string) {
	d.t.Helper()
	require.EventuallyWithT(d.t, func(t *assert.CollectT) {
		_, answer := d.controller.Apply(d.t.Context(), r)
		events, err := d.Client.CoreV1().Events(d.namespace).List(d.t.Context(), metav1.ListOptions{})
		require.NoError(t, err)
		i := slices.IndexFunc(events.Items, func(event corev1.Event) bool {
			return strings.Contains(event.Message, text) && !slices.Contains(d.awaited, event.UID)
		})
		require.NotEqual(t, -1, i, "the last answer is: %v", answer)
		d.awaited = append(d.awaited, events.Items[i].UID)
	}, patience, 50*time.Millisecond)
}

// awaitPatch takes steps until the size in the field is changed.
func (d *database) awaitPatch(r *tidemarkv1.Recommendation) {
	d.t.Helper()
	d.awaitChange(r, patched)
}

func (d *database) awaitRefused(r *tidemarkv1.Recommendation, text string) {
	d.t.Helper()
	require.Equal(d.t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, d.await(r, text).GetOutcome())
}

// awaitApplied takes steps until none is left, and returns the service's memory in GiB.
func (d *database) awaitApplied(r *tidemarkv1.Recommendation) int64 {
	d.t.Helper()
	var size *tidemarkv1.Size
	require.EventuallyWithT(d.t, func(t *assert.CollectT) {
		var err error
		size, err = d.controller.Apply(d.t.Context(), r)
		require.NoError(t, err)
	}, patience, 50*time.Millisecond)
	return size.GetMemoryBytes() >> 30
}

func (d *database) requireDeclared(memory string) {
	d.t.Helper()
	require.Equal(d.t, describe(resources("1", memory, "2", memory)), describe(d.declared()))
}

func (l *lab) podUIDs() (uids []types.UID) {
	for _, pod := range l.pods() {
		uids = append(uids, pod.UID)
	}
	return uids
}
