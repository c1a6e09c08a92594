package simcluster

import (
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
)

// The kinds of custom resource that the cluster has an operator for.
const (
	PostgresKind = "Cluster"       // of CloudNativePG, which owns its pods
	KafkaKind    = "KafkaNodePool" // of Strimzi
	PodSetKind   = "StrimziPodSet" // between a KafkaNodePool and its pods
)

// ClickHouseKind is the custom resource of Altinity's operator. The cluster only stores it, so a test makes the StatefulSets of its hosts.
const ClickHouseKind = "ClickHouseInstallation"

const kafkaClusterLabel = "strimzi.io/cluster"

// operatedSpec has the fields of both kinds that their operators read.
type operatedSpec struct {
	Instances  int32                       `json:"instances"`
	Replicas   int32                       `json:"replicas"`
	ImageName  string                      `json:"imageName"`
	Resources  corev1.ResourceRequirements `json:"resources"`
	PostgreSQL struct {
		Parameters map[string]string `json:"parameters"`
	} `json:"postgresql"`
}

func (s operatedSpec) count() int32 { return s.Instances + s.Replicas }

func specOfOperated(object *unstructured.Unstructured) (spec operatedSpec) {
	fields, _ := object.Object["spec"].(map[string]any)
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &spec) // A field of another type counts as absent.
	return spec
}

// NewPostgres returns a Cluster of CloudNativePG. Its pods have the container postgres, and an init container of the same size.
func NewPostgres(namespace, name string, instances int64, size Size) *unstructured.Unstructured {
	return newOperated(PostgresKind, namespace, name, size, map[string]any{
		"instances": instances, "primaryUpdateStrategy": "unsupervised", "primaryUpdateMethod": "switchover",
	})
}

// NewKafka returns a KafkaNodePool of the Kafka cluster "events". Its StrimziPodSet is events-NAME, and has the container kafka.
func NewKafka(namespace, name string, replicas int64, size Size) *unstructured.Unstructured {
	pool := newOperated(KafkaKind, namespace, name, size, map[string]any{"replicas": replicas})
	pool.SetLabels(map[string]string{kafkaClusterLabel: "events"})
	return pool
}

func newOperated(kind, namespace, name string, size Size, spec map[string]any) *unstructured.Unstructured {
	object := kindNamed(kind).newObject().(*unstructured.Unstructured)
	object.SetNamespace(namespace)
	object.SetName(name)
	object.Object["spec"] = spec
	SetResources(object, size.Resources())
	return object
}

// validateCustomResource is CloudNativePG's webhook, which wants room for the shared buffers.
func validateCustomResource(object *unstructured.Unstructured) error {
	spec := specOfOperated(object)
	buffers, err := resource.ParseQuantity(strings.Replace(spec.PostgreSQL.Parameters["shared_buffers"], "MB", "Mi", 1))
	if err == nil && spec.Resources.Requests.Memory().Cmp(buffers) < 0 {
		return invalid(object, "Memory request is lower than PostgreSQL `shared_buffers` value")
	}
	return nil
}

func (c *Cluster) syncOperators() {
	for _, cluster := range listKind[*unstructured.Unstructured](c, PostgresKind, "") {
		phase := "Upgrading cluster"
		if c.syncOperated(cluster, cluster) {
			phase = "Cluster in healthy state"
		}
		c.setCustomStatus(cluster, map[string]any{"phase": phase})
	}
	for _, pool := range listKind[*unstructured.Unstructured](c, KafkaKind, "") {
		set := c.ensurePodSet(pool)
		c.syncOperated(pool, set)
		revision := c.revisionOf(pool)
		updated := countPods(c.podsControlledBy(set), (&numberedSet{revision: revision}).isUpdated)
		c.setCustomStatus(set, map[string]any{"currentPods": int64(updated)})
		c.setCustomStatus(pool, map[string]any{"observedGeneration": pool.GetGeneration()})
	}
}

// syncOperated plays an operator, which replaces pods only while all are ready. It reports whether all are ready and up to date.
func (c *Cluster) syncOperated(object *unstructured.Unstructured, owner Object) bool {
	template, pods := TemplateOf(object), c.podsControlledBy(owner)
	s := &numberedSet{owner: owner, replicas: specOfOperated(object).count(), template: template, revision: c.revisionOf(object)}
	s.claims, s.rollsOut = []corev1.PersistentVolumeClaim{NewClaim(NetworkStorage)}, countPods(pods, IsServing) >= s.replicas
	c.syncNumberedSet(s)
	return s.rollsOut && countPods(pods, s.isUpdated) == s.replicas
}

func templateOfOperated(object *unstructured.Unstructured) *corev1.PodTemplateSpec {
	spec, template := specOfOperated(object), &corev1.PodTemplateSpec{}
	if object.GetKind() == KafkaKind {
		template.Labels = map[string]string{"strimzi.io/controller-name": podSetName(object), "strimzi.io/pool-name": object.GetName()}
		template.Spec.Containers = []corev1.Container{{Name: "kafka", Image: spec.ImageName, Resources: spec.Resources}}
		return template
	}
	template.Labels = map[string]string{"cnpg.io/cluster": object.GetName()}
	template.Spec.InitContainers = []corev1.Container{{Name: "bootstrap-controller", Resources: spec.Resources}}
	template.Spec.Containers = []corev1.Container{{Name: "postgres", Image: spec.ImageName, Resources: spec.Resources}}
	return template
}

func podSetName(pool *unstructured.Unstructured) string {
	return pool.GetLabels()[kafkaClusterLabel] + "-" + pool.GetName()
}

func (c *Cluster) ensurePodSet(pool *unstructured.Unstructured) *unstructured.Unstructured {
	if set := c.Find(PodSetKind, pool.GetNamespace(), podSetName(pool)); set != nil {
		return set.(*unstructured.Unstructured)
	}
	set := kindNamed(PodSetKind).newObject().(*unstructured.Unstructured)
	set.SetNamespace(pool.GetNamespace())
	set.SetName(podSetName(pool))
	set.SetOwnerReferences(controlledBy(pool))
	c.insert(set)
	return set
}

func (c *Cluster) setCustomStatus(object *unstructured.Unstructured, status map[string]any) {
	if !reflect.DeepEqual(Latest(c, object).Object["status"], status) {
		modify(c, object, func(object *unstructured.Unstructured) { object.Object["status"] = status })
	}
}
