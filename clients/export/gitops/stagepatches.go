package gitops

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
	"sigs.k8s.io/kustomize/api/types"
	kubeyaml "sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file copies the patches and transformers of a kustomization to the stage, which is the copy in memory that Kustomize builds. The
// stage has nothing that Kustomize would download or run, and its files have generated names. A level is one kustomization that is being
// copied: from is the original, and to is the copy. l.write adds a file and returns its new name, and l.count enforces a limit on size.

// addPatches adds patchesStrategicMerge, patches and patchesJson6902, in the order in which Kustomize applies them, and the field replicas.
func (l *level) addPatches(from, to *types.Kustomization) error {
	var patches []types.Patch
	for _, entry := range from.PatchesStrategicMerge {
		// An entry is either an inline patch or the path of a file.
		if strings.ContainsAny(string(entry), "\n{") {
			patches = append(patches, types.Patch{Patch: string(entry)})
		} else {
			patches = append(patches, types.Patch{Path: string(entry)})
		}
	}
	for _, patch := range slices.Concat(patches, from.Patches, from.PatchesJson6902) {
		text, err := l.readPatch(patch)
		if err != nil {
			return err
		}
		if text == "" {
			continue
		}
		patch.Patch = ""
		if patch.Path, err = l.write(cmp.Or(patch.Path, l.file), []byte(text)); err != nil {
			return err
		}
		to.Patches = append(to.Patches, patch)
	}
	for _, replicas := range from.Replicas {
		// Kustomize fails on an entry without a workload. Leave the entry out if its workload may be in a part that cannot be rendered,
		// such as a remote base.
		if !l.scope.mayLack("Deployment", replicas.Name) || !l.scope.mayLack("StatefulSet", replicas.Name) {
			to.Replicas = append(to.Replicas, replicas)
		}
	}
	return nil
}

// readPatch returns the text of a patch, without the documents that Kustomize would refuse because their object cannot be rendered.
func (l *level) readPatch(patch types.Patch) (string, error) {
	file, err := yamledit.Parse([]byte(patch.Patch))
	if patch.Path != "" {
		file, err = l.parseEntry(patch.Path)
	}
	if err != nil {
		return "", err
	}
	if err := l.count(file); err != nil {
		return "", err
	}
	kept := l.filterPatch(file.Documents, patch.Target)
	if len(kept) == len(file.Documents) {
		return strings.TrimSpace(file.Text()), nil
	}
	return Encode(kept)
}

// Encode returns the text of some documents.
func Encode(documents []*yaml.Node) (string, error) {
	var texts []string
	for _, document := range documents {
		encoded, err := yaml.Marshal(document)
		if err != nil {
			return "", err
		}
		texts = append(texts, string(encoded))
	}
	return strings.Join(texts, "---\n"), nil
}

// addTransformers adds the transformers that are built into Kustomize. Any other is a plugin, which is not run. It could change any object,
// so it is an error.
func (l *level) addTransformers(from, to *types.Kustomization) error {
	for _, entry := range from.Transformers {
		file, err := yamledit.Parse([]byte(entry))
		if !strings.ContainsAny(entry, "\n{") {
			file, err = l.parseEntry(entry)
		}
		if err != nil {
			return err
		}
		if err := l.count(file); err != nil {
			return err
		}
		for _, document := range file.Documents {
			name, err := l.addTransformer(document)
			if err != nil {
				return err
			}
			if name != "" {
				to.Transformers = append(to.Transformers, name)
			}
		}
	}
	return nil
}

// addTransformer copies the configuration of one transformer, and returns the name of the copy, or "" for an empty document.
func (l *level) addTransformer(document *yaml.Node) (string, error) {
	text, err := Encode([]*yaml.Node{document})
	if err != nil {
		return "", err
	}
	var config map[string]any
	if err := kubeyaml.Unmarshal([]byte(text), &config); err != nil || config == nil {
		return "", err
	}
	if config["apiVersion"] != "builtin" || !strings.HasSuffix(Text(config, "kind"), "Transformer") {
		return "", fmt.Errorf("the transformer %.60s of %s is a plugin", Text(config, "kind"), l.file)
	}
	if err := l.addFilesOf(config); err != nil {
		return "", err
	}
	// Kustomize would download a file that any remaining field names by URL. Annotations are exempt, as their URLs are only text.
	hasURL := false
	replaceTexts(config, func(text string) string {
		hasURL = hasURL || isURL(text)
		return text
	})
	if hasURL && config["kind"] != "AnnotationsTransformer" {
		return "", fmt.Errorf("a transformer of %s names a remote file", l.file)
	}
	return l.write(l.file, asJSON(config))
}

// addFilesOf adds the files that the configuration of a transformer names, and changes it to name the copies.
func (l *level) addFilesOf(config map[string]any) (err error) {
	if kind := config["kind"]; kind == "PatchTransformer" || kind == "PatchJson6902Transformer" {
		patch := patchesOf([]any{config})[0]
		patch.Patch = cmp.Or(patch.Patch, Text(config, "jsonOp"))
		text, err := l.readPatch(patch)
		if err != nil {
			return err
		}
		maps.DeleteFunc(config, func(key string, _ any) bool { return key == "patch" || key == "jsonOp" })
		config["path"], err = l.write(cmp.Or(patch.Path, l.file), []byte(text))
		return err
	}
	for i, entry := range Items(config, "paths") {
		if Items(config, "paths")[i], err = l.copyYAML(Text(entry)); err != nil {
			return err
		}
	}
	for _, replacement := range Items(config, "replacements") {
		if entry := Text(replacement, "path"); entry != "" {
			if Map(replacement)["path"], err = l.copyConfiguration(entry); err != nil {
				return err
			}
		}
	}
	return nil
}
