package pods

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// HandOverAnnotation on an object lists the fields that the agent may change although a deployer has applied them.
const HandOverAnnotation = "tidemark.dev/hand-over"

// The names of the fields in HandOverAnnotation.
const (
	resourcesField = "resources"
	replicasField  = "replicas"
)

// helmReleaseAnnotation is on each object of a Helm release, whichever program has installed that.
const helmReleaseAnnotation = "meta.helm.sh/release-name"

// SpecField is a part of an object that both the agent and a deployer may want to set. A deployer is whatever applies the object's
// manifest again and again, such as Helm, Flux, Argo CD or `kubectl apply`.
type SpecField struct {
	object metav1.Object
	kind   string
	name   string          // in HandOverAnnotation
	paths  []operator.Path // of the values that the agent would write
}

// TemplateResources returns the CPU and memory of some containers in the pod template.
func (w *Workload) TemplateResources(containers ...string) SpecField {
	f := SpecField{object: w, kind: w.Kind, name: resourcesField}
	for _, container := range containers {
		list, _ := ContainerPath(&w.Template.Spec, container)
		resources := operator.Path{}.Child("spec", "template", "spec", list).Item("name", container).Child("resources")
		f.paths = append(f.paths, amountsIn(resources)...)
	}
	return f
}

// ReplicaCount returns the number of replicas of a workload of a built-in kind.
func (w *Workload) ReplicaCount() SpecField {
	return SpecField{object: w, kind: w.Kind, name: replicasField, paths: []operator.Path{operator.Path{}.Child("spec", "replicas")}}
}

// ResourcesIn returns the CPU and memory in a field of a custom resource, and the setting that changes with them.
func ResourcesIn(field *operator.Field) SpecField {
	paths := amountsIn(field.Path)
	if setting := field.SettingPath(); setting != nil {
		paths = append(paths, setting)
	}
	return SpecField{object: field.Object, kind: field.Object.GetKind(), name: resourcesField, paths: paths}
}

// ReplicaCountIn returns the number of replicas in a field of a custom resource.
func ReplicaCountIn(field *operator.Field) SpecField {
	return SpecField{object: field.Object, kind: field.Object.GetKind(), name: replicasField, paths: []operator.Path{field.Path}}
}

func amountsIn(resources operator.Path) []operator.Path {
	return []operator.Path{
		resources.Child("requests", "cpu"), resources.Child("requests", "memory"),
		resources.Child("limits", "cpu"), resources.Child("limits", "memory"),
	}
}

// PartToApply returns a container's CPU and memory exactly as they are, zeros included. If the agent applied any other resource too,
// it would share that with the deployer, who could then not change it.
func PartToApply(has corev1.ResourceRequirements) corev1.ResourceRequirements {
	part := corev1.ResourceRequirements{Requests: maps.Clone(has.Requests), Limits: maps.Clone(has.Limits)}
	isOther := func(name corev1.ResourceName, _ resource.Quantity) bool {
		return name != corev1.ResourceCPU && name != corev1.ResourceMemory
	}
	maps.DeleteFunc(part.Requests, isOther)
	maps.DeleteFunc(part.Limits, isOther)
	return part
}

// CheckTake returns an error unless the agent may take the field. It takes none that a deployer has applied, since the next release
// would fail with a conflict or change the field back, unless HandOverAnnotation or the flag --force-conflicts says so.
//
// The object must come from the API server. The agent's caches keep too little of its metadata.
func (f SpecField) CheckTake(forceConflicts bool) error {
	if forceConflicts {
		return nil
	}
	names, err := HandedOver(f.object)
	if err != nil {
		return fmt.Errorf("the %s of the %s %s stay: %w", f.name, f.kind, f.object.GetName(), err)
	}
	deployer := f.Deployer()
	if deployer == "" || slices.Contains(names, f.name) {
		return nil
	}
	return fmt.Errorf("%s has applied the %s of the %s %s: change them in its manifest, or hand them over with the annotation `%s: %s`",
		deployer, f.name, f.kind, f.object.GetName(), HandOverAnnotation, strings.Join(append(names, f.name), ","))
}

// IsHandedOver reports whether the object's HandOverAnnotation is valid and names the field.
func (f SpecField) IsHandedOver() bool {
	names, err := HandedOver(f.object)
	return err == nil && slices.Contains(names, f.name)
}

// HandedOver returns the names in an object's HandOverAnnotation, each once.
func HandedOver(object metav1.Object) ([]string, error) {
	value := object.GetAnnotations()[HandOverAnnotation]
	if value == "" {
		return nil, nil
	}
	var names []string
	for name := range strings.SplitSeq(value, ",") {
		name = strings.TrimSpace(name)
		if name != resourcesField && name != replicasField {
			return nil, fmt.Errorf("the annotation %s names the unknown field %.40q: write `resources`, `replicas` or `resources,replicas`", HandOverAnnotation, name)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// Deployer returns the field manager that has applied any part of the field, or "". A single write, as by `kubectl create`, `edit` or
// `scale`, does not count, because nothing repeats it.
func (f SpecField) Deployer() string {
	clientSide := "a client-side apply"
	for _, entry := range f.object.GetManagedFields() {
		if entry.Manager == kube.AgentFieldManager {
			continue
		}
		// Helm 3 applies on the client and keeps the manifest elsewhere, so the API server records ordinary updates.
		applies := entry.Operation == metav1.ManagedFieldsOperationApply || Manages(entry, helmReleaseAnnotation)
		if applies && slices.ContainsFunc(f.paths, func(path operator.Path) bool { return path.IsManagedBy(entry) }) {
			return entry.Manager
		}
		if Manages(entry, corev1.LastAppliedConfigAnnotation) {
			clientSide = entry.Manager
		}
	}
	if f.isInLastApplied() {
		return clientSide
	}
	return ""
}

// isInLastApplied reports whether the manifest of the last client-side apply sets the field. The next one then restores it, whoever
// manages the field by now.
func (f SpecField) isInLastApplied() bool {
	var manifest map[string]any
	if err := json.Unmarshal([]byte(f.object.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), &manifest); err != nil {
		return false
	}
	return slices.ContainsFunc(f.paths, func(path operator.Path) bool {
		if manifest["apiVersion"] != "apps/v1" {
			path = path.UpToList() // The lists of a custom resource are not merged, but replaced as a whole.
		}
		return path.IsSetIn(manifest)
	})
}

// timePrefix makes the name of the annotation that says when the change in another annotation was made. It gives that a domain of its
// own, because sources take an unknown name under tidemark.dev/ for a team's misspelled setting.
const timePrefix = "time."

// RecordChange returns the annotations that store a change of a workload's spec by the agent, and its time.
func RecordChange(annotation, change string, now time.Time) map[string]string {
	return map[string]string{annotation: change, timePrefix + annotation: now.UTC().Format(time.RFC3339)}
}

// LastChanges returns when the agent last changed a field of the spec, as RecordChange has stored it, and who else did, and when.
func (w *Workload) LastChanges(field, annotation string) (own time.Time, other string, others time.Time) {
	for _, entry := range w.ManagedFields {
		switch {
		case entry.Time == nil || entry.Subresource == "status": // which has replicas, too
		case entry.Manager != kube.AgentFieldManager && Manages(entry, field) && entry.Time.After(others):
			other, others = entry.Manager, entry.Time.Time
		}
	}
	return w.changeTime(annotation), other, others
}

func (w *Workload) changeTime(annotation string) time.Time {
	if w.Annotations[annotation] == "" {
		return time.Time{} // People remove it to let the agent try again.
	}
	if stored, err := time.Parse(time.RFC3339, w.Annotations[timePrefix+annotation]); err == nil {
		return stored
	}
	// A change that was stored without that annotation has its time only in the managed fields.
	for _, entry := range w.ManagedFields {
		if entry.Manager == kube.AgentFieldManager && entry.Time != nil && Manages(entry, annotation) {
			return entry.Time.Time
		}
	}
	return time.Time{}
}
