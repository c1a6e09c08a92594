package operator

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A path may select a list item by one of these variables, as in containers[name=$container]. They are replaced before the path is used:
// the first by the name of a container, and the second by a value from the workload, such as the name of its replica set.
const (
	containerVariable = "$container"
	itemVariable      = "$item"
)

// Path leads to a value in an object, as in spec.replsets[name=rs0].resources or metadata.labels[app.kubernetes.io/name].
type Path []step

// step is one element of a path. Without a value, it selects the key of a map. With a value, as in [name=rs0], it selects the item of a
// list whose field key has that value.
type step struct{ key, value string }

var (
	plainKey = regexp.MustCompile(`^[A-Za-z_][\w-]*$`)
	// stepPattern matches ".key", "[key]" or "[key=value]". Its groups are the key after a dot, the key in brackets, and the value.
	stepPattern = regexp.MustCompile(`^(?:\.([A-Za-z_][\w-]*)|\[([\w./-]+)(?:=(\$?[\w./-]+))?\])`)
)

// UnmarshalText implements encoding.TextUnmarshaler. The leading dot of a JSONPath is optional.
func (p *Path) UnmarshalText(text []byte) error {
	var steps Path
	for rest := "." + strings.TrimPrefix(string(text), "."); rest != ""; {
		match := stepPattern.FindStringSubmatch(rest)
		if match == nil {
			return fmt.Errorf("%.80q is not a path: write one such as spec.resources, spec.pools[name=main].resources or metadata.labels[example.com/role]", text)
		}
		next := step{key: match[1] + match[2], value: match[3]}
		if _, err := strconv.Atoi(next.key); err == nil {
			return fmt.Errorf("%.80q selects a list item by its position, which may change: write [name=VALUE]", text)
		}
		if strings.HasPrefix(next.value, "$") && next.value != containerVariable && next.value != itemVariable {
			return fmt.Errorf("%.40s is not a variable: write %s or %s", next.value, containerVariable, itemVariable)
		}
		steps, rest = append(steps, next), rest[len(match[0]):]
	}
	*p = steps
	return nil
}

func (p Path) String() string {
	var text strings.Builder
	for _, s := range p {
		switch {
		case s.value != "":
			fmt.Fprintf(&text, "[%s=%s]", s.key, s.value)
		case plainKey.MatchString(s.key):
			text.WriteString("." + s.key)
		default:
			fmt.Fprintf(&text, "[%s]", s.key)
		}
	}
	return strings.TrimPrefix(text.String(), ".")
}

// Child returns the path that goes on through some keys of maps.
func (p Path) Child(keys ...string) Path {
	p = slices.Clone(p)
	for _, key := range keys {
		p = append(p, step{key: key})
	}
	return p
}

// Item returns the path to the item of a list that has a value under a key.
func (p Path) Item(key, value string) Path { return append(slices.Clone(p), step{key, value}) }

// UpToList returns the path to the first list that the path leads through, or all of it if there is none.
func (p Path) UpToList() Path {
	if i := slices.IndexFunc(p, func(s step) bool { return s.value != "" }); i >= 0 {
		return p[:i]
	}
	return p
}

// IsSetIn reports whether an object has a value at the path.
func (p Path) IsSetIn(object map[string]any) bool {
	value, _, _ := p.find(object)
	return value != nil
}

// IsManagedBy reports whether a field manager owns the value at the path, or the whole of a list that the path leads through.
func (p Path) IsManagedBy(entry metav1.ManagedFieldsEntry) bool {
	var fields map[string]any
	if entry.FieldsV1 == nil || json.Unmarshal(entry.FieldsV1.GetRawBytes(), &fields) != nil {
		return false
	}
	return p.isIn(fields)
}

// isIn reports whether the path is in a set of fields in the format FieldsV1 of managedFields. There, "f:NAME" is the field of a map, and
// `k:{"name":"rs0"}` is the item of a list with those keys.
func (p Path) isIn(fields map[string]any) bool {
	if len(p) == 0 {
		return true
	}
	next, rest := p[0], p[1:]
	if next.value == "" {
		child, ok := fields["f:"+next.key].(map[string]any)
		return ok && rest.isIn(child)
	}
	if len(fields) == 0 {
		return true // The list is atomic, as those of custom resources are by default.
	}
	for name, value := range fields {
		var keys map[string]any
		if err := json.Unmarshal([]byte(strings.TrimPrefix(name, "k:")), &keys); err != nil {
			continue // It is ".", the list itself.
		}
		// If the schema tells items apart by another key than the path does, any item may be the one.
		mayMatch := keys[next.key] == nil || textAt(keys, next.key) == next.value
		if item, ok := value.(map[string]any); ok && mayMatch && rest.isIn(item) {
			return true
		}
	}
	return false
}

// index returns the first step that uses a variable, or -1.
func (p Path) index(variable string) int {
	return slices.IndexFunc(p, func(s step) bool { return s.value == variable })
}

// with returns the path with a value in place of a variable. An empty value leaves the variable in place, so that the path matches no item.
func (p Path) with(variable, value string) Path {
	p = slices.Clone(p)
	for i := range p {
		if p[i].value == variable && value != "" {
			p[i].value = value
		}
	}
	return p
}

var pointerEscapes = strings.NewReplacer("~", "~0", "/", "~1")

// find returns the value at the path and its JSON pointer. If only the last key of a map is missing, the value is nil and ok is true, so a
// patch can add it at that pointer. If anything before it, or a list item, is missing, ok is false.
func (p Path) find(object map[string]any) (value any, pointer string, ok bool) {
	value = object
	for _, s := range p {
		if s.value == "" {
			fields, ok := value.(map[string]any)
			if !ok {
				return nil, "", false
			}
			value, pointer = fields[s.key], pointer+"/"+pointerEscapes.Replace(s.key)
			continue
		}
		items, _ := value.([]any)
		i := slices.IndexFunc(items, func(item any) bool { return textAt(item, s.key) == s.value })
		if i < 0 {
			return nil, "", false
		}
		value, pointer = items[i], pointer+"/"+strconv.Itoa(i)
	}
	return value, pointer, true
}

// text returns the value at the path as text, which is empty if there is none.
func (p Path) text(object map[string]any) string {
	value, _, _ := p.find(object)
	return textOf(value)
}

// choices returns the values that a variable in the path can take in an object. For spec.pools[name=$item], those are the names of all
// pools. The path must have the variable.
func (p Path) choices(variable string, object map[string]any) []string {
	i := p.index(variable)
	list, _, _ := p[:i].find(object)
	items, _ := list.([]any)
	var values []string
	for _, item := range items {
		values = append(values, textAt(item, p[i].key))
	}
	return values
}

func textAt(item any, key string) string {
	fields, _ := item.(map[string]any)
	return textOf(fields[key])
}

func textOf(value any) string {
	switch value.(type) {
	case nil, map[string]any, []any:
		return ""
	default:
		return fmt.Sprint(value)
	}
}
