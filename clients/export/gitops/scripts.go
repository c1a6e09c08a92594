package gitops

import (
	"bytes"
	"path"
	"regexp"
	"slices"
	"strings"
)

// The export runs no script, but this file searches scripts and pipelines for two things. A chart that a script installs may have releases
// that the rendering lacks. A file that a script writes must not be edited, because the next run would undo the edit.

var (
	scriptName  = regexp.MustCompile(`\.(sh|bash|mk|tf)$|^(Makefile|[Jj]ustfile|Jenkinsfile)$`)
	helmCommand = regexp.MustCompile(`helm(?: +(?:upgrade|install)\b(?:.*\\\r?\n)*.*|_release"(?s:.*?)\bchart *=.*)`)

	// pipelineName matches the YAML files that have commands.
	pipelineName = regexp.MustCompile(`(^|/)(\.[^/]+/|\.gitlab-ci|[Tt]askfile)`)
	// generatorCommand matches the programs that may write a whole directory of manifests.
	generatorCommand = regexp.MustCompile(`(?i)jsonnet|kustomize|helm\w*\W+template|\b(cue|tk|ytt|kcl|pkl|cdk8s|gomplate|helmfile)\b`)
	// outputWord matches a redirection, an option for the output, or a target of make, with the path.
	outputWord   = regexp.MustCompile(`(?:[^->=]>|\s(?:-o|-m|--multi|--out(?:put|file)?(?:-dir|-files?)?)[ =])\s*["']?([^\s"';|&>]+)|^([^\s:=#]+\.(?:ya?ml|json)):`)
	assignment   = regexp.MustCompile(`(?m)^\s*(?:export\s+)?(\w+)\s*[:?]?=\s*["']?([^\s"']{1,200})["']?\s*$`)
	variableWord = regexp.MustCompile(`\$+(?:\(([^)]*)\)|\{([^}]*)\}|(\w+|[*@<]))|%`)
)

// scriptFacts is what the scripts and pipelines of a repository do. Each map has the script by a path.
type scriptFacts struct{ installs, writes map[string]string }

func (r *Repository) readScripts() *scriptFacts {
	if r.scripted != nil {
		return r.scripted
	}
	r.scripted = &scriptFacts{map[string]string{}, map[string]string{}}
	for i, name := range slices.Concat(r.scripts, r.files) {
		content, _ := r.read(name) // What cannot be read names nothing.
		for _, command := range helmCommand.FindAll(content, -1) {
			for _, word := range pathWord.FindAllString(string(command), -1) {
				for _, chart := range pathsInScript(name, word) {
					r.scripted.installs[chart] = name
				}
			}
		}
		if i < len(r.scripts) || pipelineName.MatchString(name) {
			r.addOutputs(name, strings.ReplaceAll(string(content), "\\\n", " "))
		}
	}
	return r.scripted
}

// pathsInScript returns the paths that a word may mean. It may begin at the script, at the top, or at a variable for one of those.
func pathsInScript(script, word string) []string {
	if strings.HasPrefix(word, "$") {
		_, word, _ = strings.Cut(word, "/")
	}
	if word == "" {
		return nil
	}
	return []string{path.Join(".", word), path.Join(path.Dir(script), word)}
}

// addOutputs notes the files and directories that the commands of a script write.
func (r *Repository) addOutputs(script, text string) {
	values := map[string]string{}
	for _, match := range assignment.FindAllStringSubmatch(text, 1000) {
		values[match[1]] = match[2]
	}
	expand := func(use string) string {
		if value, ok := values[strings.Trim(use, "$(){}")]; ok {
			return value
		}
		return use
	}
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		for _, match := range outputWord.FindAllStringSubmatch(line, 10) {
			for _, name := range pathsInScript(script, variableWord.ReplaceAllStringFunc(match[1]+match[2], expand)) {
				pattern := variableWord.ReplaceAllString(name, "*")
				isAnything := strings.Trim(strings.TrimSuffix(pattern, path.Ext(pattern)), "*/.") == ""
				if isAnything || (!isManifest(name) && !generatorCommand.MatchString(variableWord.ReplaceAllStringFunc(line, expand))) {
					continue
				}
				for _, output := range r.matchesOf(pattern) {
					r.scripted.writes[output] = script
				}
			}
		}
	}
}

// MayInstallByScript reports whether a script, a pipeline or Terraform seems to install the chart in a directory.
func (r *Repository) MayInstallByScript(directory string) bool {
	return r.readScripts().installs[directory] != ""
}

// GeneratorOf returns the script or the program that seems to write a file, or "".
func (r *Repository) GeneratorOf(file string) string {
	for name := file; name != "."; name = path.Dir(name) {
		if script := r.readScripts().writes[name]; script != "" {
			return script
		}
	}
	// Jsonnet and CUE may be run from anywhere. Whole workloads beside them are probably their output, whereas a patch has no image.
	for _, program := range r.programs {
		if languages[path.Ext(program)] == "" || !isWithin(file, path.Dir(program)) {
			continue
		}
		if content, _ := r.read(file); bytes.Contains(content, []byte("image")) && !IsKustomization(file) {
			return program
		}
		break
	}
	return ""
}
