package kubernetes_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const patched = "so that the operator replaces the pods"

func TestOperatorGetsTheSizeInItsFieldAndNothingElse(t *testing.T) {
	for name, p := range products {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t, p)
			r := d.recommendAll(2, 3)
			require.Equal(t, p.workload, r.GetWorkload().GetKind())
			require.Equal(t, p.container, r.GetWorkload().GetContainer())
			require.Equal(t, strings.ToLower(p.workload), r.GetLabels()["kind"])
			require.NotEmpty(t, r.GetWorkload().GetUid())

			before, pods := d.get(), d.pods()
			d.showRolling()
			d.await(r, "is rolling or not ready")
			require.Equal(t, before.Object["spec"], d.spec())
			d.showReady()
			d.awaitPatch(r)
			d.await(r, fmt.Sprintf("0 of %d pods have the size", p.replicas))
			require.Equal(t, pods, d.pods(), "the pods are the operator's to change")

			d.requireDeclared("3Gi")
			if field, ok := valueAt(before.Object, p.field).(map[string]any); ok {
				valueAt(field, "/requests").(map[string]any)["memory"], valueAt(field, "/limits").(map[string]any)["memory"] = "3Gi", "3Gi"
			} else { // it had a default
				valueAt(before.Object, "/spec").(map[string]any)["resources"] = valueAt(d.get().Object, p.field)
			}
			require.Equal(t, before.Object["spec"], d.get().Object["spec"])
			require.Equal(t, d.description.Annotate, len(d.get().GetAnnotations()) > 0)

			d.reconcile()
			require.EqualValues(t, 3, d.awaitApplied(r))

			r = d.recommendAll(3, 1)
			d.showRolling()
			require.True(t, d.await(r, "is rolling").GetNotStarted())
			d.showReady()
			d.awaitPatch(r)
			require.False(t, d.await(r, "pods have the size").GetNotStarted())
			d.reconcile()
			require.EqualValues(t, 1, d.awaitApplied(r))
		})
	}
}

func TestOperatorsPodsAreRescuedInPlaceDuringARollout(t *testing.T) {
	for _, name := range []string{"tikv", "kafka", "rollout", "own kind"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t, products[name])
			r, pods := d.recommendAll(2, 3, afterKill), d.podUIDs()
			d.showRolling()
			d.kubelet.Need(d.container, 3<<30, 0)
			d.awaitPods(0)
			d.kubelet.Need(d.container, 3<<30, time.Hour)

			require.EqualValues(t, 3, d.awaitApplied(r))
			d.requireDeclared("2Gi")
			require.Equal(t, pods, d.podUIDs())
			for _, pod := range d.pods() {
				require.Greater(t, pod.Spec.Containers[0].Resources.Limits.Memory().Value(), int64(3<<30), "a nudge brought the limit into force")
			}
		})
	}
}

func TestOperatorRestartsNothingThatMustNotRestart(t *testing.T) {
	single := products["own kind"]
	single.replicas = 1
	shards := products["clickhouse"]
	shards.labels = nil // no host is a replica of another
	for name, test := range map[string]struct {
		product    product
		patches    []string
		disruption tidemarkv1.Disruption
	}{
		"none, pods":         {products["own kind"], nil, none},
		"none, ReplicaSets":  {products["rollout"], nil, none},
		"none, StatefulSet":  {products["mongod"], nil, none},
		"single replica":     {single, []string{`{"spec": {"shards": 1}}`}, rolling},
		"one host per shard": {shards, nil, rolling},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t, test.product, test.patches...)
			before, pods := d.spec(), d.podUIDs()
			require.EqualValues(t, 3, d.awaitApplied(d.recommendAll(2, 3, allowing(test.disruption), afterKill)))
			require.EqualValues(t, 2, d.awaitApplied(d.recommend(0, 3, 2, allowing(test.disruption))))

			d.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
			d.awaitRefused(d.recommend(0, 2, 4, allowing(test.disruption)), "the operator would replace its pods, but its policy")
			require.Equal(t, before, d.spec())
			require.Equal(t, pods, d.podUIDs())

			d.awaitPatch(d.recommendAll(0, 4, allowing(restart)))
		})
	}
}

func TestNewPodOfAnOperatorGetsTheSizeThatWasAppliedInPlace(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["rollout"])
	r := d.recommend(0, 2, 3, allowing(none))
	s := d.newSite().withWebhook()
	var err error
	s.actuator.Operators, err = kubernetes.NewOperators(dynamic.NewForConfigOrDie(d.agent), d.kind)
	require.NoError(t, err)
	s.start().resize(r)
	s.awaitApplied()
	pod := d.deletePod()
	require.Equal(t, describe(resources("1", "3Gi", "2", "3Gi")), describe(resourcesOf(pod, "db")))

	s.stop() // It would keep to its recommendation.

	// The field has this size already, so the operator has no reason to do anything.
	require.EqualValues(t, 2, d.awaitApplied(d.recommend(0, 3, 2)))
	d.requireDeclared("2Gi")
}

func TestOperatorsFieldFollowsTheBusiestService(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["clickhouse"])
	idle := d.recommend(0, 2, 1)
	require.True(t, d.await(idle, "whose recommendation has not arrived yet").GetNotStarted())

	busy := d.recommend(1, 2, 4)
	d.awaitRefused(idle, "chi-db-main-0-1, which keeps its memory")
	d.awaitPatch(busy)
	d.reconcile()
	require.EqualValues(t, 4, d.awaitApplied(busy))

	idle = d.recommend(0, 4, 1)
	d.recommend(1, 4, 4)
	d.awaitRefused(idle, "which keeps its memory")
	d.recommend(1, 4, 4, because(reason.Brake), func(r *tidemarkv1.Recommendation) { r.Recommended = &tidemarkv1.Size{MemoryBytes: 3 << 30} })
	require.True(t, d.await(idle, "which waits for the brake").GetNotStarted())
	d.recommend(1, 4, 4, because(reason.Hold))
	d.awaitRefused(idle, "whose changes are on hold")
	d.recommend(1, 4, 3, allowing(none))
	d.awaitRefused(idle, "its policy allows no restart")
	d.requireDeclared("4Gi")

	busy = d.recommend(1, 4, 3)
	d.awaitPatch(idle)
	d.recommend(1, 4, 4, because(reason.Hold)) // too late, and no reason to go back
	d.await(idle, "0 of 1 pods have the size")
	d.requireDeclared("3Gi")
	d.controller.Observe(busy.GetService(), busy)
	d.reconcile()
	require.EqualValues(t, 3, d.awaitApplied(idle))
	require.EqualValues(t, 3, d.awaitApplied(busy))

	// A raise does not restart a service that is on hold.
	d.recommend(1, 3, 3, because(reason.Hold))
	require.EqualValues(t, 5, d.awaitApplied(d.recommend(0, 3, 5)))
	d.requireDeclared("3Gi")
	require.Equal(t, []int64{5120, 3072}, d.memory("clickhouse"))
}

func TestOperatorsFieldKeepsWhatAPersonHasJustSet(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["own kind"])
	lower, moreCPU := d.recommend(0, 2, 1), func(r *tidemarkv1.Recommendation) { r.Target.CpuMillis = 1500 }
	d.patch(`{"spec": {"pod": {"resources": {"requests": {"memory": "8Gi"}, "limits": {"memory": "8Gi"}}}}}`)
	d.await(lower, "has more memory than was evaluated")
	d.awaitPatch(d.recommend(0, 2, 2, moreCPU))
	require.Equal(t, describe(resources("1500m", "8Gi", "2", "8Gi")), describe(d.declared()))
}

func TestOperatorsFieldThatWasUndoneIsNotChangedAgain(t *testing.T) {
	for name, remedy := range map[string]string{"tikv": "remove the annotation field.tidemark.dev/", "clickhouse": "restart the agent"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t, products[name])
			time.Sleep(time.Second) // managed fields have whole seconds, and its creation must not pass for the later change
			r := d.recommendAll(2, 3)
			d.awaitPatch(r)
			d.patch(fmt.Sprintf(`[{"op": "add", "path": "%s/requests/memory", "value": "2Gi"}, {"op": "add", "path": "%[1]s/limits/memory", "value": "2Gi"}]`, d.field))
			d.awaitRefused(r, "argocd has undone a change of spec.")
			d.awaitRefused(r, remedy)

			require.EqualValues(t, 3, d.awaitApplied(d.recommend(0, 2, 3, afterKill)))
			d.requireDeclared("2Gi")

			d.patch(`{"metadata": {"annotations": null}}`)
			d.startController(nil)
			d.awaitApplied(d.recommendAll(0, 4)) // If a nudge comes first, the agent changes the field between two calls.
			d.requireDeclared("4Gi")
		})
	}
}

func TestOperatorsResourceIsLeftAlone(t *testing.T) {
	patch := func(patch string) func(*database) {
		return func(d *database) {
			d.patch(patch)
			d.showReady()
		}
	}
	controller := func(change func(*kubernetes.Actuator)) func(*database) {
		return func(d *database) { d.startController(change) }
	}
	optOut := patch(`{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`)
	for name, test := range map[string]struct {
		product string
		before  func(*database)
		want    string // the error, if there is one
		rescues bool   // in place
	}{
		"opt-out":          {"own kind", optOut, "opt-out forbids changes", false},
		"opt-out of owner": {"pd", optOut, "opt-out forbids changes", false},
		"not enabled":      {"kafka", controller(func(a *kubernetes.Actuator) { a.Operators = nil }), "start the agent with --operator strimzi", false},
		"dry run":          {"mongod", controller(func(a *kubernetes.Actuator) { a.DryRun = true }), "", false},
		"paused":           {"tidb", patch(`{"spec": {"paused": true}}`), `is paused: spec.paused is "true"`, true},
		"paused mongod":    {"mongod", patch(`{"spec": {"pause": true}}`), "is paused", true},
		"suspended":        {"clickhouse", patch(`{"spec": {"suspend": "Yes"}}`), "is paused", true},
		"aborted release":  {"rollout", func(d *database) { d.patchStatus(`{"abort": true}`) }, "status.abort", true},
		"outdated brokers": {"kafka", func(d *database) { d.setCurrentPods(1) }, "another rollout is in progress", true},
		"managed": {
			"own kind", patch(`{"metadata": {"ownerReferences": [{"apiVersion": "a/v1", "kind": "Stack", "name": "all", "uid": "1", "controller": true}]}}`),
			"is managed by the Stack all", true,
		},
		"no rights": {"tikv", func(d *database) {
			role := d.namespace + "-tidbclusters"
			require.NoError(d.t, d.Client.RbacV1().RoleBindings(d.namespace).Delete(d.t.Context(), role, metav1.DeleteOptions{}))
			d.AwaitRole(d.t, d.agent.Impersonate.UserName, d.namespace, role, false)
			d.startController(nil)
			d.awaitWarning("may not get tidbclusters.pingcap.com, patch tidbclusters.pingcap.com")
		}, "grant it get on tidbclusters.pingcap.com", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t, products[test.product])
			test.before(d)
			before, pods := d.spec(), d.pods()
			if r := d.recommendAll(2, 3); test.want == "" {
				d.awaitApplied(r)
			} else {
				d.await(r, test.want)
			}
			require.Equal(t, pods, d.pods())
			require.Equal(t, before, d.spec())

			rescue := d.recommend(0, 2, 3, afterKill)
			require.Eventually(t, func() bool {
				_, err := d.controller.Apply(t.Context(), rescue)
				return !isLate(err)
			}, patience, 50*time.Millisecond)
			require.Equal(t, test.rescues, d.memory(d.container)[0] == 3072)
			require.Equal(t, before, d.spec())
		})
	}
}

func (d *database) awaitWarning(text string) {
	d.t.Helper()
	require.EventuallyWithT(d.t, func(t *assert.CollectT) {
		assert.Contains(t, fmt.Sprint(d.monitor.State().GetWarnings()), text)
	}, patience, 50*time.Millisecond)
}

func TestOperatorThatIsNotInstalledHarmsNoService(t *testing.T) {
	t.Parallel()
	d := &database{lab: newLab(t), product: product{kind: filepath.Join(t.TempDir(), "absent.yaml")}}
	description := "{group: absent.example.com, versions: v1, kind: Queue, plural: queues, parts: {container: db, resources: spec.resources}}"
	require.NoError(t, os.WriteFile(d.kind, []byte(description), 0o600))
	d.addStatefulSet(1, nil)
	d.startController(nil)
	d.awaitWarning("the cluster does not serve queues.absent.example.com as v1")
	require.EqualValues(t, 3, d.awaitApplied(d.advice(none, 1000, 3, 1, 1)))
}

func TestOperatorsReplicasChangeOnlyWhereThatIsSafe(t *testing.T) {
	for name, want := range map[string]string{
		"own kind": "/spec/shards", "tidb": "/spec/tidb/replicas", "mongos": "/spec/sharding/mongos/size", "rollout": "/spec/replicas",
		"spilo": "/spec/numberOfInstances",
		"tikv":  "moves data", "pd": "quorum", "mongod": "quorum", "kafka": "partitions", "clickhouse": "the layout",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t, products[name])
			r, before := d.recommendAll(2, 2, withReplicas(3)), d.spec()
			if !strings.HasPrefix(want, "/") {
				d.awaitRefused(r, want)
				require.Equal(t, before, d.spec())
				return
			}
			time.Sleep(time.Second) // managed fields have whole seconds, and its creation must not pass for the later change
			d.awaitChange(r, "from 2 to 3")
			require.EqualValues(t, 3, valueAt(d.get().Object, want))
			d.requireDeclared("2Gi")
			_, err := d.controller.Apply(t.Context(), r)
			require.Error(t, err, "there are only two pods")
			d.replicas = 3
			d.reconcile()
			d.awaitApplied(r)

			d.patch(fmt.Sprintf(`[{"op": "add", "path": %q, "value": 2}]`, want))
			d.replicas = 2
			d.reconcile()
			d.awaitRefused(r, "argocd has undone")
		})
	}
}

func TestAutoscalerOfAnOperatorsResourceKeepsItsReplicasAndCPU(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["rollout"])
	_, err := d.Client.AutoscalingV2().HorizontalPodAutoscalers(d.namespace).Create(t.Context(), &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: metav1.ObjectMeta{Name: "wide"},
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			MaxReplicas: 5, ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "argoproj.io/v1alpha1", Kind: "Rollout", Name: "db"},
		},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
	d.awaitRefused(d.recommend(0, 2, 2, withReplicas(3)), "wide controls its replicas")
	unawareOfIt := func(r *tidemarkv1.Recommendation) {
		r.Target.CpuMillis, r.Labels = 500, maps.Clone(r.GetLabels())
		delete(r.GetLabels(), labelname.AutoscaledBy)
	}
	d.awaitPatch(d.recommend(0, 2, 3, unawareOfIt))
	d.requireDeclared("3Gi")
}

func TestOperatorsFieldIsRestoredIfItsPodsFindNoNode(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["own kind"])
	r := d.recommend(0, 2, 8)
	d.kubelet.SetRoom(4 << 30)
	d.awaitPatch(r)
	d.makePods()
	require.Eventually(t, func() bool {
		_, err := d.controller.Apply(t.Context(), r)
		return outcomeOf(err) == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED && slices.Equal(d.memory("cache"), []int64{2048, 2048})
	}, patience, 50*time.Millisecond)
	d.awaitRefused(r, "no node had room for the pod")
	d.requireDeclared("2Gi")
	d.awaitPods(2)
}

func TestOperatorsTemplateInADeploymentIsChangedThere(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["rollout"])
	r := d.recommend(0, 2, 3)
	d.addTemplateDeployment()
	d.showReady()
	before := d.spec()
	d.awaitChange(r, "spec.template.spec.containers[name=db].resources of the Deployment template, "+patched)
	deployments := d.Client.AppsV1().Deployments(d.namespace)
	deployment, err := deployments.Get(t.Context(), "template", metav1.GetOptions{})
	require.NoError(t, err)
	require.Equal(t, describe(resources("1", "3Gi", "2", "3Gi")), describe(deployment.Spec.Template.Spec.Containers[1].Resources))
	require.Equal(t, before, d.spec())

	_, err = deployments.Patch(t.Context(), "template", types.MergePatchType, []byte(`{"spec": {"replicas": 1}}`), metav1.PatchOptions{})
	require.NoError(t, err)
	d.awaitRefused(d.recommend(0, 2, 4), "whose own pods would restart too")
}

// addTemplateDeployment moves the template of a Rollout to a Deployment without replicas.
func (d *database) addTemplateDeployment() {
	deployment := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "template"}, Spec: appsv1.DeploymentSpec{
		Replicas: new(int32), Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}, Template: template(),
	}}
	_, err := d.Client.AppsV1().Deployments(d.namespace).Create(d.t.Context(), deployment, metav1.CreateOptions{})
	require.NoError(d.t, err)
	d.patch(`{"spec": {"template": null, "workloadRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "template"}}}`)
}

func TestOperatorsFieldOfAnInitContainerFollows(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["rollout"], `{"spec": {"template": {"spec": {"initContainers": [
		{"name": "prepare", "image": "db", "resources": {"requests": {"cpu": "100m", "memory": "2Gi"}, "limits": {"cpu": "1", "memory": "2Gi"}}}]}}}}`)
	d.awaitPatch(d.recommend(0, 2, 1))
	require.Equal(t, map[string]any{"cpu": "100m", "memory": "1Gi"}, valueAt(d.get().Object, "/spec/template/spec/initContainers/0/resources/requests"))
}

func (l *lab) statefulSet() *appsv1.StatefulSet {
	set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(l.t.Context(), "db", metav1.GetOptions{})
	require.NoError(l.t, err)
	return set
}

func TestOperatorWithoutAnOwnerReferenceKeepsItsStatefulSet(t *testing.T) {
	for name, test := range map[string]struct {
		creator string
		labels  map[string]string
		remedy  string
	}{
		"described":     {"restore", products["spilo"].labels, "--operator zalando-postgres"},
		"field manager": {"cache-operator", nil, "describe the kind"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook()
			s.actuator.ForceConflicts = true
			s.start().addStatefulSetBy(test.creator, 2, func(set *appsv1.StatefulSet) {
				set.Labels, set.Spec.UpdateStrategy.Type = test.labels, appsv1.OnDeleteStatefulSetStrategyType
				set.Annotations = map[string]string{"size.tidemark.dev/db": `{"size": {}, "template": {}}`} // of an earlier release
			})
			s.grow()
			s.requireSuccessor("3Gi")
			s.awaitPods(2)
			r := s.memoryAdvice("db", 3072, 3072)
			r.Current.Replicas, r.Target.Replicas = 2, 3
			require.Contains(t, s.awaitReport(r).GetMessage(), test.remedy)
			require.EqualValues(t, 1, s.statefulSet().Generation)
			require.Empty(t, s.statefulSet().Annotations)
		})
	}
}

func TestOperatorsResourceHasTheNoteThatItsStatefulSetMustNotHave(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["spilo"])
	require.EqualValues(t, 3, d.awaitApplied(d.recommend(0, 2, 3, allowing(none))))
	require.Empty(t, d.statefulSet().Annotations)

	s := d.newSite().withWebhook() // Another agent has only the resource.
	var err error
	s.actuator.Operators, err = kubernetes.NewOperators(dynamic.NewForConfigOrDie(d.agent), d.kind)
	require.NoError(t, err)
	s.start()
	pod := d.deletePod()
	require.Equal(t, describe(resources("1", "3Gi", "2", "3Gi")), describe(resourcesOf(pod, "postgres")))
	d.requireDeclared("2Gi")
}

func kruise(description, kind string) product {
	return product{
		"testdata/operators/" + description + "-kind.yaml", kind + ".apps.kruise.io",
		[]string{"db"},
		2, nil, "", "db", "/spec/template/spec/containers/0/resources", `{"observedGeneration": 0}`,
	}
}

// asFromPrometheus takes from a recommendation what only the API server tells.
func asFromPrometheus(r *tidemarkv1.Recommendation) {
	r.Workload = proto.CloneOf(r.GetWorkload())
	r.Workload.Kind, r.Workload.Uid = model.KindName(r.GetWorkload().GetKind()), ""
	r.Labels = map[string]string{model.LabelsMissing: model.LabelsOfCustomResource}
}

func TestKindOfAnotherGroupIsResizedByItsDescription(t *testing.T) {
	for _, p := range []product{kruise("kruise", "StatefulSet"), kruise("kruise-daemons", "DaemonSet")} {
		for source, report := range map[string]func(*tidemarkv1.Recommendation){"Kubernetes": allowing(rolling), "Prometheus": asFromPrometheus} {
			t.Run(p.workload+" from "+source, func(t *testing.T) {
				t.Parallel()
				d := newDatabase(t, p)
				require.EqualValues(t, 3, d.awaitApplied(d.recommend(0, 2, 3, report, afterKill)))
				require.Equal(t, model.KindName(p.workload), d.eventsFor("Resized")[0].InvolvedObject.Kind)
				d.showReady()
				d.awaitPatch(d.recommend(0, 3, 4, report))
				d.requireDeclared("4Gi")

				d.startController(func(a *kubernetes.Actuator) { a.Operators = nil })
				d.awaitRefused(d.recommend(0, 0, 5, report), "describe the kind for --operator")
			})
		}
	}
}

func TestSettingsThatNoSourceHasReadStopWhatTheyMayForbid(t *testing.T) {
	for metadata, allowsRescue := range map[string]bool{
		`{"annotations": {"tidemark.dev/mode": "off"}}`:         false,
		`{"labels": {"tidemark.dev/hold-until": "2099-01-01"}}`: false,
		`{"labels": {"tidemark.dev/hold-until": "2020-01-01"}}`: true,
		`{"annotations": {"tidemark.dev/min-memory": "2Gi"}}`:   true,
	} {
		t.Run(metadata, func(t *testing.T) {
			t.Parallel()
			const unread = "no source has read"
			d := newDatabase(t, products["rollout"], `{"metadata": `+metadata+`}`)
			d.awaitRefused(d.recommend(0, 2, 1, asFromPrometheus), unread)
			require.Eventually(t, func() bool { return len(d.eventsFor("SettingIgnored")) == 1 }, patience, 50*time.Millisecond)
			rescue := d.recommend(0, 2, 3, asFromPrometheus, afterKill)
			if allowsRescue {
				require.EqualValues(t, 3, d.awaitApplied(rescue))
			} else {
				d.awaitRefused(rescue, unread)
			}
		})
	}
}

func TestSettingsThatTheSourceHasReadAreLeftToTheServer(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["tikv"], `{"metadata": {"annotations": {"tidemark.dev/min-memory": "1Gi"}}}`)
	d.awaitPatch(d.recommend(0, 2, 3))
	require.Empty(t, d.eventsFor("SettingIgnored"))
}

func TestOffOnARolloutCountsForTheNextPod(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, products["rollout"])
	r := d.recommend(0, 2, 3, allowing(none))
	s := d.newSite().withWebhook()
	var err error
	s.actuator.Operators, err = kubernetes.NewOperators(dynamic.NewForConfigOrDie(d.agent), d.kind)
	require.NoError(t, err)
	s.start().resize(r)
	s.awaitApplied()
	s.awaitDryRun(s.nextPod(), "1 3Gi 2 3Gi")
	d.patch(`{"metadata": {"labels": {"tidemark.dev/mode": "off"}}}`)
	s.awaitDryRun(s.nextPod(), "1 2Gi 2 2Gi")
}
