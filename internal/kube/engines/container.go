package engines

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"
)

// Container is what the spec of a container says about engines, and which ConfigMaps say more. It keeps no text but amounts.
type Container struct {
	signs

	programs    []*Engine // that its command names
	exitOptions []*Engine // whose exit option it has
	arguments   []mention
	scripts     []mention // in the commands of init containers, which may write its configuration
	references  []reference
	knowsLimit  bool // a variable has the memory limit
	hasSecret   bool // a Secret may have its configuration
}

// signs are what an image, a variable or a file says.
type signs struct {
	engines  []*Engine // that it identifies
	mentions []mention
	hints    []string // the values of what looks like a memory setting, although perhaps of no described engine
}

func (s *signs) add(other signs) {
	s.engines, s.mentions, s.hints = slices.Concat(s.engines, other.engines), slices.Concat(s.mentions, other.mentions), slices.Concat(s.hints, other.hints)
}

// reference is a use of a ConfigMap.
type reference struct {
	configMap   string
	keys        []string // nil for all
	asVariables bool
	variable    string // the name of the only variable, if it is not the key
	optional    bool
}

// ConfigMap is what the entries of a ConfigMap say about engines. It keeps no text but amounts.
type ConfigMap struct {
	Changed time.Time // when its data last changed

	entries map[string]entry // those that say anything
	size    int              // the number of all
}

type entry struct {
	signs

	amount   string // its whole value, if that looks like one
	isBinary bool
}

// ReadConfigMap reads the entries of a ConfigMap, each of which may become a file or a variable.
func (s Set) ReadConfigMap(data map[string]string, binary map[string][]byte) *ConfigMap {
	m := &ConfigMap{entries: map[string]entry{}, size: len(data)}
	for key, value := range data {
		e := entry{signs: s.readVariable(key, value)}
		if _, ok := parseAmount(value, 1, nil); ok && len(value) < 40 {
			e.amount = value
		}
		if e.amount != "" || len(e.hints)+len(e.engines)+len(e.mentions) > 0 {
			m.entries[key] = e
		}
	}
	for key := range binary {
		if configuration.MatchString(key) {
			m.entries[key] = entry{isBinary: true}
		}
	}
	return m
}

var (
	// hint matches a number that is given to a name like those of memory settings. It protects engines that nobody has described.
	hint = regexp.MustCompile(`(?:(?:heap|buffer.?pool|max.?mem|mem(?:ory)?.?(?:limit|size|max|quota|budget|ratio|percent|mb)|cache.?(?:size|mem|capacity))` +
		`[a-z.-]*[= ]+|-(?:memory|cache)[= ]+|-xms|[a-z]-xmx=)["']?(\$|0?\.?[1-9][\d.]{0,20}(?:%|[kmgt]i?b?)?)`)
	// configuration matches the names of Secrets and files that may configure an engine, unlike those of passwords and certificates.
	configuration = regexp.MustCompile(`conf|cnf|\.(?:toml|ya?ml|xml|options)$`)
	variable      = regexp.MustCompile(`\$(\w+|\(\w+\)|\{\w+\})`)
)

// longestValue bounds the text of a variable. Variables that refer to each other could otherwise grow exponentially.
const longestValue = 64 << 10

func (s Set) readVariable(name, value string) signs {
	text := name + "=" + s.clean(value)
	found := signs{mentions: s.scan(text), hints: hintsIn(text)}
	for _, e := range s {
		if matchesAny(e.variables, name) {
			found.engines = append(found.engines, e)
		}
	}
	return found
}

func hintsIn(text string) (values []string) {
	const most = 10
	for _, match := range hint.FindAllStringSubmatch(strings.ReplaceAll(normalize(text[:min(len(text), longestValue)]), "\n", " "), most) {
		values = append(values, strings.Clone(match[1]))
	}
	return values
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // A malformed pattern matches nothing.
		return ok
	})
}

// expand replaces the references to those variables that are known.
func expand(text string, values map[string]string) string {
	room := longestValue
	return variable.ReplaceAllStringFunc(text, func(reference string) string {
		value := cmp.Or(values[strings.Trim(reference, "$(){}")], reference)
		if room -= len(value); room < 0 {
			return reference
		}
		return value
	})
}

// ByImage returns the engines that an image is named after.
func (s Set) ByImage(image string) Set {
	image, _, _ = strings.Cut(image, "@")
	image, _, _ = strings.Cut(path.Base(image), ":")
	return slices.DeleteFunc(slices.Clone(s), func(e *Engine) bool { return !matchesAny(e.images, image) })
}

// Read returns what a pod's spec says about one of its containers, or nil if that is nothing.
func (s Set) Read(pod *corev1.PodSpec, container *corev1.Container) *Container {
	c, byImage := &Container{}, s.ByImage(container.Image)
	values := s.readEnvironment(c, container)
	command := commandOf(container, values)
	c.arguments, c.hints = lastOfEach(s.scan(command)), append(c.hints, hintsIn(command)...)
	words := strings.FieldsFunc(command, isSeparator)
	for _, e := range s {
		isNamed, isRun := e.findProgram(words)
		if isNamed {
			c.programs = append(c.programs, e)
		}
		if isRun { // The image only supplies the files.
			byImage = slices.DeleteFunc(byImage, func(other *Engine) bool { return other != e && other.runtime != e })
		}
		hasOption := func(text string) bool {
			return e.exitOption != "" && e.runtime == nil && strings.Contains(text, e.exitOption)
		}
		if hasOption(command) || slices.ContainsFunc(container.Env, func(v corev1.EnvVar) bool { return hasOption(v.Value) }) {
			c.exitOptions = append(c.exitOptions, e)
		}
	}
	c.add(signs{engines: byImage})
	c.addMounts(pod, container)
	for i := range pod.InitContainers { // Many charts have an init container copy the configuration into a volume.
		if init := &pod.InitContainers[i]; init.RestartPolicy == nil && sharesVolume(pod, init, container) {
			var own Container
			c.scripts = slices.Concat(c.scripts, s.scan(commandOf(init, s.readEnvironment(&own, init))), own.mentions)
			for _, ref := range own.references {
				ref.asVariables = false
				c.references = append(c.references, ref)
			}
			c.addMounts(pod, init)
		}
	}
	if len(c.hints)+len(c.engines)+len(c.mentions)+len(c.programs)+len(c.exitOptions)+len(c.arguments)+len(c.references) == 0 {
		return nil
	}
	return c
}

func commandOf(container *corev1.Container, variables map[string]string) string {
	return comments.ReplaceAllString(expand(strings.Join(slices.Concat(container.Command, container.Args), "\n"), variables), "")
}

// readEnvironment adds what the variables say, and returns the values of those that the spec has.
func (s Set) readEnvironment(c *Container, container *corev1.Container) map[string]string {
	values := map[string]string{}
	for _, from := range container.EnvFrom {
		if ref := from.ConfigMapRef; ref != nil {
			c.references = append(c.references, reference{configMap: ref.Name, asVariables: true, optional: isTrue(ref.Optional)})
		}
		c.hasSecret = c.hasSecret || from.SecretRef != nil && configuration.MatchString(from.SecretRef.Name)
	}
	for _, v := range container.Env {
		switch from := v.ValueFrom; {
		case from == nil:
			values[v.Name] = expand(v.Value, values)
			found := s.readVariable(v.Name, values[v.Name])
			found.mentions = lastOfEach(found.mentions)
			c.add(found)
		case from.ConfigMapKeyRef != nil:
			ref := from.ConfigMapKeyRef
			c.add(s.readVariable(v.Name, "${"+v.Name+"}"))
			c.references = append(c.references, reference{ref.Name, []string{ref.Key}, true, v.Name, isTrue(ref.Optional)})
		case from.ResourceFieldRef != nil && strings.HasSuffix(from.ResourceFieldRef.Resource, ".memory"):
			c.add(s.readVariable(v.Name, "100%"))
			c.knowsLimit, c.hints = true, append(c.hints, "$")
		case from.SecretKeyRef != nil:
			secret := s.readVariable(v.Name, "$")
			c.add(secret)
			c.hasSecret = c.hasSecret || len(secret.engines) > 0
		}
	}
	return values
}

func isTrue(b *bool) bool { return b != nil && *b }

func isSeparator(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`"';&|\`, r) }

// findProgram reports whether one of the engine's programs is among the words of a command, and not as the value of an option. It is
// run for certain if it is the first word, or that of a script.
func (e *Engine) findProgram(words []string) (isNamed, isRun bool) {
	before := "exec"
	for _, word := range words {
		isValue := strings.Contains(word, "=") || len(before) > 2 && strings.HasPrefix(before, "--") && !strings.Contains(before, "=")
		if !isValue && slices.Contains(e.programs, path.Base(word)) {
			isNamed, isRun = true, isRun || before == "exec" || before == "-c"
		}
		before = word
	}
	return isNamed, isRun
}

// sharesVolume reports whether two containers mount the same volume that they can write to.
func sharesVolume(pod *corev1.PodSpec, a, b *corev1.Container) bool {
	return slices.ContainsFunc(a.VolumeMounts, func(mount corev1.VolumeMount) bool {
		isShared := slices.ContainsFunc(b.VolumeMounts, func(other corev1.VolumeMount) bool { return other.Name == mount.Name })
		return isShared && projections(pod, mount.Name) == nil
	})
}

// projections returns the ConfigMaps, Secrets and tokens in a volume.
func projections(pod *corev1.PodSpec, volume string) []corev1.VolumeProjection {
	for _, v := range pod.Volumes {
		switch {
		case v.Name != volume:
		case v.Projected != nil:
			return v.Projected.Sources
		case v.ConfigMap != nil:
			m := v.ConfigMap
			return []corev1.VolumeProjection{{ConfigMap: &corev1.ConfigMapProjection{LocalObjectReference: m.LocalObjectReference, Items: m.Items, Optional: m.Optional}}}
		case v.Secret != nil:
			name := corev1.LocalObjectReference{Name: v.Secret.SecretName}
			return []corev1.VolumeProjection{{Secret: &corev1.SecretProjection{LocalObjectReference: name, Items: v.Secret.Items}}}
		}
	}
	return nil
}

// addMounts adds the ConfigMaps that a container mounts. The volume with the token of the service account, which nearly every pod has,
// configures nothing.
func (c *Container) addMounts(pod *corev1.PodSpec, container *corev1.Container) {
	for _, mount := range container.VolumeMounts {
		sources := projections(pod, mount.Name)
		if slices.ContainsFunc(sources, func(p corev1.VolumeProjection) bool { return p.ServiceAccountToken != nil }) {
			continue
		}
		for _, source := range sources {
			if secret := source.Secret; secret != nil {
				keys, isMounted := mountedKeys(secret.Items, mount.SubPath)
				c.hasSecret = c.hasSecret || isMounted && slices.ContainsFunc(append(keys, secret.Name, path.Base(mount.MountPath)), configuration.MatchString)
			}
			if m := source.ConfigMap; m != nil {
				if keys, isMounted := mountedKeys(m.Items, mount.SubPath); isMounted {
					c.references = append(c.references, reference{configMap: m.Name, keys: keys, optional: isTrue(m.Optional)})
				}
			}
		}
	}
}

// mountedKeys returns the keys that a mount shows, which is nil for all, and whether it shows any.
func mountedKeys(items []corev1.KeyToPath, subPath string) (keys []string, ok bool) {
	if len(items) == 0 && subPath != "" {
		return []string{subPath}, true
	}
	for _, item := range items {
		if subPath == "" || strings.HasPrefix(item.Path+"/", path.Clean(subPath)+"/") {
			keys = append(keys, item.Key)
		}
	}
	return keys, len(keys) > 0 || len(items) == 0
}

// ConfigMaps returns the names of those that the container refers to. The container may be nil.
func (c *Container) ConfigMaps() (names []string) {
	if c != nil {
		for _, ref := range c.references {
			names = append(names, ref.configMap)
		}
	}
	return names
}
