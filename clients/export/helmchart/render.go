package helmchart

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"helm.sh/helm/v4/pkg/chart/common"
	commonutil "helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/loader/archive"
	chart "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	chartutil "helm.sh/helm/v4/pkg/chart/v2/util"
	"helm.sh/helm/v4/pkg/engine"
	"helm.sh/helm/v4/pkg/strvals"
)

// This file renders one release with Helm's libraries. It runs in the worker process, which worker.go limits in time and memory.

// render does what helm template does.
func render(q *Request) (result *Result) {
	result = &Result{}
	defer func() {
		if cause := recover(); cause != nil {
			result.Failure = shorten(fmt.Sprint("Helm has crashed: ", cause))
		}
	}()
	if err := result.fill(q); err != nil {
		result.Failure = shorten(err.Error())
	}
	if result.size() > maxOutputBytes {
		return &Result{Failure: fmt.Sprintf("its output is larger than the limit of %d MiB", maxOutputBytes>>20), IsPastLimit: true}
	}
	return result
}

// shorten returns an error of Helm as one line. It cuts out the middle of a long one, because the file is at the beginning and the cause at
// the end.
func shorten(text string) string {
	const half = 140
	if len(text) > 2*half {
		text = strings.ToValidUTF8(text[:half]+" … "+text[len(text)-half:], "")
	}
	return strings.Join(strings.Fields(text), " ")
}

// fill renders a release into r. After an error, r keeps what was found until then, such as the missing subcharts.
func (r *Result) fill(q *Request) error {
	var files []*archive.BufferedFile
	for _, file := range q.Files {
		files = append(files, &archive.BufferedFile{Name: file.Name, Data: bytes.TrimPrefix(file.Content, []byte("\ufeff"))})
	}
	loaded, err := loader.LoadFiles(files)
	if err != nil {
		return err
	}
	given, err := mergeLayers(q.Layers)
	if err != nil {
		return err
	}
	if err := chartutil.ProcessDependencies(loaded, given); err != nil {
		return err
	}
	// Helm's validation would download what a values.schema.json refers to, or read it from any file. inspect validates the values instead.
	const skipsSchemas = true
	release := common.ReleaseOptions{Name: q.Name, Namespace: q.Namespace, Revision: 1, IsInstall: true}
	capabilities, err := capabilitiesOf(q.KubeVersion, q.APIVersions)
	if err != nil {
		return err
	}
	scope, err := commonutil.ToRenderValuesWithSchemaValidation(loaded, given, release, capabilities, skipsSchemas)
	if err != nil {
		return err
	}
	values, _ := scope["Values"].(common.Values)
	if r.Values, err = json.Marshal(values); err != nil {
		return err
	}
	// The caller adds keys with this prefix to trace where values come from. They are in r.Values, but templates and schemas must not see
	// them.
	hideKeys(loaded, values, q.HiddenPrefix)
	r.inspect(loaded, values, nil)
	outputs, err := possibleOutputs(loaded, scope, q)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(outputs)) {
		if path.Base(name) != "NOTES.txt" && strings.TrimSpace(outputs[name]) != "" {
			r.Manifests = append(r.Manifests, File{name, []byte(outputs[name])})
		}
	}
	return nil
}

// capabilitiesOf describes a cluster. Without a version, it has the newest.
func capabilitiesOf(version string, apis []string) (*common.Capabilities, error) {
	capabilities := common.DefaultCapabilities.Copy()
	capabilities.APIVersions = slices.Concat(capabilities.APIVersions, apis)
	if version == "" {
		return capabilities, nil
	}
	parsed, err := common.ParseKubeVersion(version)
	if err != nil {
		return nil, fmt.Errorf("its kubeVersion: %w", err)
	}
	capabilities.KubeVersion = *parsed
	return capabilities, nil
}

// oldestVersion is the oldest Kubernetes that Tidemark supports.
const oldestVersion = "1.33.0"

// possibleOutputs returns the output of each template in the situation in which it makes the most objects. Some objects exist only in one
// situation, such as a Job for migrations during an upgrade. They may share a value with other workloads, so an edit of that value has to
// be checked against them too.
//
// It first renders an installation. It then changes the situation in steps that add up: an upgrade in a cluster with all APIs, a lookup
// that finds its object, and an old version of Kubernetes. It renders again after each step that the chart may notice.
func possibleOutputs(c *chart.Chart, scope common.Values, q *Request) (map[string]string, error) {
	files := slices.Concat(q.Files, templatesOfSubcharts(c))
	mentions := func(word string) bool {
		return slices.ContainsFunc(files, func(file File) bool { return bytes.Contains(file.Content, []byte(word)) })
	}
	functions, usesLookup := replacedFunctions(), false
	functions["lookup"] = func(_, _, _, _ string) map[string]any {
		usesLookup = true
		return map[string]any{}
	}
	run := func() (map[string]string, error) {
		return engine.Engine{CustomTemplateFuncs: functions}.RenderWithContext(context.Background(), c, scope)
	}
	outputs, err := run()
	if err != nil {
		return nil, err
	}
	addFurtherObjects := func() {
		further, _ := run() // Some charts refuse an upgrade without the Secrets of the installation.
		for name, output := range further {
			if strings.Count(output, "kind:") > strings.Count(outputs[name], "kind:") {
				outputs[name] = output
			}
		}
	}
	release, _ := scope["Release"].(map[string]any)
	capabilities, _ := scope["Capabilities"].(*common.Capabilities)
	release["IsInstall"], release["IsUpgrade"], scope["Capabilities"] = false, true, withAllAPIs{capabilities, allAPIs(capabilities.APIVersions)}
	if mentions(".Release.Is") || mentions("APIVersions") {
		addFurtherObjects()
	}
	if usesLookup {
		functions["lookup"] = blankObject
		addFurtherObjects()
	}
	if q.KubeVersion == "" && mentions("KubeVersion") {
		oldest, _ := common.ParseKubeVersion(oldestVersion)
		capabilities.KubeVersion = *oldest
		addFurtherObjects()
	}
	return outputs, nil
}

// templatesOfSubcharts returns the templates of a chart's subcharts, at any depth. Request.Files may have them only in compressed archives,
// which cannot be searched.
func templatesOfSubcharts(c *chart.Chart) (files []File) {
	for _, subchart := range c.Dependencies() {
		for _, template := range subchart.Templates {
			files = append(files, File{template.Name, template.Data})
		}
		files = append(files, templatesOfSubcharts(subchart)...)
	}
	return files
}

// withAllAPIs is a cluster that has every API that a template asks for.
type withAllAPIs struct {
	*common.Capabilities
	APIVersions allAPIs
}

type allAPIs []string

// Has is called by templates.
func (allAPIs) Has(string) bool { return true }

func mergeLayers(layers []Layer) (map[string]any, error) {
	merged := map[string]any{}
	for _, layer := range layers {
		values, err := loader.LoadValues(strings.NewReader(layer.YAML))
		if err != nil {
			return nil, fmt.Errorf("its values: %w", err)
		}
		merged = loader.MergeMaps(merged, values)
		if err := errors.Join(strvals.ParseInto(layer.Set, merged), strvals.ParseIntoString(layer.SetString, merged)); err != nil {
			return nil, fmt.Errorf("its parameters: %w", err)
		}
	}
	return merged, nil
}

// hideKeys removes the keys with a prefix from the top of the values of a chart and of its subcharts.
func hideKeys(c *chart.Chart, values map[string]any, prefix string) {
	maps.DeleteFunc(values, func(key string, _ any) bool { return prefix != "" && strings.HasPrefix(key, prefix) })
	for _, subchart := range c.Dependencies() {
		own, _ := values[subchart.Name()].(map[string]any)
		hideKeys(subchart, own, prefix)
	}
}

// inspect records the missing subcharts of a chart, and the values that violate its schema. It does the same for each subchart. keys lead
// from the top of the release's values to the values of this chart.
func (r *Result) inspect(c *chart.Chart, values map[string]any, keys []string) {
	r.addViolations(validate(c.Schema, values), keys)
	present := map[string]bool{}
	for _, subchart := range c.Dependencies() {
		present[subchart.Name()] = true
		own, _ := values[subchart.Name()].(map[string]any)
		r.inspect(subchart, own, append(slices.Clip(keys), subchart.Name()))
	}
	for _, dependency := range c.Metadata.Dependencies {
		if !present[dependency.Name] {
			r.Missing = append(r.Missing, append(slices.Clip(keys), dependency.Name))
		}
	}
}

func (r *Result) addViolations(err error, keys []string) {
	violation, ok := errors.AsType[*jsonschema.ValidationError](err)
	if !ok {
		return // The values are valid, or the schema itself is broken, which no edit of values can cause.
	}
	if len(violation.Causes) == 0 {
		r.Violations = append(r.Violations, strings.Join(slices.Concat(keys, violation.InstanceLocation), "."))
	}
	for _, cause := range violation.Causes {
		r.addViolations(cause, keys)
	}
}

func validate(schema []byte, values map[string]any) error {
	const name = "file:///values.schema.json"
	if len(schema) == 0 {
		return nil
	}
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(schema))
	if err != nil {
		return err
	}
	compiler := jsonschema.NewCompiler()
	compiler.UseLoader(emptySchemas{})
	if err := compiler.AddResource(name, document); err != nil {
		return err
	}
	compiled, err := compiler.Compile(name)
	if err != nil {
		return err
	}
	return compiled.Validate(values)
}

// emptySchemas stands in for the files and URLs that a schema refers to, so that none is read. An empty schema accepts every value.
type emptySchemas struct{}

func (emptySchemas) Load(string) (any, error) { return map[string]any{}, nil }
