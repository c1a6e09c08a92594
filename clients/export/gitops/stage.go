package gitops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	kubeyaml "sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// Kustomize has no switch that keeps it off the network: it downloads any file that is named by a URL, and runs git for anything that looks
// like a repository. So it is never given the repository itself. This file copies a kustomization, with all that it includes, into a file
// system in memory, which is called the "stage". The copy has only the fields that this package knows, and every file in it has a generated
// name, such as staged7.
//
// A stage is the whole copy, and a level is one kustomization in it. addRoot begins with the outermost kustomization. add copies one level,
// with a method for each group of fields, such as addResources. In those methods, from is the original kustomization and to is the copy.
// add is called again for each directory that the level includes. For example, an overlay with resources: [../base, web.yaml] becomes
// /staged1/kustomization.yaml with resources: [../staged2, staged4], if the base has one file, staged3.
//
// A part that cannot be copied has one of two results:
//
//   - If it only adds objects, as a remote resource does, it is a "gap", and the rest is still built. addGap records a Problem, which keeps
//     the export from editing the files that the missing part may use.
//   - If it may change other objects, as a component does, it is an error, and the kustomization is not built.
//
// Kustomize refuses a patch whose object is missing. So each level has a scope, which lists the objects that have been copied, and says
// whether there are gaps. A patch whose object may be in a gap is kept out of the build, in level.unstaged.

// These limit one stage. A directory counts each time that it is included, so a few levels that each include the next twice cannot grow
// without end.
const (
	maxStagedFiles = 20_000
	maxStagedNodes = 1_000_000
	maxStagedBytes = 64 << 20
)

var errStageFull = errors.New("it includes more than 20,000 files, 64 MiB or a million keys and values")

// stagedRoot is the directory of the first kustomization on a stage.
const stagedRoot = "/staged1"

var stagedName = regexp.MustCompile(`[./]*staged\d+`)

// stage is the copy of one kustomization with all that it includes.
type stage struct {
	*reading  // reads files of the repository, and records which
	ctx       context.Context
	fs        filesys.FileSystem
	originals map[string]string   // the path of each staged name in the repository
	standIns  map[string][]Object // unstaged objects, by the kind of the dummy object that is built in their place
	problems  []Problem

	installed     *installation // the Helm release whose output is to be patched, or nil
	installations int           // how many Helm releases have been added, to number them

	// These say that some kustomization has the field openapi, or the field replacements.
	hasSchema, hasReplacements bool

	open         []string // the directories that are being added, outermost first
	nodes, bytes int      // how much has been staged, for the limits
}

func newStage(ctx context.Context, r *reading) *stage {
	return &stage{reading: r, ctx: ctx, fs: filesys.MakeFsInMemory(), originals: map[string]string{}, standIns: map[string][]Object{}}
}

// level is a kustomization that is being added to the stage.
type level struct {
	*stage
	directory, staged string   // its directory in the repository, and on the stage
	file              string   // for messages
	scope             *scope   // which objects its patches can refer to, and whether gaps may hide others
	unstaged          []Object // what Kustomize is not given: its Helm releases, and its patches for objects in gaps
}

// addRoot adds the directory that is to be built, with the settings that Flux or Argo CD add, and returns its kustomization. The directory
// is "" if there are only patches: for the output of s.installed, or else for another repository, all of whose objects are a gap.
func (s *stage) addRoot(directory string, added settings) (k *types.Kustomization, err error) {
	inScope := newScope()
	switch {
	case directory == "":
		k, inScope.hasGaps = &types.Kustomization{}, s.installed == nil
	case s.repository.kustomizationIn(directory) == "":
		k = &types.Kustomization{Resources: s.resourcesBelow(directory)}
	default:
		if k, err = s.readKustomization(directory); err != nil {
			return nil, err
		}
	}
	k.Namespace = cmp.Or(added.Namespace, k.Namespace)
	k.NamePrefix, k.NameSuffix = cmp.Or(added.NamePrefix, k.NamePrefix), cmp.Or(added.NameSuffix, k.NameSuffix)
	k.Patches, k.Replicas = append(k.Patches, added.Patches...), append(k.Replicas, added.Replicas...)
	for _, component := range added.Components {
		isRemote := strings.Contains(component, ":") || strings.HasPrefix(component, "github.com/")
		isIgnored := added.IgnoresMissingComponents && !isRemote && !s.repository.has(path.Join(directory, component))
		if directory != "" && !isIgnored {
			k.Components = append(k.Components, component)
		}
	}
	_, err = s.add(directory, k, inScope)
	return k, err
}

// resourcesBelow returns the resources of the kustomization that Flux makes for a directory without one. Flux takes all manifests below the
// directory, except that a subdirectory with a kustomization is taken as a whole.
func (s *stage) resourcesBelow(directory string) (resources []string) {
	// outermost caches, for each subdirectory, the outermost directory at or above it that has a kustomization, or "".
	outermost := map[string]string{directory: ""}
	var kustomizationAbove func(name string) string
	kustomizationAbove = func(name string) string {
		if _, ok := outermost[name]; !ok {
			outermost[name] = kustomizationAbove(path.Dir(name))
			if outermost[name] == "" && s.repository.kustomizationIn(name) != "" {
				outermost[name] = name
			}
		}
		return outermost[name]
	}
	for _, name := range s.repository.filesIn(directory) {
		if above := kustomizationAbove(path.Dir(name)); above != "" {
			name = above
		} else if !s.isResource(name) {
			continue
		}
		resources = append(resources, "./"+strings.TrimPrefix(name, directory+"/"))
	}
	return slices.Compact(resources)
}

// isResource reports whether Flux takes a file for a resource. A file that is too large to parse counts, so that the user gets a message
// about it.
func (s *stage) isResource(name string) bool {
	objects, err := s.newReading().objects(name)
	return path.Ext(name) != ".json" && (len(objects) > 0 || IsTooLarge(err))
}

func (s *stage) readKustomization(directory string) (*types.Kustomization, error) {
	name := s.repository.kustomizationIn(directory)
	if name == "" {
		return nil, fmt.Errorf("%s has no kustomization.yaml", directory)
	}
	file, err := s.parse(name)
	if err != nil {
		return nil, err
	}
	if err := s.count(file); err != nil {
		return nil, err
	}
	k := &types.Kustomization{}
	if err := k.Unmarshal([]byte(file.Text())); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	k.FixKustomization()
	return k, nil
}

// count adds the YAML nodes of a file to the stage's total, and fails past the limit.
func (s *stage) count(file *yamledit.File) error {
	s.nodes += yamledit.Count(file.Documents)
	if s.nodes > maxStagedNodes {
		return errStageFull
	}
	return nil
}

func (s *stage) newName(original string) (string, error) {
	if len(s.originals) >= maxStagedFiles {
		return "", errStageFull
	}
	name := fmt.Sprint("staged", len(s.originals)+1)
	s.originals[name] = original
	return name, nil
}

// add adds a kustomization, and returns the path by which others refer to it.
func (s *stage) add(directory string, k *types.Kustomization, inScope *scope) (string, error) {
	if slices.Contains(s.open, directory) {
		return "", fmt.Errorf("%s includes itself", directory)
	}
	s.open = append(s.open, directory)
	defer func() { s.open = s.open[:len(s.open)-1] }()
	name, err := s.newName(directory)
	if err != nil {
		return "", err
	}
	l := &level{stage: s, directory: directory, staged: "/" + name, file: cmp.Or(s.repository.kustomizationIn(directory), directory), scope: inScope}
	staged := &types.Kustomization{
		TypeMeta: types.TypeMeta{Kind: k.Kind}, MetaData: &types.ObjectMeta{Name: name}, // Kustomize refuses an empty file.
		Namespace: k.Namespace, NamePrefix: k.NamePrefix, NameSuffix: k.NameSuffix,
		Labels: k.Labels, CommonAnnotations: k.CommonAnnotations, Images: k.Images, GeneratorOptions: k.GeneratorOptions,
	}
	if k.CommonLabels != nil { // Kustomize would print a warning for each field that is deprecated.
		staged.Labels = append(staged.Labels, types.Label{Pairs: k.CommonLabels, IncludeSelectors: true})
	}
	for _, addField := range []func(from, to *types.Kustomization) error{
		l.addResources, l.addCharts, l.addGenerators, l.addComponents, l.addPatches, l.addTransformers, l.addConfiguration, l.addStandIn,
	} {
		if err := addField(k, staged); err != nil {
			return "", err
		}
	}
	// The kustomizations that include this one may refer to its objects by their names with the prefix and the suffix.
	inScope.rename(k.NamePrefix, k.NameSuffix)
	encoded, err := kubeyaml.Marshal(staged)
	if err != nil {
		return "", err
	}
	return "../" + name, s.fs.WriteFile(l.staged+"/kustomization.yaml", encoded)
}

// path returns the path in the repository for one in the kustomization.
func (l *level) path(entry string) string {
	if path.IsAbs(entry) {
		return entry
	}
	return path.Join(l.directory, entry)
}

// write adds a file beside the kustomization, and returns its name.
func (l *level) write(original string, content []byte) (string, error) {
	l.bytes += len(content)
	if l.bytes > maxStagedBytes {
		return "", errStageFull
	}
	name, err := l.newName(original)
	if err != nil {
		return "", err
	}
	return name, l.fs.WriteFile(l.staged+"/"+name, content)
}

// parseEntry reads the file that an entry of the kustomization names.
func (l *level) parseEntry(entry string) (*yamledit.File, error) {
	if isURL(entry) {
		return nil, fmt.Errorf("%s names the remote file %s", l.file, withoutLogin(entry))
	}
	return l.parse(l.path(entry))
}

func (l *level) copyYAML(entry string) (string, error) {
	file, err := l.parseEntry(entry)
	if err != nil {
		return "", err
	}
	if err := l.count(file); err != nil {
		return "", err
	}
	return l.write(l.path(entry), []byte(file.Text()))
}

func isURL(text string) bool {
	parsed, err := url.Parse(text)
	return err == nil && (parsed.Scheme == "http" || parsed.Scheme == "https")
}

var loginOrQuery = regexp.MustCompile(`[^/]*@|\?.*`)

// withoutLogin returns a URL without the parts that may have a token.
func withoutLogin(url string) string { return loginOrQuery.ReplaceAllString(url, "") }

// addResources adds the files and directories of the field resources. One that cannot be read is only a gap, and no error: a resource
// changes no other resource, so the rest can still be rendered correctly.
func (l *level) addResources(from, to *types.Kustomization) error {
	var missing, mayInclude []string
	for _, entry := range from.Resources {
		resolved, isDirectory, err := l.repository.resolve(l.path(entry))
		if err != nil {
			missing, mayInclude = append(missing, withoutLogin(entry)), append(mayInclude, l.repository.ownPaths(entry)...)
			continue
		}
		var name string
		if isDirectory {
			inner := newScope()
			name, err = l.addDirectory(resolved, inner)
			l.scope.include(inner)
		} else {
			name, err = l.addManifest(entry)
		}
		if err != nil {
			return err
		}
		if name != "" {
			to.Resources = append(to.Resources, name)
		}
	}
	const mostNamed = 3
	if len(missing) > mostNamed {
		missing = append(missing[:mostNamed-1], fmt.Sprintf("and %d more", len(missing)-mostNamed+1))
	}
	if len(missing) > 0 {
		l.addGap("what is not in the repository", strings.Join(missing, ", "), mayInclude...)
	}
	return nil
}

func (l *level) addDirectory(directory string, inScope *scope) (string, error) {
	k, err := l.readKustomization(directory)
	if err != nil {
		return "", err
	}
	return l.add(directory, k, inScope)
}

func (l *level) addManifest(entry string) (string, error) {
	file, err := l.parse(l.path(entry))
	if err != nil {
		l.addGap(err.Error(), "")
		return "", nil
	}
	for _, o := range objectsOf(file) {
		l.scope.declared[kindAndName{o.Kind, o.Name}] = true
	}
	text := file.Text()
	if shrinkCRDs(file.Documents) {
		text, err = Encode(file.Documents)
	}
	if err == nil {
		err = l.count(file)
	}
	if err != nil {
		return "", err
	}
	return l.write(l.path(entry), []byte(text))
}

// addComponents adds the field components. A component may change any object, so a missing one is an error, and not just a gap.
func (l *level) addComponents(from, to *types.Kustomization) error {
	for _, entry := range from.Components {
		directory, isDirectory, _ := l.repository.resolve(l.path(entry))
		if !isDirectory {
			return fmt.Errorf("the component %s of %s is not in the repository", withoutLogin(entry), l.file)
		}
		name, err := l.addDirectory(directory, l.scope)
		if err != nil {
			return err
		}
		to.Components = append(to.Components, name)
	}
	return nil
}

// addGenerators adds the generators of ConfigMaps and Secrets. Other generators are plugins, such as one that decrypts Secrets.
func (l *level) addGenerators(from, to *types.Kustomization) error {
	for _, generator := range from.ConfigMapGenerator {
		if err := l.addGenerator("ConfigMap", &generator.GeneratorArgs); err != nil {
			return err
		}
		to.ConfigMapGenerator = append(to.ConfigMapGenerator, generator)
	}
	for _, generator := range from.SecretGenerator {
		if err := l.addGenerator("Secret", &generator.GeneratorArgs); err != nil {
			return err
		}
		to.SecretGenerator = append(to.SecretGenerator, generator)
	}
	var paths []string
	for _, entry := range from.Generators {
		paths = append(paths, l.path(entry))
	}
	if len(paths) > 0 {
		l.addGap("its generators", "they are plugins", paths...)
	}
	return nil
}

// addGenerator adds the files of a generator. It leaves out those that cannot be read, as secrets are often kept out of Git.
func (l *level) addGenerator(kind string, generator *types.GeneratorArgs) error {
	var err error
	copyAll := func(entries []string, prefix func(key, file string) string) (copies []string) {
		for _, entry := range entries {
			key, file, hasKey := strings.Cut(entry, "=")
			if !hasKey {
				key, file = path.Base(entry), entry
			}
			if content, readErr := l.read(l.path(file)); readErr == nil && err == nil {
				file, err = l.write(l.path(file), content)
				copies = append(copies, prefix(key, file))
			}
		}
		return copies
	}
	generator.FileSources = copyAll(generator.FileSources, func(key, file string) string { return key + "=" + file })
	generator.EnvSources = copyAll(generator.EnvSources, func(_, file string) string { return file })
	if l.scope.mayLack(kind, generator.Name) {
		// The generator may be meant to merge with an object from a gap. Kustomize would fail without that object, so let the generator
		// create one.
		generator.Behavior = ""
	}
	l.scope.declared[kindAndName{kind, generator.Name}] = true
	return err
}

// copyConfiguration is like copyYAML for a file that has no objects. It records the file as read, but not as one in which sizes may be
// edited.
func (l *level) copyConfiguration(entry string) (string, error) {
	name, err := l.copyYAML(entry)
	if resolved, _, err := l.repository.resolve(l.path(entry)); err == nil {
		l.files[resolved] = false
	}
	return name, err
}

// addConfiguration adds the remaining fields that may change a name, a request or a limit: replacements, configurations and openapi.
func (l *level) addConfiguration(from, to *types.Kustomization) (err error) {
	for _, replacement := range from.Replacements {
		if replacement.Path != "" {
			if replacement.Path, err = l.copyConfiguration(replacement.Path); err != nil {
				return err
			}
		}
		to.Replacements, l.hasReplacements = append(to.Replacements, replacement), true
	}
	for _, entry := range from.Configurations {
		name, err := l.copyConfiguration(entry)
		if err != nil {
			return err
		}
		to.Configurations = append(to.Configurations, name)
	}
	entry := from.OpenAPI["path"]
	if entry == "" {
		return nil
	}
	// A schema says how lists are merged. It is copied without being parsed, because it has more nodes than a manifest may have.
	schema, err := l.read(l.path(entry))
	if err != nil {
		return fmt.Errorf("the schema of %s cannot be read: %w", l.file, errors.Unwrap(err))
	}
	name, err := l.write(l.path(entry), schema)
	to.OpenAPI, l.hasSchema = map[string]string{"path": name}, true
	return err
}
