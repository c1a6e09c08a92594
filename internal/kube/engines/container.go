package engines

import (
	"path"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
)

// This file searches the spec of a pod for signs of an engine, which is a database or a runtime with a memory setting of its own. A Set is
// the list of known engines. The file only collects findings, in a Container. Set.Match later decides which engine the container runs.
//
// podReader.read looks at these places. The examples are for MySQL, and for the JVM:
//  1. The variables. JAVA_OPTS=-Xmx2g adds the JVM to engines, and -Xmx2g to mentions.
//  2. The command. "mysqld --innodb-buffer-pool-size=4G" adds MySQL to programs, and the option to arguments.
//  3. The image. mysql:8 adds MySQL to engines.
//  4. The mounts. A ConfigMap is added to references, and is read elsewhere. A Secret is never read, and at most sets hasSecret.
//  5. The init containers, which may write a configuration file. The options in them are added to scripts.
//
// So mentions, arguments and scripts all hold options with their values, and differ only in where those were found. They are kept apart
// because the place decides which value wins.

// Container is what the spec of a container says about engines, and which ConfigMaps say more. Of the text it keeps only amounts such as
// "2G", because the rest may be secret.
type Container struct {
	signs

	programs     []*Engine   // the engines whose program its command names
	exitOptions  []*Engine   // the engines that it tells to exit when out of memory, as by -XX:+ExitOnOutOfMemoryError
	arguments    []mention   // the options of engines on its command line
	scripts      []mention   // in the commands of init containers, which may write its configuration
	references   []reference // the ConfigMaps that it uses
	knowsLimit   bool        // a variable has the memory limit
	hasSecret    bool        // a Secret may have its configuration
	isUnreadable bool        // its spec says too much to be read or kept, so any setting is unknown
}

// maxSigns bounds what is kept of a container or a ConfigMap, and so the time that Match takes. No configuration has nearly as many.
const maxSigns = 2000

// signs are what an image, a variable or a file says about engines. A mention is a place in a text that names an option of an engine.
type signs struct {
	engines  []*Engine // the engines that the text identifies
	mentions []mention
	hints    []string // values that look like a memory setting, perhaps of an engine that Tidemark does not know
}

func (s *signs) add(other signs) {
	s.engines = append(s.engines, other.engines...)
	s.mentions = append(s.mentions, other.mentions...)
	s.hints = append(s.hints, other.hints...)
}

func (s *signs) count() int { return len(s.engines) + len(s.mentions) + len(s.hints) }

// distinct returns a new list with the first of all equal items.
func distinct[T comparable](items []T) (kept []T) {
	seen := map[T]bool{}
	for _, item := range items {
		if !seen[item] {
			seen[item] = true
			kept = append(kept, item)
		}
	}
	return kept
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // A malformed pattern matches nothing.
		return ok
	})
}

// ByImage returns the engines that an image is named after.
func (s Set) ByImage(image string) Set {
	image, _, _ = strings.Cut(image, "@")
	image, _, _ = strings.Cut(path.Base(image), ":")
	return slices.DeleteFunc(slices.Clone(s), func(e *Engine) bool { return !matchesAny(e.images, image) })
}

// podReader reads the containers of one pod.
//
// The work for one pod is limited by a budget. The caller gets pods and OOM kills from the same watch, so a pod that takes long to read
// would delay the handling of all kills. Each text that is read counts against the budget. A part of the spec counts again each time that
// it is used, such as a volume for each of its mounts.
type podReader struct {
	set        Set
	volumes    map[string][]corev1.VolumeProjection // those that have ConfigMaps, Secrets or tokens, by name
	inits      []*corev1.Container                  // the init containers that run once and mount a volume
	initsRead  map[*corev1.Container]*Container     // the results of readInit
	initMounts int                                  // the number of mounts of all inits, which is the cost of searching them
	budget     int                                  // roughly in bytes
}

const (
	// podBudget leaves room for the longest argument or variable that Linux passes to a program, which has 128 KiB.
	podBudget = 192 << 10
	// itemCost is what it takes of the budget to keep a variable, a reference, a key or a mention.
	itemCost = 16
)

// Read returns what a pod's spec says about engines, for each of the given containers. An element is nil if its container has no sign of an
// engine and uses no ConfigMap.
func (s Set) Read(pod *corev1.PodSpec, containers []*corev1.Container) []*Container {
	r := &podReader{set: s, volumes: projectionsOf(pod), initsRead: map[*corev1.Container]*Container{}, budget: podBudget}
	for i := range pod.InitContainers {
		if init := &pod.InitContainers[i]; init.RestartPolicy == nil && len(init.VolumeMounts) > 0 {
			r.inits = append(r.inits, init)
			r.initMounts += len(init.VolumeMounts)
		}
	}
	read := make([]*Container, len(containers))
	for i, container := range containers {
		read[i] = r.read(container)
	}
	return read
}

// spend takes a cost from the budget. If too little is left, it marks the container as unreadable and returns false.
func (r *podReader) spend(c *Container, cost int) bool {
	if cost > r.budget {
		c.isUnreadable = true
		return false
	}
	r.budget -= cost
	return true
}

func (r *podReader) read(container *corev1.Container) *Container {
	c := &Container{}
	command := r.readCommand(c, container)
	c.arguments = lastOfEach(r.set.scan(command)) // If an option is repeated, the last one counts.
	c.hints = append(c.hints, hintsIn(command)...)
	// named has the engines whose program appears anywhere in the command. run has those that the command certainly starts.
	named, run := r.set.findPrograms(command)
	byImage := r.set.ByImage(container.Image)
	for _, e := range r.set {
		if named[e] {
			c.programs = append(c.programs, e)
		}
		// The command runs this engine, so another one that the image is named after does not count. The exception is an engine that
		// runs on this one, as Kafka does on the JVM.
		if run[e] {
			byImage = slices.DeleteFunc(byImage, func(other *Engine) bool { return other != e && other.runtime != e })
		}
		if e.hasExitOption(command, container.Env) {
			c.exitOptions = append(c.exitOptions, e)
		}
	}
	c.add(signs{engines: byImage})
	r.addMounts(c, container)
	r.addInits(c, container)

	c.engines, c.mentions, c.hints, c.scripts = distinct(c.engines), distinct(c.mentions), distinct(c.hints), distinct(c.scripts)
	// If there is too much to keep, keep only what identifies the engine.
	if c.isUnreadable || c.count()+len(c.scripts)+len(c.references) > maxSigns {
		return &Container{signs: signs{engines: c.engines}, programs: c.programs, exitOptions: c.exitOptions, arguments: c.arguments, isUnreadable: true}
	}
	if c.count()+len(c.programs)+len(c.exitOptions)+len(c.arguments)+len(c.references) == 0 {
		return nil
	}
	return c
}

// readCommand adds what a container's variables say, and returns its command with their values and without comments.
func (r *podReader) readCommand(c *Container, container *corev1.Container) string {
	values := r.readEnvironment(c, container)
	// The words that fit may still tell which engine it is.
	words := slices.DeleteFunc(slices.Concat(container.Command, container.Args), func(word string) bool { return !r.spend(c, len(word)+1) })
	command := strings.Join(words, "\n")
	return withoutComments(r.expand(c, command, values))
}

// addInits adds the init containers that share a volume with a container. In many charts, an init container writes the configuration into a
// volume such as an emptyDir, from which the main container reads it.
func (r *podReader) addInits(c *Container, container *corev1.Container) {
	writable := map[string]bool{}
	for _, mount := range container.VolumeMounts {
		if r.volumes[mount.Name] == nil { // It is no ConfigMap or Secret, which would be read-only.
			writable[mount.Name] = true
		}
	}
	if len(writable) == 0 || !r.spend(c, r.initMounts) {
		return
	}
	for _, init := range r.inits {
		if !slices.ContainsFunc(init.VolumeMounts, func(mount corev1.VolumeMount) bool { return writable[mount.Name] }) {
			continue
		}
		own := r.readInit(init)
		if !r.spend(c, own.cost()) {
			return
		}
		c.scripts = append(c.scripts, own.scripts...)
		c.references = append(c.references, own.references...)
		c.hasSecret = c.hasSecret || own.hasSecret
		c.isUnreadable = c.isUnreadable || own.isUnreadable
	}
}

// cost returns what it takes of the budget to add an init container to another container.
func (c *Container) cost() int {
	items := len(c.scripts) + len(c.references)
	for _, ref := range c.references {
		items += len(ref.keys)
	}
	return itemCost * items
}

// readInit returns what an init container may write into a volume. It may copy any of its variables into a configuration file, so they
// count like files, and not like variables of the main container.
func (r *podReader) readInit(init *corev1.Container) *Container {
	if c := r.initsRead[init]; c != nil {
		return c
	}
	var own Container
	command := r.readCommand(&own, init)
	c := &Container{scripts: distinct(slices.Concat(r.set.scan(command), own.mentions)), isUnreadable: own.isUnreadable}
	for _, ref := range own.references {
		ref.asVariables = false
		c.references = append(c.references, ref)
	}
	r.addMounts(c, init)
	r.initsRead[init] = c
	return c
}

// hasExitOption reports whether a command or a variable has the option that makes the engine exit when it is out of memory. For an engine
// that runs on a runtime, such as the JVM, the option is looked for under that runtime instead.
func (e *Engine) hasExitOption(command string, variables []corev1.EnvVar) bool {
	if e.exitOption == "" || e.runtime != nil {
		return false
	}
	if strings.Contains(command, e.exitOption) {
		return true
	}
	return slices.ContainsFunc(variables, func(v corev1.EnvVar) bool { return strings.Contains(v.Value, e.exitOption) })
}

func isSeparator(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`"';&|\`, r) }

// findPrograms looks for the programs of engines among the words of a command, except in the values of options. named has each engine whose
// program is found. run has those that are certainly run: their program is the first word, or follows exec or -c.
func (s Set) findPrograms(command string) (named, run map[*Engine]bool) {
	named, run = map[*Engine]bool{}, map[*Engine]bool{}
	previous := "exec" // so that the first word counts as run
	for word := range strings.FieldsFuncSeq(command, isSeparator) {
		before := previous
		previous = word
		followsOption := len(before) > 2 && strings.HasPrefix(before, "--") && !strings.Contains(before, "=")
		if followsOption || strings.Contains(word, "=") {
			continue
		}
		program := path.Base(word)
		for _, e := range s {
			if slices.Contains(e.programs, program) {
				named[e] = true
				run[e] = run[e] || before == "exec" || before == "-c"
			}
		}
	}
	return named, run
}

// ConfigMaps returns the keys that the container refers to, by the name of their ConfigMap. A nil list means all keys. The container may be
// nil.
func (c *Container) ConfigMaps() map[string][]string {
	if c == nil || len(c.references) == 0 {
		return nil
	}
	keys := map[string][]string{}
	for _, ref := range c.references {
		earlier, ok := keys[ref.configMap]
		if ref.keys == nil || (ok && earlier == nil) {
			keys[ref.configMap] = nil
		} else {
			keys[ref.configMap] = append(earlier, ref.keys...)
		}
	}
	return keys
}
