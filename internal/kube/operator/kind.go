// Package operator describes the custom resources of operators: where they keep the size and the number of their pods, and how they show a
// rollout. A description is a YAML file, see docs/reference/formats.md. The package reads objects and makes patches, but does no I/O with a
// cluster.
//
// Its users are the sources, which report workloads to Tidemark's server, and the agent, which resizes them. An engine is the database or
// runtime in the pods, and its setting is the memory that it is configured to use, such as a buffer pool.
package operator

import (
	"embed"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
)

//go:embed kinds/*.yaml
var builtIn embed.FS

// Type identifies a kind in the Kubernetes API.
type Type struct {
	Group    string
	Versions []string // the first that the API server serves is used
	Kind     string
	Plural   string
}

// String returns the name of the CustomResourceDefinition.
func (t Type) String() string { return t.Plural + "." + t.Group }

// Is reports whether an owner is of the type.
func (t Type) Is(owner metav1.OwnerReference) bool {
	return owner.Kind == t.Kind && strings.HasPrefix(owner.APIVersion, t.Group+"/")
}

// QualifiedKind returns the kind under which sources report an object of the type.
func (t Type) QualifiedKind() string { return KindOf(t.Group, t.Kind) }

// kubernetesKinds are the kinds of Kubernetes itself that make pods.
var kubernetesKinds = []string{"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "CronJob", "Job"}

// KindOf returns the kind by which Tidemark names a workload, given its API version or group. That is usually the plain kind. But a custom
// kind may have the same name as a kind of Kubernetes, or as a built-in description in another group. It then gets its group appended, as
// in StatefulSet.apps.kruise.io, so that no comparison of kinds can mistake one for the other.
func KindOf(apiVersion, kind string) string {
	group, _, _ := strings.Cut(apiVersion, "/")
	if !strings.Contains(group, ".") { // The group of a custom resource has a dot.
		return kind
	}
	described := BuiltInFor(kind)
	isOfOtherGroup := described != nil && described.Group != group && described.WorkloadType().Group != group
	if isOfOtherGroup || slices.Contains(kubernetesKinds, kind) {
		return kind + "." + group
	}
	return kind
}

// Kind is the description of one operator's custom resource. It answers three questions:
//   - Which workloads and pods belong to a resource? Workload and the fields about labels say that. Most operators make StatefulSets or
//     Deployments. In other cases the resource makes pods itself, or has another custom kind (Workload) make them.
//   - May the agent change the resource now? The conditions say that, such as "status.state: ready".
//   - Where is the size of a container? The parts say that, by a path such as spec.replsets[name=$item].resources. $item stands for the
//     list item from which a workload is made, such as "rs0", and $container for the name of a container.
type Kind struct {
	Type

	Name string // the name of a built-in description, or else the path of the description's file

	// Workload is the custom kind that the resource owns and that makes its pods, or nil if there is none in between.
	Workload *Type
	// PodLabel is a label of pods whose value is the workload's name. It is optional, and saves listing other pods.
	PodLabel string
	// HashLabel is set if the pods belong to ReplicaSets. It is the label of pods whose value follows the workload's name in the name of
	// their ReplicaSet, as pod-template-hash does for a Deployment.
	HashLabel string
	// Annotate says that the agent may annotate the resource, because that restarts no pods.
	Annotate bool
	// ShardLabels are equal on workloads that are replicas of each other.
	ShardLabels []string
	// DerivedSetting is a setting of the engine that the operator computes from the container's memory in the custom resource, or empty.
	DerivedSetting string
	// RestartsStuckResizes says that the operator restarts a pod whose resize the kubelet does not make at once.
	RestartsStuckResizes bool
	// RecreatesWorkloads says that the operator deletes a StatefulSet that has an annotation which it does not expect.
	RecreatesWorkloads bool

	// These tie a workload to its custom resource: the label that has the resource's name, the value of the label
	// app.kubernetes.io/managed-by, and further labels with fixed values.
	nameLabel, managedBy string
	workloadLabels       map[string]string

	templateRef        Path       // leads to a reference to a Deployment that has the pod template
	observedGeneration Path       // equals metadata.generation once the operator has seen a change
	updatedReplicas    Path       // the number of updated pods, in the object of the type Workload
	paused, rolling    conditions // if any holds, the operator is paused or is changing pods, and the agent waits
	ready, graceful    conditions // all of ready must hold for it to be ready; all of graceful, to replace pods without an outage
	parts              []part
}

// part says where a custom resource has the size of some containers. A database may have one part for its data servers, and another for its
// proxies.
type part struct {
	labels         map[string]string // the part applies only to workloads with these labels
	item           Path              // a path in the workload, whose value replaces $item in the paths below
	workloadName   namePattern       // how the operator names the workload, for when its labels are unknown
	container      string            // empty if resources selects the container by $container
	resources      Path              // leads to the requests and limits
	replicas       Path
	fixedReplicas  string // why the number of replicas must not be changed, or ""
	deletesVolumes bool   // removing a replica deletes its volumes
	minReplicas    int32
	setting        setting
}

// setting says where the resource has the engine's setting, so that the agent can change it together with the memory. With a share of 25 %
// and the suffix "MB", a container that is raised to 2 GiB gets "512MB".
type setting struct {
	path   Path
	share  float64 // if 0, it keeps its present share, and changes only if the resource has SettingAnnotation
	suffix string  // the unit to write after the number of MiB
	unset  string  // what the engine takes if the resource has no value

	isWithinRequest bool // the operator refuses a memory request below it
}

// WorkloadType returns the kind that sources report as the workload, unless that is a StatefulSet or a Deployment.
func (k *Kind) WorkloadType() Type {
	if k.Workload != nil {
		return *k.Workload
	}
	return k.Type
}

// NameIn returns the name of the custom resource that a StatefulSet with some labels belongs to, or "". It is for operators that
// set no owner reference.
func (k *Kind) NameIn(workloadLabels map[string]string) string {
	if len(k.workloadLabels) == 0 || !(Workload{Labels: workloadLabels}).has(k.workloadLabels) {
		return ""
	}
	return workloadLabels[k.nameLabel]
}

// ResourceOf returns the name of the custom resource that a workload, a ReplicaSet or a pod belongs to, or "".
func (k *Kind) ResourceOf(object metav1.Object) string {
	for _, owner := range object.GetOwnerReferences() {
		if k.Is(owner) {
			return owner.Name
		}
		if k.WorkloadType().Is(owner) {
			return object.GetLabels()[k.nameLabel]
		}
	}
	return k.NameIn(object.GetLabels())
}

// Names returns the names of the built-in descriptions.
func Names() []string {
	files, _ := fs.Glob(builtIn, "kinds/*.yaml") // fails only for a malformed pattern
	for i, file := range files {
		files[i] = strings.TrimSuffix(path.Base(file), ".yaml")
	}
	return files
}

var builtInKinds = sync.OnceValue(func() (kinds []*Kind) {
	for _, name := range Names() {
		if k, err := Load(name); err == nil {
			kinds = append(kinds, k)
		}
	}
	return kinds
})

// BuiltIn returns the built-in descriptions.
func BuiltIn() []*Kind { return slices.Clone(builtInKinds()) }

// BuiltInFor returns the built-in description that covers a kind of workload or of owner, or nil.
func BuiltInFor(kind string) *Kind {
	for _, k := range builtInKinds() {
		if k.Kind == kind || k.WorkloadType().Kind == kind {
			return k
		}
	}
	return nil
}

// Load returns a built-in description, or reads a file if the name has a dot or a slash.
func Load(name string) (*Kind, error) {
	if strings.ContainsAny(name, `./\`) {
		data, err := yamlfile.ReadFile(name)
		if err != nil {
			return nil, err
		}
		return Parse(name, data)
	}
	data, err := builtIn.ReadFile("kinds/" + name + ".yaml")
	if err != nil {
		return nil, fmt.Errorf("%.80q is neither built in nor a file such as ./kind.yaml: %s", name, yamlfile.Suggest(name, Names()))
	}
	return Parse(name, data)
}

// Parse reads a description. The error lists all problems, each with the name of the file and a position.
func Parse(file string, data []byte) (*Kind, error) {
	r := yamlfile.NewReader(file)
	top, ok := r.Document(data)
	if !ok {
		return nil, r.Err()
	}
	if top.IsNull() {
		r.Failf(top, "the file is empty: write group, versions, kind, plural and parts")
		return nil, r.Err()
	}
	k := &Kind{Name: file}
	// These fields are kept as nodes, and read further below. The names at the end of the call are the required fields.
	var workload, labels, parts yamlfile.Node
	readFields(r, top, append(k.fields(), yamlfile.Fields{
		{Name: "workload", To: &workload},
		{Name: "pod_label", To: &word{&k.PodLabel, content.IsLabelKey}},
		{Name: "name_label", To: &word{&k.nameLabel, content.IsLabelKey}},
		{Name: "workload_labels", To: &labels},
		{Name: "managed_by", To: &word{&k.managedBy, content.IsLabelValue}},
		{Name: "hash_label", To: &word{&k.HashLabel, isHashLabel}},
		{Name: "shard_labels", To: &words{&k.ShardLabels, content.IsLabelKey}},
		{Name: "template_ref", To: fixedPath{&k.templateRef}},
		{Name: "annotate", To: (*yamlfile.Bool)(&k.Annotate)},
		{Name: "observed_generation", To: fixedPath{&k.observedGeneration}},
		{Name: "updated_replicas", To: fixedPath{&k.updatedReplicas}},
		{Name: "paused", To: &k.paused},
		{Name: "rolling", To: &k.rolling},
		{Name: "ready", To: &k.ready},
		{Name: "graceful", To: &k.graceful},
		{Name: "derived_setting", To: &k.DerivedSetting},
		{Name: "restarts_stuck_resizes", To: (*yamlfile.Bool)(&k.RestartsStuckResizes)},
		{Name: "recreates_workloads", To: (*yamlfile.Bool)(&k.RecreatesWorkloads)},
		{Name: "parts", To: &parts},
	}...), "group", "versions", "kind", "plural", "parts")
	k.workloadLabels = readLabels(r, labels)
	if labels.Node != nil && k.nameLabel == "" {
		r.Failf(labels, "needs the label with the name of the resource: add name_label")
	}
	if workload.Node != nil {
		k.Workload = &Type{}
		readFields(r, workload, k.Workload.fields(), "group", "versions", "kind", "plural")
	}
	if parts.Node != nil {
		for _, item := range someItems(r, parts) {
			k.parts = append(k.parts, readPart(r, item))
		}
	}
	if err := r.Err(); err != nil {
		return nil, err
	}
	return k, nil
}

func (t *Type) fields() yamlfile.Fields {
	return yamlfile.Fields{
		{Name: "group", To: &word{&t.Group, validation.IsDNS1123Subdomain}},
		{Name: "versions", To: &words{&t.Versions, validation.IsDNS1035Label}},
		{Name: "kind", To: &word{&t.Kind, isKind}},
		{Name: "plural", To: &word{&t.Plural, validation.IsDNS1035Label}},
	}
}

func readPart(r *yamlfile.Reader, n yamlfile.Node) part {
	var p part
	var labels, setting yamlfile.Node
	failures := r.Failures()
	readFields(r, n, yamlfile.Fields{
		{Name: "labels", To: &labels},
		{Name: "item", To: fixedPath{&p.item}},
		{Name: "workload_name", To: &p.workloadName},
		{Name: "container", To: &word{&p.container, validation.IsDNS1123Label}},
		{Name: "resources", To: &p.resources},
		{Name: "replicas", To: &p.replicas},
		{Name: "fixed_replicas", To: &p.fixedReplicas},
		{Name: "deletes_volumes", To: (*yamlfile.Bool)(&p.deletesVolumes)},
		{Name: "min_replicas", To: (*yamlfile.Count)(&p.minReplicas)},
		{Name: "setting", To: &setting},
	}, "resources")
	if setting.Node != nil {
		readFields(r, setting, yamlfile.Fields{
			{Name: "path", To: &p.setting.path},
			{Name: "share", To: (*yamlfile.Percent)(&p.setting.share)},
			{Name: "suffix", To: &p.setting.suffix},
			{Name: "default", To: &p.setting.unset},
			{Name: "within_request", To: (*yamlfile.Bool)(&p.setting.isWithinRequest)},
		}, "path", "suffix")
	}
	p.labels = readLabels(r, labels)
	if r.Failures() > failures {
		return p
	}
	isOutsideSpec := func(p Path) bool { return p != nil && p[0] != step{key: "spec"} }
	switch {
	// Exactly one of the two must say which container is meant.
	case (p.container == "") == (p.resources.index(containerVariable) < 0):
		r.Failf(n, "needs one container: either write `container: NAME`, or select it in resources by [name=%s]", containerVariable)
	// item must be given if a path has $item, and only then.
	case (p.item == nil) != (slices.Concat(p.resources, p.replicas).index(itemVariable) < 0):
		r.Failf(n, "`item` and %s belong together: write both or neither", itemVariable)
	case p.replicas.index(containerVariable) >= 0:
		r.Failf(n, "replicas cannot depend on %s: remove it from the path", containerVariable)
	case isOutsideSpec(p.resources), isOutsideSpec(p.replicas) && p.fixedReplicas == "":
		r.Failf(n, "the agent changes only the spec: begin the paths of resources and replicas with spec, or add fixed_replicas")
	case isOutsideSpec(p.setting.path):
		r.Failf(setting, "begin its path with spec")
	}
	return p
}

func readLabels(r *yamlfile.Reader, n yamlfile.Node) map[string]string {
	if n.Node == nil {
		return nil
	}
	labels := map[string]string{}
	for _, pair := range r.Pairs(n, "app.kubernetes.io/component") {
		var name, value string
		r.Read(pair.Key, &word{&name, content.IsLabelKey})
		r.Read(pair.Value, &word{&value, content.IsLabelValue})
		labels[name] = value
	}
	return labels
}

// readFields reads a map that must have some of its fields.
func readFields(r *yamlfile.Reader, n yamlfile.Node, fields yamlfile.Fields, required ...string) {
	failures := r.Failures()
	r.Read(n, fields)
	if r.Failures() > failures { // a missing field may be the misspelled one
		return
	}
	for _, pair := range r.Pairs(n, required[0]) {
		required = slices.DeleteFunc(required, func(name string) bool { return name == pair.Key.Value })
	}
	for _, name := range required {
		r.Failf(n, "%s is missing: add it", name)
	}
}

// someItems returns the items of a list that must not be empty.
func someItems(r *yamlfile.Reader, n yamlfile.Node) []yamlfile.Node {
	if len(n.Content) == 0 && n.ShortTag() == "!!seq" {
		r.Failf(n, "is empty: write at least one")
	}
	return r.Items(n)
}

// word is a name of Kubernetes, and the function that says what is wrong with it.
type word struct {
	to    *string
	check func(string) []string
}

func (w *word) UnmarshalText(text []byte) error {
	if problems := w.check(string(text)); len(problems) > 0 {
		rule, _, _ := strings.Cut(problems[0], " (e.g.")
		return fmt.Errorf("%.80q is not valid: %s", text, rule)
	}
	*w.to = string(text)
	return nil
}

// words is a list of names.
type words struct {
	to    *[]string
	check func(string) []string
}

func (w *words) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	for _, item := range someItems(r, n) {
		var one string
		r.Read(item, &word{&one, w.check})
		*w.to = append(*w.to, one)
	}
}

// HashLabelSuffix ends every Kind.HashLabel, so that caches can drop other labels.
const HashLabelSuffix = "template-hash"

var kindPattern = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]*$`) // A few kinds are in lower case.

func isKind(name string) []string {
	if !kindPattern.MatchString(name) {
		return []string{"write it as in a manifest, such as StatefulSet"}
	}
	return nil
}

func isHashLabel(name string) []string {
	if !strings.HasSuffix(name, HashLabelSuffix) {
		return []string{"it must end in " + HashLabelSuffix}
	}
	if name == appsv1.DefaultDeploymentUniqueLabelKey {
		return []string{"the pods of Deployments have that label, so the agent could not tell whose a pod is"}
	}
	return content.IsLabelKey(name)
}

// fixedPath is a path without variables.
type fixedPath struct{ to *Path }

func (p fixedPath) UnmarshalText(text []byte) error {
	if strings.Contains(string(text), "=$") {
		return fmt.Errorf("%.80q has a variable: use those only in resources and replicas", text)
	}
	return p.to.UnmarshalText(text)
}

// condition holds if the value at a path is one of some, in any case.
type condition struct {
	path   Path
	values []string
}

func (c condition) holds(object map[string]any) bool {
	has := c.path.text(object)
	return slices.ContainsFunc(c.values, func(value string) bool { return strings.EqualFold(value, has) })
}

func (c condition) describe(object map[string]any) string {
	if has := c.path.text(object); has != "" {
		return fmt.Sprintf("%s is %.100q", c.path, has)
	}
	return fmt.Sprintf("%s is not set", c.path)
}

type conditions []condition

func (all *conditions) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	for _, pair := range r.Pairs(n, "status.phase") {
		var c condition
		r.Read(pair.Key, fixedPath{&c.path})
		r.Read(pair.Value, &words{&c.values, func(string) []string { return nil }})
		for i, value := range c.values { // pasted text may have non-breaking spaces
			c.values[i] = strings.Join(strings.Fields(value), " ")
		}
		*all = append(*all, c)
	}
}
