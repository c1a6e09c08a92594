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

// This file reads a custom resource with the help of the description of its Kind: whether its operator is paused or is rolling out pods,
// and which fields have the size and the replicas. It also makes the JSON patches that change those fields.

// Resource is a custom resource of a described kind.
type Resource struct {
	*unstructured.Unstructured

	Kind *Kind
	// Template is the Deployment that TemplateRef names, or nil. The paths of resources lead into it.
	Template *unstructured.Unstructured
}

func (r *Resource) String() string { return r.GetKind() + " " + r.GetName() }

// TemplateRef returns the object that has the resource's pod template. The name is empty if it has its own.
func (r *Resource) TemplateRef() (kind, name string) {
	return r.Kind.TemplateRef(r.Object)
}

// TemplateRef is like that of a Resource, for one that is given as a map.
func (k *Kind) TemplateRef(resource map[string]any) (kind, name string) {
	if k.templateRef == nil {
		return "", ""
	}
	ref, _, _ := k.templateRef.find(resource)
	return textAt(ref, "kind"), textAt(ref, "name")
}

// Team returns what a team has set in the annotations and labels of the resource, and of the Deployment with its template. The resource
// may be nil.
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

// DescribeUnread returns a warning for a team whose settings on the resource have not reached the server. unread is the result of
// Team().Unread. It returns "" if that has no settings.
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

// Rolling says what shows that the operator is changing pods or is about to, or returns "".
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

// Downtime says what shows that the operator would replace pods with an outage, such as a primary without a switchover, or returns "".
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

// Updated returns how many of the replicas of a custom workload are of its latest version. All are if the kind does not tell.
func (r *Resource) Updated(workload *unstructured.Unstructured, replicas int32) int32 {
	if r.Kind.updatedReplicas == nil {
		return replicas
	}
	updated, _ := strconv.ParseInt(r.Kind.updatedReplicas.text(workload.Object), 10, 32) // a status omits 0
	return int32(updated)
}

// partsOf returns the parts that are about a workload, with $item filled in.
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

// Sizes returns the fields that set the resources of a workload's containers, by container. The first part with a field for a
// container counts.
func (r *Resource) Sizes(workload *unstructured.Unstructured) map[string]*Field {
	object, fields := cmp.Or(r.Template, r.Unstructured), map[string]*Field{}
	for _, p := range r.partsOf(workload) {
		containers := []string{p.container}
		if p.container == "" {
			containers = p.resources.choices(containerVariable, object.Object)
		}
		for _, container := range containers {
			if field := findField(object, p.resources.with(containerVariable, container)); field != nil && fields[container] == nil {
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

	value   any
	pointer string
	setting setting // that follows the memory in the field, if it has a path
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

// SettingPath returns the path of that setting, or nil.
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
	has := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}}
	fields, ok := f.value.(map[string]any)
	if !ok && f.value != nil {
		return has, fmt.Errorf("%s is not a map with requests and limits", f)
	}
	for _, list := range listsOf(has) {
		amounts, ok := fields[list.name].(map[string]any)
		if !ok && fields[list.name] != nil {
			return has, fmt.Errorf("%s has %s that are not a map", f, list.name)
		}
		for _, name := range sizes {
			if amounts[string(name)] == nil {
				continue
			}
			amount, err := quantity.Parse(textOf(amounts[string(name)]))
			if err != nil {
				return has, fmt.Errorf("%s has %s.%s that is not a quantity", f, list.name, name)
			}
			list.amounts[name] = amount
		}
	}
	return has, nil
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

// SetResources returns a patch that sets the CPU and memory that differ. Everything else in the field stays, such as storage. A
// field without a value gets all resources, as it then replaces a default as a whole. Resources must have succeeded.
func (f *Field) SetResources(gets corev1.ResourceRequirements) []Operation {
	patch := append(f.guard(), f.setSetting(gets)...)
	if f.value == nil {
		return append(patch, Operation{"add", f.pointer, corev1.ResourceRequirements{Requests: gets.Requests, Limits: gets.Limits}})
	}
	has, _ := f.Resources()
	fields, _ := f.value.(map[string]any)
	for i, list := range listsOf(gets) {
		pointer, exists := f.pointer+"/"+list.name, fields[list.name] != nil
		for _, name := range sizes {
			amount, ok := list.amounts[name]
			if !ok || amount.Equal(listsOf(has)[i].amounts[name]) {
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

// setSetting returns the operations that give the field's setting its share of a new amount of memory. They add the maps on its path
// that are missing.
func (f *Field) setSetting(gets corev1.ResourceRequirements) []Operation {
	memoryOf := func(r corev1.ResourceRequirements) int64 {
		return cmp.Or(r.Limits.Memory().Value(), r.Requests.Memory().Value())
	}
	has, _ := f.Resources()
	if f.setting.path == nil || memoryOf(gets) == 0 || memoryOf(gets) == memoryOf(has) {
		return nil
	}
	share := cmp.Or(f.setting.share, settingBytes(f.setting.path.text(f.Object.Object))/float64(memoryOf(has)))
	if !(share > 0 && share <= 1) { // It is not set, or the field has had no memory.
		return nil
	}
	var value any = fmt.Sprintf("%d%s", int64(share*float64(memoryOf(gets)))>>20, f.setting.suffix)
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
