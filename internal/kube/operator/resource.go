package operator

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
)

// An operator creates its pods from a custom resource, so a new size has to be written into that resource. Each kind keeps its fields in
// other places, and a description (the type Kind) lists the paths to them.
//
// This file uses the description to read a custom resource: whether its operator is paused or is rolling out pods, and which fields hold
// the requests, limits and replicas. It also makes the JSON patches that change those fields. An engine is the program in a container, such
// as PostgreSQL, and its setting is the memory that it is configured to use, such as shared_buffers.

// Resource is a custom resource of a described kind.
type Resource struct {
	*unstructured.Unstructured

	Kind *Kind
	// Template is the Deployment from which the resource takes its pod template, or nil. If there is one, requests and limits are read and
	// written in that Deployment.
	Template *unstructured.Unstructured
}

func (r *Resource) String() string { return r.GetKind() + " " + r.GetName() }

// TemplateRef returns the object from which the resource takes its pod template. The name is empty if the template is in the resource
// itself.
func (r *Resource) TemplateRef() (kind, name string) {
	return r.Kind.TemplateRef(r.Object)
}

// TemplateRef is like Resource.TemplateRef, for a resource that is given as a map.
func (k *Kind) TemplateRef(resource map[string]any) (kind, name string) {
	if k.templateRef == nil {
		return "", ""
	}
	ref, _, _ := k.templateRef.find(resource)
	return textAt(ref, "kind"), textAt(ref, "name")
}

// Team returns the options for Tidemark, such as a minimum size, that the workload's team has set in the annotations and labels of the
// resource, or of the Deployment with its template. r may be nil.
func (r *Resource) Team() kube.TeamSettings {
	if r == nil {
		return kube.TeamSettings{}
	}
	team := kube.TeamSettingsOf(r.GetAnnotations(), r.GetLabels())
	if r.Template != nil {
		team = team.Or(kube.TeamSettingsOf(r.Template.GetAnnotations(), r.Template.GetLabels()))
	}
	return team
}

// DescribeUnread returns a warning about options that a team has set on the resource, but that no source (the component that reports
// workloads to the server) has read. unread holds those options. The result is "" if there are none.
func (r *Resource) DescribeUnread(unread kube.TeamSettings) string {
	if len(unread.Values) == 0 {
		return ""
	}
	names := phrase.List(slices.Sorted(maps.Keys(unread.Values)), 3)
	return fmt.Sprintf("no source has read %s on the %s: set the same on its pods, or let the Kubernetes source watch %s", names, r, r.Kind.Type)
}

// Paused says why the operator does not act on the resource, or returns "".
func (r *Resource) Paused() string {
	for _, c := range r.Kind.paused {
		if c.holds(r.Object) {
			return c.describe(r.Object)
		}
	}
	return ""
}

// Rolling returns the evidence that the operator is changing pods or is about to, such as a condition in the status. It returns "" if there
// is none.
func (r *Resource) Rolling() string {
	if path := r.Kind.observedGeneration; path != nil && path.text(r.Object) != strconv.FormatInt(r.GetGeneration(), 10) {
		return "the operator has not processed its latest change"
	}
	for _, c := range r.Kind.rolling {
		if c.holds(r.Object) {
			return c.describe(r.Object)
		}
	}
	for _, c := range r.Kind.ready {
		if !c.holds(r.Object) {
			return c.describe(r.Object)
		}
	}
	return ""
}

// Downtime returns the evidence that replacing the pods would cause an outage, as when a primary is restarted without a switchover. It
// returns "" if there is none.
func (r *Resource) Downtime() string {
	for _, c := range r.Kind.graceful {
		if !c.holds(r.Object) {
			return c.describe(r.Object)
		}
	}
	return ""
}

// SettingAnnotation with the value "true" on a resource asks to change the engine's setting, such as a buffer pool, together with the
// memory, so that the setting stays the same share of it. The description of the kind says where that setting is.
const SettingAnnotation = "tidemark.dev/follow-memory"

// Updated returns how many replicas of a workload of a custom kind run its latest version. If the description has no path to that number,
// all replicas count as updated.
func (r *Resource) Updated(workload *unstructured.Unstructured, replicas int32) int32 {
	if r.Kind.updatedReplicas == nil {
		return replicas
	}
	updated, _ := strconv.ParseInt(r.Kind.updatedReplicas.text(workload.Object), 10, 32) // a status omits 0
	return int32(updated)
}

// partsOf returns the parts of the description whose labels match a workload. A part holds the paths for one set of pods, such as the
// proxies of a database. A path may contain the variable $item, as in spec.replsets[name=$item], which is replaced here with a value from
// the workload.
func (r *Resource) partsOf(workload *unstructured.Unstructured) []part {
	var parts []part
	labels := workload.GetLabels()
	for _, p := range r.Kind.parts {
		differs := func(name string) bool { return labels[name] != p.labels[name] }
		if !slices.ContainsFunc(slices.Collect(maps.Keys(p.labels)), differs) {
			item := p.item.text(workload.Object)
			p.resources, p.replicas = p.resources.with(itemVariable, item), p.replicas.with(itemVariable, item)
			p.setting.path = p.setting.path.with(itemVariable, item)
			parts = append(parts, p)
		}
	}
	return parts
}

// Sizes returns the fields that set the requests and limits of a workload's containers, by container. If several parts of the description
// have a field for a container, the first one counts.
func (r *Resource) Sizes(workload *unstructured.Unstructured) map[string]*Field {
	object, fields := cmp.Or(r.Template, r.Unstructured), map[string]*Field{}
	for _, p := range r.partsOf(workload) {
		containers := []string{p.container}
		// A part that names no container applies to each container in the list that its path goes through.
		if p.container == "" {
			containers = p.resources.choices(containerVariable, object.Object)
		}
		for _, container := range containers {
			if field := findField(object, p.resources.with(containerVariable, container)); field != nil && fields[container] == nil {
				// The setting follows the memory if the description fixes its share, or if the resource asks to keep the present share.
				if p.setting.share > 0 || r.GetAnnotations()[SettingAnnotation] == "true" {
					field.setting = p.setting
				}
				fields[container] = field
			}
		}
	}
	return fields
}

// Replicas returns the field with a workload's number of pods, or nil. If fixed is not empty, it says why the number must not
// be changed.
func (r *Resource) Replicas(workload *unstructured.Unstructured) (field *Field, fixed string) {
	for _, p := range r.partsOf(workload) {
		if p.replicas != nil {
			field = findField(r.Unstructured, p.replicas)
		}
		if field != nil {
			field.DeletesVolumes, field.MinReplicas = p.deletesVolumes, p.minReplicas
		}
		if field != nil || p.fixedReplicas != "" {
			return field, p.fixedReplicas
		}
	}
	return nil, "the description " + r.Kind.Name + " has no path to them"
}

// Field is a place in an object. It may have no value yet.
type Field struct {
	Object *unstructured.Unstructured
	Path   Path

	// These are about a number of replicas: whether the volumes of those that are removed are deleted, and how many must stay.
	DeletesVolumes bool
	MinReplicas    int32

	value   any     // nil if the field is not set
	pointer string  // the Path as a JSON pointer
	setting setting // the engine's setting that changes with the memory in this field; its path is nil if there is none
}

func findField(object *unstructured.Unstructured, path Path) *Field {
	value, pointer, ok := path.find(object.Object)
	if !ok {
		return nil
	}
	return &Field{Object: object, Path: path, value: value, pointer: pointer}
}

func (f *Field) String() string {
	return fmt.Sprintf("%s of the %s %s", f.Path, f.Object.GetKind(), f.Object.GetName())
}

// Setting returns the name of the setting that follows the memory in the field, or "".
func (f *Field) Setting() string {
	if f.setting.path == nil {
		return ""
	}
	return f.setting.path[len(f.setting.path)-1].key
}

// SettingPath returns the path of the setting that follows the memory in the field, or nil.
func (f *Field) SettingPath() Path { return f.setting.path }

// Count returns the number in the field. It is 1 if there is none, as for the replicas of a Deployment.
func (f *Field) Count() (int32, error) {
	if f.value == nil {
		return 1, nil
	}
	count, ok := f.value.(int64)
	if !ok || count < 0 || count != int64(int32(count)) {
		return 0, fmt.Errorf("%s is not a number of replicas", f)
	}
	return int32(count), nil
}

var sizes = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// Resources returns the CPU and memory in the field's requests and limits.
func (f *Field) Resources() (corev1.ResourceRequirements, error) {
	current := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}}
	fields, ok := f.value.(map[string]any)
	if !ok && f.value != nil {
		return current, fmt.Errorf("%s is not a map with requests and limits", f)
	}
	for _, list := range listsOf(current) {
		amounts, ok := fields[list.name].(map[string]any)
		if !ok && fields[list.name] != nil {
			return current, fmt.Errorf("%s has %s that are not a map", f, list.name)
		}
		for _, name := range sizes {
			if amounts[string(name)] == nil {
				continue
			}
			amount, err := quantity.Parse(textOf(amounts[string(name)]))
			if err != nil {
				return current, fmt.Errorf("%s has %s.%s that is not a quantity", f, list.name, name)
			}
			list.amounts[name] = amount
		}
	}
	return current, nil
}

type resourceList struct {
	name    string
	amounts corev1.ResourceList
}

func listsOf(r corev1.ResourceRequirements) []resourceList {
	return []resourceList{{"requests", r.Requests}, {"limits", r.Limits}}
}

// Operation is one operation of a JSON patch (RFC 6902).
type Operation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

// guard returns the start of a patch. It makes the API server answer with a conflict if the object has changed since it was read,
// as list items may have moved.
func (f *Field) guard() []Operation {
	return []Operation{{"replace", "/metadata/resourceVersion", f.Object.GetResourceVersion()}}
}

// SetCount returns a patch that puts a number into the field.
func (f *Field) SetCount(count int32) []Operation {
	return append(f.guard(), Operation{"add", f.pointer, count})
}

// SetResources returns a patch that sets those amounts of CPU and memory that differ from the wanted ones. Everything else in the field
// stays, such as storage. If the field is not set yet, the patch writes all wanted resources, because the new value replaces a default as a
// whole. The caller must have checked that Resources returns no error.
func (f *Field) SetResources(wanted corev1.ResourceRequirements) []Operation {
	patch := append(f.guard(), f.setSetting(wanted)...)
	if f.value == nil {
		return append(patch, Operation{"add", f.pointer, corev1.ResourceRequirements{Requests: wanted.Requests, Limits: wanted.Limits}})
	}
	current, _ := f.Resources()
	fields, _ := f.value.(map[string]any)
	for i, list := range listsOf(wanted) {
		pointer, exists := f.pointer+"/"+list.name, fields[list.name] != nil
		for _, name := range sizes {
			amount, ok := list.amounts[name]
			if !ok || amount.Equal(listsOf(current)[i].amounts[name]) {
				continue
			}
			if !exists {
				patch, exists = append(patch, Operation{"add", pointer, map[string]any{}}), true
			}
			patch = append(patch, Operation{"add", pointer + "/" + string(name), amount.String()})
		}
	}
	return patch
}

// setSetting returns the operations that scale the engine's setting with the memory. For example, a setting of 256MB becomes 512MB when the
// memory goes from 1Gi to 2Gi. The share is the one in the description, or else the present one.
func (f *Field) setSetting(wanted corev1.ResourceRequirements) []Operation {
	memoryOf := func(r corev1.ResourceRequirements) int64 {
		return cmp.Or(r.Limits.Memory().Value(), r.Requests.Memory().Value())
	}
	current, _ := f.Resources()
	if f.setting.path == nil || memoryOf(wanted) == 0 || memoryOf(wanted) == memoryOf(current) {
		return nil
	}
	share := cmp.Or(f.setting.share, settingBytes(f.setting.path.text(f.Object.Object))/float64(memoryOf(current)))
	if !(share > 0 && share <= 1) { // The setting or the present memory is missing, which gives 0, infinity or NaN.
		return nil
	}
	var value any = fmt.Sprintf("%d%s", int64(share*float64(memoryOf(wanted)))>>20, f.setting.suffix)
	// A JSON patch cannot add a value to a map that does not exist. So go up the path until the parent exists, and wrap the value in a map
	// at each step. A step with a value selects an item of a list, which cannot be created this way.
	for path := f.setting.path; len(path) > 0 && path[len(path)-1].value == ""; path = path[:len(path)-1] {
		if _, pointer, ok := path.find(f.Object.Object); ok {
			return []Operation{{"add", pointer, value}}
		}
		value = map[string]any{path[len(path)-1].key: value}
	}
	return nil
}

var settingAmount = regexp.MustCompile(`^(\d+) *([kKMGT])i?B?$`)

// settingBytes reads an amount such as 512MB, whose units are powers of 1,024 as in PostgreSQL. It returns 0 without a unit.
func settingBytes(text string) float64 {
	match := settingAmount.FindStringSubmatch(text)
	if match == nil {
		return 0
	}
	number, _ := strconv.ParseFloat(match[1], 64) // It is infinite if there are too many digits.
	return number * math.Pow(1024, float64(1+strings.Index("KMGT", strings.ToUpper(match[2]))))
}

// SetAnnotation returns the operation that annotates the field's object. It belongs after those of SetCount or SetResources.
func (f *Field) SetAnnotation(name, value string) Operation {
	if len(f.Object.GetAnnotations()) == 0 {
		return Operation{"add", "/metadata/annotations", map[string]string{name: value}}
	}
	return Operation{"add", "/metadata/annotations/" + pointerEscapes.Replace(name), value}
}
