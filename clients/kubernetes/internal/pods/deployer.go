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

// This file finds out whether the agent may write a field of a workload, such as the resources in its template. If Helm has applied that
// field and the agent changed it, Helm's next release would fail with a conflict or undo the change. The file also records when the agent
// has changed a field.

// HandOverAnnotation on an object lists the fields that the agent may change although a deployer has applied them.
const HandOverAnnotation = "tidemark.dev/hand-over"

// The names of the fields in HandOverAnnotation.
const (
	resourcesField = "resources"
	replicasField  = "replicas"
)

// helmReleaseAnnotation is on each object of a Helm release, whichever program has installed the release.
const helmReleaseAnnotation = "meta.helm.sh/release-name"

// SpecField is a part of an object that both the agent and a deployer may want to set. A deployer is whatever applies the object's
// manifest again and again, such as Helm, Flux, Argo CD or `kubectl apply`.
type SpecField struct {
	object metav1.Object
	kind   string
	name   string          // the field's name in HandOverAnnotation
	paths  []operator.Path // of the values that the agent would write
}

// TemplateResources returns the field that holds the CPU and memory of some containers in the pod template.
func (w *Workload) TemplateResources(containers ...string) SpecField {
	f := SpecField{object: w, kind: w.Kind, name: resourcesField}
	for _, container := range containers {
		list, _ := ContainerPath(&w.Template.Spec, container)
		resources := operator.Path{}.Child("spec", "template", "spec", list).Item("name", container).Child("resources")
		f.paths = append(f.paths, amountsIn(resources)...)
	}
	return f
}

// ReplicaCount returns the field that holds the number of replicas of a workload of a built-in kind.
func (w *Workload) ReplicaCount() SpecField {
	return SpecField{object: w, kind: w.Kind, name: replicasField, paths: []operator.Path{operator.Path{}.Child("spec", "replicas")}}
}

// ResourcesIn returns the SpecField for the CPU and memory in a field of a custom resource. It includes the setting, such as a heap size,
// that the agent changes together with them.
func ResourcesIn(field *operator.Field) SpecField {
	paths := amountsIn(field.Path)
	if setting := field.SettingPath(); setting != nil {
		paths = append(paths, setting)
	}
	return SpecField{object: field.Object, kind: field.Object.GetKind(), name: resourcesField, paths: paths}
}

// ReplicaCountIn returns the SpecField for the number of replicas in a field of a custom resource.
func ReplicaCountIn(field *operator.Field) SpecField {
	return SpecField{object: field.Object, kind: field.Object.GetKind(), name: replicasField, paths: []operator.Path{field.Path}}
}

// amountsIn returns the paths of the requests and limits of CPU and memory below the path of a container's resources.
func amountsIn(resources operator.Path) []operator.Path {
	return []operator.Path{
		resources.Child("requests", "cpu"), resources.Child("requests", "memory"),
		resources.Child("limits", "cpu"), resources.Child("limits", "memory"),
	}
}

// PartToApply returns a container's CPU and memory exactly as they are, zeros included, for a server-side apply. If the agent applied any
// other resource too, it would share the ownership of that field with the deployer, who could then not change it.
func PartToApply(resources corev1.ResourceRequirements) corev1.ResourceRequirements {
	part := corev1.ResourceRequirements{Requests: maps.Clone(resources.Requests), Limits: maps.Clone(resources.Limits)}
	isOther := func(name corev1.ResourceName, _ resource.Quantity) bool {
		return name != corev1.ResourceCPU && name != corev1.ResourceMemory
	}
	maps.DeleteFunc(part.Requests, isOther)
	maps.DeleteFunc(part.Limits, isOther)
	return part
}

// CheckMayChange returns an error unless the agent may change the field. It may not if a deployer has applied the field, since the next
// release would fail with a conflict or change the field back. HandOverAnnotation and the flag --force-conflicts allow it anyway.
//
// The object must come from the API server. The agent's caches keep too little of its metadata.
func (f SpecField) CheckMayChange(forceConflicts bool) error {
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
	// clientSide is the result if only the last-applied annotation sets the field: that annotation's manager, or else this description.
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

// isInLastApplied reports whether the manifest of the last client-side apply sets the field. The next apply then restores the field,
// whoever manages it by now.
func (f SpecField) isInLastApplied() bool {
	var manifest map[string]any
	if err := json.Unmarshal([]byte(f.object.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), &manifest); err != nil {
		return false
	}
	return slices.ContainsFunc(f.paths, func(path operator.Path) bool {
		if manifest["apiVersion"] != "apps/v1" {
			path = path.UpToList() // An apply replaces a list in a custom resource as a whole, so setting the list is enough.
		}
		return path.IsSetIn(manifest)
	})
}

// timePrefix begins the name of the annotation that stores the time of a change. If tidemark.dev/replicas has the change, then
// time.tidemark.dev/replicas has its time. The name must not begin with tidemark.dev/, because Tidemark reports any unknown annotation with
// that prefix as a misspelled setting.
const timePrefix = "time."

// RecordChange returns the annotations that store a change of a workload's spec by the agent, and its time.
func RecordChange(annotation, change string, now time.Time) map[string]string {
	return map[string]string{annotation: change, timePrefix + annotation: now.UTC().Format(time.RFC3339)}
}

// LastChanges returns when the agent last changed a field of the spec, as RecordChange has stored it in an annotation. It also returns the
// other field manager that has written the field last, and when.
func (w *Workload) LastChanges(field, annotation string) (agentTime time.Time, otherManager string, otherTime time.Time) {
	for _, entry := range w.ManagedFields {
		switch {
		case entry.Time == nil || entry.Subresource == "status": // The status has a field named replicas too.
		case entry.Manager != kube.AgentFieldManager && Manages(entry, field) && entry.Time.After(otherTime):
			otherManager, otherTime = entry.Manager, entry.Time.Time
		}
	}
	return w.changeTime(annotation), otherManager, otherTime
}

// changeTime returns when the agent made the change that an annotation stores, or the zero time.
func (w *Workload) changeTime(annotation string) time.Time {
	if w.Annotations[annotation] == "" {
		return time.Time{} // People remove the annotation to let the agent try again.
	}
	if stored, err := time.Parse(time.RFC3339, w.Annotations[timePrefix+annotation]); err == nil {
		return stored
	}
	// A change that was stored without the annotation for its time has that time only in the managed fields.
	for _, entry := range w.ManagedFields {
		if entry.Manager == kube.AgentFieldManager && entry.Time != nil && Manages(entry, annotation) {
			return entry.Time.Time
		}
	}
	return time.Time{}
}
