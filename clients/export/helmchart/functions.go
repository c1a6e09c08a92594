package helmchart

import (
	"encoding/base64"
	"maps"
	"slices"
	"strings"
	"text/template"
	"time"

	"helm.sh/helm/v4/pkg/chart/common"
)

// placeholder stands for a secret, or for another value that the repository does not have.
const placeholder = "unknown"

// replacedFunctions returns the template functions that take the place of Helm's. A chart is rendered before and after an edit, and the
// outputs are compared to see what the edit changes. So nothing may depend on chance, on the time, or on the order of a map.
func replacedFunctions() template.FuncMap {
	type certificate struct{ Cert, Key string }
	functions := template.FuncMap{
		"now":          func() time.Time { return time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC) },
		"ago":          func(any) string { return "0s" },
		"uuidv4":       func() string { return "00000000-0000-4000-8000-000000000000" },
		"randInt":      func(least, _ int) int { return least },
		"randBytes":    func(count int) string { return base64.StdEncoding.EncodeToString(make([]byte, count)) },
		"shuffle":      func(text string) string { return text },
		"keys":         sortedKeys,
		"values":       sortedValues,
		"required":     orPlaceholder,
		"deepCopy":     deepCopy,
		"mustDeepCopy": deepCopy,
	}
	for name, character := range map[string]string{"randAlpha": "a", "randAlphaNum": "a", "randAscii": "a", "randNumeric": "1"} {
		functions[name] = func(count int) string { return strings.Repeat(character, count) }
	}
	for _, name := range []string{"bcrypt", "htpasswd", "encryptAES", "genPrivateKey"} {
		functions[name] = func(...any) string { return placeholder }
	}
	for _, name := range []string{"genCA", "genSelfSignedCert", "genSignedCert"} {
		functions[name] = func(...any) certificate { return certificate{placeholder, placeholder} }
		functions[name+"WithKey"] = functions[name]
	}
	return functions
}

// orPlaceholder replaces Helm's function required, and returns a placeholder for a missing value instead of failing. Passwords and image
// tags often come from a Secret or a pipeline, and so are not in the repository.
func orPlaceholder(_ string, value any) any {
	if value == nil || value == "" {
		return placeholder
	}
	return value
}

// deepCopy copies maps and lists, which are all that a template can change. Charts often copy their whole context ($), and Helm's own
// function then takes seconds to copy each byte of the chart's files by reflection.
func deepCopy(value any) any {
	switch value := value.(type) {
	case common.Values:
		return common.Values(copyMap(value))
	case map[string]any:
		return copyMap(value)
	case []any:
		items := slices.Clone(value)
		for i, item := range items {
			items[i] = deepCopy(item)
		}
		return items
	default:
		return value
	}
}

func copyMap(fields map[string]any) map[string]any {
	fields = maps.Clone(fields)
	for key, value := range fields {
		fields[key] = deepCopy(value)
	}
	return fields
}

// blankObject replaces Helm's function lookup, to render a chart as if the cluster had every object that it looks up.
func blankObject(_, _, namespace, name string) map[string]any {
	metadata := map[string]any{"namespace": namespace, "name": name, "labels": map[string]any{}, "annotations": map[string]any{}}
	return map[string]any{"metadata": metadata, "spec": map[string]any{}, "status": map[string]any{}, "data": map[string]string{}}
}

func sortedKeys(dictionaries ...map[string]any) []string {
	keys := []string{}
	for _, dictionary := range dictionaries {
		keys = append(keys, slices.Sorted(maps.Keys(dictionary))...)
	}
	return keys
}

func sortedValues(dictionary map[string]any) []any {
	values := []any{}
	for _, key := range sortedKeys(dictionary) {
		values = append(values, dictionary[key])
	}
	return values
}
