package gitops

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file records the parts of a repository that cannot be rendered, such as a broken kustomization or a template of Applications. Nobody
// can tell what an edit would change in such a part. So each Problem has a generous guess of the files that it may use, and the export does
// not edit those.

// Problem is something that cannot be rendered.
type Problem struct {
	// Message is a sentence that names it.
	Message string
	// Subject is what the sentence is about, and Cause says why that cannot be rendered. The report groups problems by their Cause, so the
	// Cause should not name the subject.
	Subject, Cause string
	// MayDeployAnything says that the subject computes manifests, and that nothing is known of the result. Examples are a Helm chart that
	// fails to render, and Jsonnet. A workload that is found nowhere else may then come from it.
	MayDeployAnything bool

	mayInclude map[string]bool
}

// MayInclude reports whether what cannot be rendered may use a file. Nobody can tell what an edit of that file would change.
func (p *Problem) MayInclude(file string) bool { return p.mayInclude[file] }

func cannotRender(subject, cause string) Problem {
	return Problem{Message: subject + " cannot be rendered: " + cause, Subject: subject, Cause: cause}
}

// renderedWithout returns the problem of a subject that is rendered, except for the part that gap names. The details may be empty.
func renderedWithout(subject, gap, details string) Problem {
	p := Problem{Message: subject + " is rendered without " + gap, Subject: subject, Cause: gap}
	if details != "" {
		p.Message += ": " + details
	}
	return p
}

// withPaths returns a copy of a problem for which MayInclude is true of the given paths. A directory with a kustomization stands for all
// that the kustomization names, and any other for all files below it.
func (r *Rendering) withPaths(p Problem, paths ...string) Problem {
	p.mayInclude = map[string]bool{}
	for _, name := range paths {
		resolved, isDirectory, err := r.repository.resolve(name)
		switch {
		case err != nil:
		case !isDirectory:
			r.addIncluded(&p, name)
		case r.repository.kustomizationIn(resolved) != "":
			r.addIncluded(&p, r.repository.kustomizationIn(resolved))
		default:
			for _, file := range r.repository.filesIn(resolved) {
				r.addIncluded(&p, file)
			}
		}
	}
	return p
}

var pathWord = regexp.MustCompile(`[^\s"',=:\[\]{}]+`)

// addIncluded records that the subject of a problem may use a file, both under the given name and under its name after symbolic links are
// resolved. For a kustomization, it also adds what that includes. The kustomization may be too broken to parse, so each of its words is
// tried as a path.
func (r *Rendering) addIncluded(p *Problem, name string) {
	resolved, _, err := r.repository.resolve(name)
	if _, isKnown := p.mayInclude[name]; isKnown || err != nil {
		return
	}
	p.mayInclude[name], p.mayInclude[resolved] = true, true
	if !IsKustomization(name) {
		return
	}
	content, _ := r.Read(resolved) // What cannot be read names nothing.
	const longestKustomization = 1 << 20
	tried := map[string]bool{}
	for line := range strings.Lines(string(content[:min(len(content), longestKustomization)])) {
		line, _, _ = strings.Cut(line, "#")
		for _, word := range pathWord.FindAllString(line, -1) {
			if tried[word] {
				continue
			}
			tried[word] = true
			candidates := []string{path.Join(path.Dir(name), word)}
			if !r.repository.has(candidates[0]) {
				candidates = r.repository.ownPaths(word)
			}
			for _, other := range candidates {
				if directory, ok := r.repository.directory(other); ok {
					other = r.repository.kustomizationIn(directory)
				}
				r.addIncluded(p, other)
			}
		}
	}
}

// ownPaths returns the path in this repository that the URL of a remote resource may stand for, if there is one. An overlay may name its
// base as github.com/team/repo//base?ref=v1, to stay at a fixed version, and that is still the directory base of this repository.
func (r *Repository) ownPaths(url string) []string {
	url, _, _ = strings.Cut(url, "?")
	if strings.HasPrefix(url, ".") {
		return nil
	}
	segments := strings.FieldsFunc(url, func(c rune) bool { return c == '/' })
	for i := 2; i < min(len(segments), 20); i++ { // A host and a repository come first.
		name := path.Join(segments[i:]...)
		if !r.has(name) {
			continue
		}
		if slices.ContainsFunc(segments[1:i], r.mayHaveRemote) {
			return []string{name}
		}
	}
	return nil
}

// mayHaveRemote reports whether a name, such as repo or repo.git, is the last part of the URL of one of Git's remotes. Without any remote,
// every name may be this repository's.
func (r *Repository) mayHaveRemote(name string) bool {
	config, end := strings.ToLower(r.git.config), "/"+strings.ToLower(strings.TrimSuffix(name, ".git"))
	return !strings.Contains(config, "[remote ") || strings.Contains(config, end+".git") || strings.Contains(config, end+"\n")
}

var anyVariable = regexp.MustCompile(`\$\{[^}]*\}|\$ARGOCD_\w+`)

// unresolvedProblems returns a problem for each path with a variable that gets its value only in the cluster, such as apps/${env}. The
// problem includes all paths that fit. deployer is the object of Flux or Argo CD that names the paths.
func (r *Rendering) unresolvedProblems(deployer *Object, names ...string) (problems []Problem) {
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !anyVariable.MatchString(name) }) {
		// Replace each variable by a star. In globPattern a star also matches slashes, as it must here, since env may be eu/prod.
		pattern := globPattern(path.Clean(strings.TrimLeft(anyVariable.ReplaceAllString(name, "*"), "/")))
		paths := map[string]bool{}
		for _, file := range r.repository.files {
			for ; file != "." && !paths[file]; file = path.Dir(file) {
				if pattern.MatchString(file) {
					paths[file] = true
				}
			}
		}
		problem := cannotRender("the "+deployer.String(), fmt.Sprintf("the repository does not tell the variable in its path %.100s", name))
		problems = append(problems, r.withPaths(problem, slices.Collect(maps.Keys(paths))...))
	}
	return problems
}

var (
	placeholders = regexp.MustCompile(`\{\{.*?\}\}`)
	deployerKind = regexp.MustCompile(`(?m)^kind: *(Application|Kustomization)\s*$`)
	pathField    = regexp.MustCompile(`(?m)^[ -]*path: *(.+)$`)
)

// matchesOf returns the existing paths that a template such as envs/{{name}} may become. A template with nothing but placeholders could be
// any path in any repository, and so matches none.
func (r *Repository) matchesOf(template string) []string {
	pattern := path.Clean(strings.TrimLeft(placeholders.ReplaceAllString(template, "*"), "/"))
	if strings.Trim(pattern, "*/.") == "" {
		return nil
	}
	matches, _ := fs.Glob(r.workTree, pattern) // A malformed pattern matches nothing.
	return matches
}

// isTemplateOfDeployer reports whether a file is a template from which Helm or another tool makes objects of Flux or Argo CD.
func isTemplateOfDeployer(content []byte, objects []Object) bool {
	if !bytes.Contains(content, []byte("{{")) || !deployerKind.Match(content) {
		return false
	}
	// A real Application may have {{placeholders}} too, in the values for its chart, but those are inside strings. In a template they are
	// unquoted. YAML then either fails, so that there are no objects, or reads {{x}} as a map whose key is a map, which is decoded as "".
	return len(objects) == 0 || slices.ContainsFunc(objects, func(o Object) bool { return hasEmptyKey(o.Tree) })
}

func hasEmptyKey(tree any) bool {
	for key, value := range Map(tree) {
		if key == "" || hasEmptyKey(value) {
			return true
		}
	}
	return slices.ContainsFunc(Items(tree), hasEmptyKey)
}

// templateProblem returns the problem for a template of objects of Flux or Argo CD. A loop in the template may deploy one path many times,
// as once for each cluster, so nobody can tell which workloads an edit there would change. What the template deploys is taken to be at the
// paths that it names, so MayDeployAnything is not set.
func (r *Rendering) templateProblem(name string, content []byte) Problem {
	return r.withPaths(cannotRender(name, "it is a template of objects of Flux or Argo CD"), r.pathsInTemplate(content)...)
}

func (r *Rendering) pathsInTemplate(content []byte) (paths []string) {
	for _, match := range pathField.FindAllSubmatch(content, 100) {
		paths = append(paths, r.repository.matchesOf(strings.Trim(string(match[1]), "\"' \r"))...)
	}
	return paths
}

// languages are those in which repositories compute their manifests, by the extension of their files.
var languages = map[string]string{".jsonnet": "Jsonnet", ".cue": "CUE"}

// languageProblems returns one problem for each of the languages that the repository uses, which names its first file.
func (r *Repository) languageProblems() (problems []Problem) {
	named := map[string]bool{}
	for _, name := range r.programs {
		language := languages[path.Ext(name)]
		if language == "" || named[language] {
			continue
		}
		named[language] = true
		problem := cannotRender(name+" and the like", "the export does not interpret "+language)
		problem.MayDeployAnything = true
		problems = append(problems, problem)
	}
	return problems
}
