package policy

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// schema is the part of JSON Schema that the chart's template tidemark.checkSchema understands too. It may accept more than Parse does,
// but never less. Helm reads YAML 1.1, so a word such as off or 2 arrives as a boolean or a number.
type schema struct {
	Comment              string            `json:"$comment,omitempty"`
	Ref                  string            `json:"$ref,omitempty"`
	Description          string            `json:"description,omitempty"` // follows "write" in an error
	Type                 []string          `json:"type,omitempty"`
	Pattern              string            `json:"pattern,omitempty"`
	Minimum              *int              `json:"minimum,omitempty"`
	Maximum              *float64          `json:"maximum,omitempty"`
	MultipleOf           int               `json:"multipleOf,omitempty"` // only 1
	AnyOf                []schema          `json:"anyOf,omitempty"`      // only ranges of numbers
	Required             []string          `json:"required,omitempty"`
	Not                  map[string]bool   `json:"not,omitempty"`
	Items                *schema           `json:"items,omitempty"`
	AdditionalProperties *bool             `json:"additionalProperties,omitempty"`
	PatternProperties    map[string]schema `json:"patternProperties,omitempty"`
	Properties           map[string]schema `json:"properties,omitempty"`
}

// definitions are schemas by name.
type definitions map[string]schema

// define adds a schema, and returns a reference to it.
func (d definitions) define(name string, s schema) schema {
	d[name] = s
	return schema{Ref: "#/definitions/" + name}
}

// resolve returns a copy of the schema that another one is or refers to.
func (d definitions) resolve(s schema) schema {
	if s.Ref != "" {
		s = d[strings.TrimPrefix(s.Ref, "#/definitions/")]
	}
	s.Type = slices.Clone(s.Type)
	return s
}

// describe returns the schema of what yamlfile.Reader reads into a value.
func (d definitions) describe(path string, to any) schema {
	const largeUnit = `[kMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+`
	amount := func(description, pattern string) schema {
		return schema{Description: description, Type: []string{"string", "number"}, Pattern: pattern, Minimum: new(0)}
	}
	switch to := to.(type) {
	case yamlfile.Fields:
		s := schema{Type: []string{"object"}, AdditionalProperties: new(false), Properties: map[string]schema{}}
		for _, field := range to {
			s.Properties[field.Name] = d.describe(path+"."+field.Name, field.To)
			if path == "policy.policies.item" && field.Name == "name" {
				s.Required = []string{field.Name}
			}
		}
		return d.define(path, s)
	case alike:
		return d.valueOrFields(path, d.describe(path, to.Fields[0].To), to.Fields)
	case rule:
		var rules yamlfile.Fields
		for _, profile := range profiles {
			name, fields, _ := parameters(profile.rule)
			rules = append(rules, yamlfile.Field{Name: name, To: fields})
		}
		return d.valueOrFields(path, oneOf(profileNames()), rules)
	case interface{ item() any }: // A single value is a list of one.
		item := d.describe(path+".item", to.item())
		s := d.resolve(item)
		s.Type, s.Items = append(s.Type, "array"), &item
		return d.define(path, s)
	case interface{ choices() []string }:
		return d.define(path, oneOf(to.choices()))
	case *days:
		return d.describe("policy-days", list[string]{value: func(day *string) any { return day }})
	case *labelGlobs:
		return schema{Type: []string{"object"}}
	case *cpu:
		const fewCores = `\+?0*([0-9]{1,2}|[0-9]{0,2}\.[0-9]*)`
		s := amount("millicores such as 500m or 128000m, or fewer than 100 cores", "^("+fewCores+`|(\+?[0-9.]+|-[0.]+)([num]|`+largeUnit+`)|-[0.]+)$`)
		s.Maximum = new(float64(unlikelyCPUMillis-1) / 1000)
		return d.define("policy-cpu", s)
	case *memory:
		const mebibyteOrMore = `\+?[0-9.]{7,}[num]?`
		s := amount("an amount with a unit such as 512Mi or 2Gi", "^("+mebibyteOrMore+`|(\+?[0-9.]+|-[0.]+)(`+largeUnit+`)|[-+]?[0.]+[num]?)$`)
		s.AnyOf = []schema{{Maximum: new(0.0)}, {Minimum: new(1 << 20)}}
		return d.define("policy-memory", s)
	case *count:
		s := amount("a whole number such as 3", `^(\+?[0-9]+|-0+)$`)
		s.MultipleOf = 1
		return d.define("policy-count", s)
	case *duration, *memoryWindow:
		s := amount("a duration such as 90s, 1h30m or 7d", `^([-+]?([0-9.]+([nuµμm]?s|[mhdwy])|0))+$`)
		s.Maximum = new(0.0) // Only 0 needs no unit.
		return d.define("policy-duration", s)
	case *share:
		return d.define("policy-share", schema{Description: "a percentage such as 80%", Type: []string{"string"}, Pattern: "^[^A-Za-z,]+%$"})
	case *yamlfile.Bool:
		const words = `^([Tt][Rr][Uu][Ee]|[Ff][Aa][Ll][Ss][Ee]|[Yy]([Ee][Ss])?|[Nn][Oo]?|[Oo]([Nn]|[Ff][Ff]))$`
		return d.define("policy-boolean", schema{Description: "true or false", Type: []string{"boolean", "string"}, Pattern: words})
	case yamlfile.Value:
		panic(fmt.Sprintf("%s: add a case for %T", path, to))
	default:
		return d.define("policy-value", schema{Description: "a single value", Type: []string{"string", "number", "boolean"}})
	}
}

func (d definitions) valueOrFields(path string, value schema, fields yamlfile.Fields) schema {
	s := d.resolve(value)
	s.Type, s.AdditionalProperties, s.Properties = append(s.Type, "object"), new(false), d.resolve(d.describe(path, fields)).Properties
	return d.define(path, s)
}

func oneOf(words []string) schema {
	s := schema{Description: yamlfile.OneOf(words), Type: []string{"string"}, Pattern: "^(" + strings.Join(words, "|") + ")$"}
	if slices.Contains(words, "off") {
		s.Type, s.Not = append(s.Type, "boolean"), map[string]bool{"const": true}
	}
	return s
}

func (l list[T]) item() any { return l.value(&l.empty) }

func (c choice[T]) choices() (words []string) {
	for _, word := range c.words {
		words = append(words, string(word))
	}
	return words
}

// requireFields checks a list of fields against the one that Parse suggests for an unknown field.
func requireFields(t *testing.T, file string, fields yamlfile.Fields) {
	t.Helper()
	var names []string
	for _, field := range fields {
		names = append(names, field.Name)
	}
	_, err := Parse("file", []byte(file), "")
	require.ErrorContains(t, err, "write "+yamlfile.OneOf(names))
}

func TestChartSchemaListsEveryField(t *testing.T) {
	settings := new(entry).fields()
	patterns := list[string]{value: func(pattern *string) any { return pattern }}
	selectors := yamlfile.Fields{
		{Name: "name", To: new(name)},
		{Name: "services", To: patterns},
		{Name: "labels", To: new(labelGlobs)},
		{Name: "containers", To: patterns},
		{Name: "include_main", To: new(yamlfile.Bool)},
	}
	top := yamlfile.Fields{
		{Name: "hold", To: new(yamlfile.Bool)},
		{Name: "defaults", To: settings},
		{Name: "policies", To: list[string]{value: func(*string) any { return selectors }}},
	}
	requireFields(t, "unknown: 1", top)
	requireFields(t, "policies: [{unknown: 1}]", slices.Concat(selectors, settings))

	d := definitions{}
	file := d.resolve(d.describe("policy", top))
	file.Comment = "From here on, this file is generated from recommender/policy by: make docs"
	file.PatternProperties = map[string]schema{"^x-": {}}
	d.define("policy", file)
	maps.Copy(d["policy.policies"].Properties, d["policy.defaults"].Properties) // The list shares this map with its items.

	var lines []string
	for _, name := range slices.Sorted(maps.Keys(d)) {
		text, err := json.Marshal(d[name])
		require.NoError(t, err)
		lines = append(lines, fmt.Sprintf("    %q: %s", name, text))
	}
	generated := strings.Join(lines, ",\n") + "\n  }\n}\n"

	// Templates cannot read values.schema.json, and that cannot refer to another file of the chart. So both get the definitions.
	const chart = "deploy/helm/tidemark/"
	written, _, found := strings.Cut(doctest.Read(t, chart+"values.schema.json"), `    "policy": {"$comment"`)
	require.True(t, found)
	doctest.Generated(t, chart+"values.schema.json", written+generated)
	doctest.Generated(t, chart+"files/policy.schema.json", "{\n  \"definitions\": {\n"+generated)
}
