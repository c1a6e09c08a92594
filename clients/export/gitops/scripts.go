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
	// scriptName matches the names of shell scripts, Makefiles and the like, and Terraform files.
	scriptName = regexp.MustCompile(`\.(sh|bash|mk|tf)$|^(Makefile|[Jj]ustfile|Jenkinsfile)$`)
	// helmCommand matches helm install or helm upgrade with its continuation lines, or a helm_release of Terraform up to its chart.
	helmCommand = regexp.MustCompile(`helm(?: +(?:upgrade|install)\b(?:.*\\\r?\n)*.*|_release"(?s:.*?)\bchart *=.*)`)

	// pipelineName matches the YAML files that have commands.
	pipelineName = regexp.MustCompile(`(^|/)(\.[^/]+/|\.gitlab-ci|[Tt]askfile)`)
	// generatorCommand matches the programs that may write a whole directory of manifests.
	generatorCommand = regexp.MustCompile(`(?i)jsonnet|kustomize|helm\w*\W+template|\b(cue|tk|ytt|kcl|pkl|cdk8s|gomplate|helmfile)\b`)
	// outputWord matches a path that a command writes: after >, after an option such as -o or --output-dir, or as a target of make.
	outputWord = regexp.MustCompile(`(?:[^->=]>|\s(?:-o|-m|--multi|--out(?:put|file)?(?:-dir|-files?)?)[ =])\s*["']?([^\s"';|&>]+)|^([^\s:=#]+\.(?:ya?ml|json)):`)
	// assignment matches a line such as OUT=deploy or OUT := deploy.
	assignment = regexp.MustCompile(`(?m)^\s*(?:export\s+)?(\w+)\s*[:?]?=\s*["']?([^\s"']{1,200})["']?\s*$`)
	// variableWord matches the use of a variable in a shell or in make, such as $OUT, $(OUT) or $@, and make's wildcard %.
	variableWord = regexp.MustCompile(`\$+(?:\(([^)]*)\)|\{([^}]*)\}|(\w+|[*@<]))|%`)
)

// scriptFacts is what the scripts and pipelines of a repository do. installs maps the directory of a chart to a script that installs it,
// and writes maps a file or a directory to a script that writes it.
type scriptFacts struct{ installs, writes map[string]string }

// readScripts searches the scripts and all YAML files (r.files), once. Commands of Helm count in any of them, and outputs only in scripts
// and pipelines.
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

// pathsInScript returns the paths that a word of a script may mean. The working directory is unknown, so the word may be relative to the
// top of the repository or to the script. A leading variable, as in $ROOT/chart, is taken to be one of those two.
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
				// Unknown variables match any name. A pattern such as *.yaml would match too much, and is skipped. A path without the
				// extension of a manifest, such as a directory, counts only if the command is a known generator of manifests.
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
	// The command that runs Jsonnet or CUE may be outside the repository. A whole workload in or below the directory of such a program is
	// probably its output. A handwritten patch is not, and can be told apart because it names no image.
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
