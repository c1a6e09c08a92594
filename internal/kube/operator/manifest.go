package operator

import (
	"fmt"
	"iter"
	"path"
	"regexp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// An operator makes workloads from a custom resource, so a new size has to be written into that resource's manifest. This file finds the
// resource, and the field in it, from what the Tidemark server knows of a workload: its kind, its name and its labels.
//
// A Kind describes one operator's custom resource, and some such descriptions are built in. Each of its parts says where the resource has
// the size of some containers, by a path such as spec.replsets[name=$item].resources. $item stands for the list item that a workload is
// made from, and $container for the name of a container.

const managedByLabel = "app.kubernetes.io/managed-by"

// Workload is what the server knows of the controller of some pods.
type Workload struct {
	Kind, Name string
	Labels     map[string]string
	LacksGroup bool // the API group is unknown, as when the workload was read from Prometheus
}

// MayBe reports whether the workload may be an object of some API version or group, and kind.
func (w Workload) MayBe(apiVersion, kind string) bool {
	// KindOf appends the group to a custom kind whose name is ambiguous, as in StatefulSet.apps.kruise.io. So a qualified kind that is in
	// kubernetesKinds is really one of Kubernetes, which a custom resource cannot be.
	qualified := KindOf(apiVersion, kind)
	if w.isCustom() && slices.Contains(kubernetesKinds, qualified) {
		return false
	}
	return w.Kind == qualified || (w.LacksGroup && w.Kind == kind)
}

// isCustom reports whether the workload is known to be a custom resource. Such a workload is reported with a label that says that its own
// labels are missing for that reason.
func (w Workload) isCustom() bool {
	return w.Labels[model.LabelsMissing] == model.LabelsOfCustomResource
}

// is reports whether the workload is of a custom type. It is stricter than MayBe in one case: a StatefulSet of an unknown API group may be
// a custom type of that name. Here it counts as Kubernetes' own, unless it is known to be a custom resource.
func (w Workload) is(t Type) bool {
	return w.MayBe(t.Group, t.Kind) && (w.isCustom() || !slices.Contains(kubernetesKinds, w.Kind))
}

// Label returns a label under its own name, or under the one that kube-state-metrics gives it.
func (w Workload) Label(name string) string {
	if value, ok := w.Labels[name]; ok {
		return value
	}
	return w.Labels[labelname.ViaPrometheus(name)]
}

// has reports whether the workload has all of some labels.
func (w Workload) has(labels map[string]string) bool {
	for name, value := range labels {
		if w.Label(name) != value {
			return false
		}
	}
	return true
}

// ManagedBy returns the tool that the workload names as its manager, or "".
func (w Workload) ManagedBy() string { return w.Label(managedByLabel) }

// Owner returns the description of the custom resource that a workload is or belongs to, or nil. It tries the given kinds before the
// built-in ones. name is the name of the custom resource, and is empty if the workload's labels do not tell it.
func (w Workload) Owner(kinds []*Kind) (kind *Kind, name string) {
	for _, k := range slices.Concat(kinds, builtInKinds()) {
		switch {
		case w.is(k.Type):
			return k, w.Name
		case w.is(k.WorkloadType()), k.hasLabelled(w):
			return k, w.Label(k.nameLabel)
		}
	}
	return nil, ""
}

// hasLabelled reports whether a workload has the labels that the operator puts on the workloads that it makes.
func (k *Kind) hasLabelled(w Workload) bool {
	if k.nameLabel == "" || w.Label(k.nameLabel) == "" {
		return false
	}
	if k.managedBy != "" && k.managedBy != w.ManagedBy() {
		return false // Charts and other operators use the same label for their names.
	}
	return w.has(k.workloadLabels)
}

// ResourcesPath returns where the custom resource has the requests and limits of a container, or nil if it has no field for them.
func (k *Kind) ResourcesPath(w Workload, container string) Path {
	for _, p := range k.parts {
		if (p.container == "" || p.container == container) && w.has(p.labels) {
			return p.resources.with(containerVariable, container)
		}
	}
	return nil
}

// Describes returns the description for objects of an API version and a kind, or nil. It tries the given kinds before the built-in ones.
func Describes(kinds []*Kind, apiVersion, kind string) *Kind {
	for _, k := range slices.Concat(kinds, builtInKinds()) {
		if k.Is(metav1.OwnerReference{APIVersion: apiVersion, Kind: kind}) {
			return k
		}
	}
	return nil
}

// ResourcesIn returns where a custom resource may have the requests and limits of a workload's container. It tries each part of the
// description, and each value of $item in the resource. A path counts if one of two things ties the workload to it:
//   - The workload's labels name this resource, and match the part and the item (isLabelled).
//   - The workload has the name that the operator would give it.
//
// For example, the resource "db" has the replsets rs0 and rs1, and its operator names workloads "{metadata.name}-$item". The StatefulSet
// "db-rs1" then gets spec.replsets[name=rs1].resources. There are several paths if several items match, and none if the workload is not
// made from this resource.
func (k *Kind) ResourcesIn(resource map[string]any, w Workload, container string) (paths []Path) {
	owner, ownerName := w.Owner([]*Kind{k})
	isOwner := owner == k && ownerName == textAt(resource["metadata"], "name")
	if owner != nil && ownerName != "" && !isOwner { // The workload names another resource as its owner.
		return nil
	}
	for _, p := range k.parts {
		if p.container != "" && p.container != container {
			continue
		}
		items := []string{""} // A path without $item is tried once.
		if p.resources.index(itemVariable) >= 0 {
			items = p.resources.choices(itemVariable, resource)
		}
		for _, item := range items {
			isLabelled := isOwner && w.has(p.labels) && item == p.itemLabel(w)
			if isLabelled || (k.mayMake(w) && p.workloadName.matches(w.Name, resource, item)) {
				paths = append(paths, p.resources.with(itemVariable, item).with(containerVariable, container))
			}
		}
	}
	return paths
}

// itemLabel returns the value of $item for a workload, if the part takes it from a label, by a path such as
// metadata.labels[example.com/pool]. Otherwise it returns "", because the server knows no other fields of the workload.
func (p *part) itemLabel(w Workload) string {
	if keys, _ := p.item.Keys(); len(keys) == 3 && keys[0] == "metadata" && keys[1] == "labels" {
		return w.Label(keys[2])
	}
	return ""
}

// mayMake reports whether the operator makes workloads of this workload's kind.
func (k *Kind) mayMake(w Workload) bool {
	if k.Workload != nil {
		return w.is(*k.Workload)
	}
	return w.Kind == "StatefulSet" || w.Kind == "Deployment"
}

// namePattern is how an operator names a workload, such as {metadata.name}-$item. A star stands for any text.
type namePattern struct {
	text   string
	fields map[string]Path // the path of each placeholder, by its text such as "{metadata.name}"
}

var nameField = regexp.MustCompile(`\{[^{}]*\}`)

func (p *namePattern) UnmarshalText(text []byte) error {
	p.text, p.fields = string(text), map[string]Path{}
	for _, field := range nameField.FindAllString(p.text, -1) {
		var fieldPath Path
		if err := (fixedPath{&fieldPath}).UnmarshalText([]byte(strings.Trim(field, "{}"))); err != nil {
			return err
		}
		p.fields[field] = fieldPath
	}
	// The literal text must be valid in a name. The two letters stand in for the placeholders, so that it may begin or end with a dash.
	rest := strings.NewReplacer(itemVariable, "", "*", "").Replace(nameField.ReplaceAllString(p.text, ""))
	if len(p.fields) == 0 || len(validation.IsDNS1123Subdomain("a"+rest+"a")) > 0 {
		return fmt.Errorf(`%.80q is no name of a workload: write one with a field of the resource, such as "{metadata.name}-%s"`, text, itemVariable)
	}
	return nil
}

func (p *namePattern) matches(name string, resource map[string]any, item string) bool {
	pattern := nameField.ReplaceAllStringFunc(strings.ReplaceAll(p.text, itemVariable, item), func(field string) string {
		return p.fields[field].text(resource)
	})
	isMatch, _ := path.Match(pattern, name) // A malformed pattern matches nothing.
	return isMatch
}

// Keys returns the keys that lead through nested maps, and false if the path selects an item of a list.
func (p Path) Keys() (keys []string, ok bool) {
	for _, s := range p {
		if s.value != "" {
			return nil, false
		}
		keys = append(keys, s.key)
	}
	return keys, true
}

// Steps yields the key of each step, and with it the value by which the step selects an item of a list, or "".
func (p Path) Steps() iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for _, s := range p {
			if !yield(s.key, s.value) {
				return
			}
		}
	}
}
