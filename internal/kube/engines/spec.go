package engines

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/recommender"
)

// Spec is the engine that a container runs, and its setting as far as that can be read with certainty.
type Spec struct {
	// Changed is when the ConfigMaps last changed, if the setting is from one. A running engine may still have the value before.
	Changed time.Time
	// FromConfigMap says that the setting is not in the pod's own spec.
	FromConfigMap bool

	engine   *Engine
	claims   []claim  // any of them may be in force; none if the setting is unknown
	hints    []string // of caches that a program on a runtime may have beside the heap
	mayRaise bool     // a claim above the limit is in force for certain
	derived  bool     // the value is computed from the limit, in a way that is unknown
	isOwn    bool     // the engine is the container's own, and not one that its command only names
}

// undescribed stands for an engine of which a container only has a hint.
var (
	undescribed       = &Engine{Name: "an engine", unit: 1, reloads: onCommand}
	undescribedOption = &option{engine: undescribed}
)

// evidence is all that is known of a container, with its ConfigMaps.
type evidence struct {
	Container

	variables, files []mention // from ConfigMaps
	amounts          map[string]string
	changed          time.Time
	fileCount        int
	hasData          bool
	isIncomplete     bool // a ConfigMap or a Secret that cannot be read may have the setting
}

// Match returns the engine that a container runs, or nil if it shows no sign of one. The container may be nil. find returns a
// ConfigMap, or nil and whether that is because it does not exist. operator is what its custom resource says, or nil.
func (s Set) Match(c *Container, hasData bool, find func(name string) (m *ConfigMap, isAbsent bool), operator *ConfigMap) *Spec {
	if c == nil {
		return nil
	}
	all := &evidence{Container: *c, amounts: map[string]string{}, isIncomplete: c.hasSecret, hasData: hasData, files: slices.Clone(c.scripts)}
	for _, ref := range c.references {
		m, isAbsent := find(ref.configMap)
		all.isIncomplete = all.isIncomplete || m == nil && (!isAbsent || !ref.optional)
		all.addConfigMap(m, ref)
	}
	all.addConfigMap(operator, reference{})
	var specs []*Spec
	for _, e := range s {
		if spec := all.specOf(e); spec != nil {
			specs = append(specs, spec)
		}
	}
	if len(specs) == 0 && len(all.hints) > 0 {
		return &Spec{engine: undescribed}
	}
	if len(specs) == 0 {
		return nil
	}
	others := slices.Clone(specs)
	specs = slices.DeleteFunc(specs, func(runtime *Spec) bool {
		return slices.ContainsFunc(others, func(other *Spec) bool { return other.isOwn && other.engine.runtime == runtime.engine })
	})
	return slices.MaxFunc(specs, func(a, b *Spec) int {
		const anyLimit = 1 << 32
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.Setting(anyLimit).Bytes, b.Setting(anyLimit).Bytes))
	})
}

// rank says which of several engines counts. A container may have options for a helper, such as GOMEMLIMIT beside a database, and
// those say nothing about the database.
func (s *Spec) rank() int {
	switch {
	case len(s.claims) == 0 && s.isOwn:
		return 3
	case len(s.claims) == 0:
		return 0
	case s.claims[0].option != nil:
		return 2
	default:
		return 1
	}
}

func (all *evidence) addConfigMap(m *ConfigMap, ref reference) {
	if m == nil {
		return
	}
	if !ref.asVariables {
		all.fileCount += cmp.Or(len(ref.keys), m.size)
	}
	for _, key := range slices.Sorted(maps.Keys(m.entries)) {
		e := m.entries[key]
		switch {
		case ref.keys != nil && !slices.Contains(ref.keys, key):
			continue
		case ref.asVariables:
			all.add(signs{engines: e.engines, hints: e.hints})
			all.variables, all.amounts[cmp.Or(ref.variable, key)] = append(all.variables, e.mentions...), e.amount
		default:
			all.files, all.isIncomplete = append(all.files, e.mentions...), all.isIncomplete || e.isBinary
		}
		if m.Changed.After(all.changed) && (len(e.mentions) > 0 || e.amount != "" && ref.asVariables) {
			all.changed = m.Changed
		}
	}
}

// specOf returns what the evidence says about one engine, or nil if there is no sign of it.
func (all *evidence) specOf(e *Engine) *Spec {
	identifies := func(m mention) bool { return m.engine == e && m.identifies && !m.hasPrefix && m.value != "" }
	spec := &Spec{engine: e}
	spec.isOwn = slices.Contains(all.engines, e) || slices.ContainsFunc(slices.Concat(all.arguments, all.mentions, all.variables), identifies)
	isNamed := slices.Contains(all.engines, e) || slices.Contains(all.programs, e) || slices.Contains(all.exitOptions, e)
	if !isNamed && !spec.isOwn {
		if slices.ContainsFunc(all.files, identifies) { // The file may as well be a template for other pods.
			return spec
		}
		return nil
	}
	own := func(mentions []mention) []mention {
		return slices.DeleteFunc(slices.Clone(mentions), func(m mention) bool { return m.engine != e && m.engine != e.runtime })
	}
	// An amount on the command line wins in every engine. Of all other places, any may be the one that counts.
	mentions := own(all.arguments)
	if !slices.ContainsFunc(mentions, func(m mention) bool { return !m.isShare && m.value != "" }) {
		elsewhere := own(slices.Concat(all.variables, all.files))
		mentions, spec.FromConfigMap = slices.Concat(own(all.mentions), mentions, elsewhere), len(elsewhere) > 0
	}
	isCertain := spec.read(mentions, all) && (!spec.FromConfigMap || !all.isIncomplete)
	hasNoMaximum := len(spec.claims) > 0 && !slices.ContainsFunc(spec.claims, func(c claim) bool { return c.bytes > 0 || c.share > 0 })
	// The image of a database may start its runtime with any setting.
	mayHaveDefault := !all.isIncomplete && len(all.hints) == 0 && (!e.isRuntime || !all.hasData || slices.Contains(all.programs, e))
	switch {
	case !isCertain, hasNoMaximum && (!isNamed || all.isIncomplete):
		spec.claims = nil
	case len(spec.claims) == 0 && e.defaultShare > 0 && mayHaveDefault:
		spec.claims = []claim{{share: e.defaultShare}}
	}
	if spec.FromConfigMap {
		spec.Changed = all.changed
	}
	if e.isRuntime || e.runtime != nil {
		spec.hints = all.hints
	}
	// Charts mount the files of all roles into every pod.
	spec.mayRaise = e.reloads != withLimit && (len(own(all.files)) == 0 || all.fileCount == 1 || !spec.FromConfigMap)
	return spec
}

// read takes the claims from some mentions, and reports whether it could read all.
func (s *Spec) read(mentions []mention, all *evidence) (isCertain bool) {
	for _, m := range mentions {
		value := expand(m.value, all.amounts)
		c, ok := m.claim(value)
		if !ok {
			s.derived = strings.HasPrefix(value, "$") && all.knowsLimit
			return false
		}
		s.FromConfigMap = s.FromConfigMap || value != m.value
		if c.bytes > 0 || c.share > 0 || s.engine.defaultShare == 0 { // An engine with a default takes 0 for that.
			s.claims = append(s.claims, c)
		}
	}
	return true
}

// Name returns the name of the engine.
func (s *Spec) Name() string { return s.engine.Name }

// IsDefault reports whether the setting is the engine's default.
func (s *Spec) IsDefault() bool { return len(s.claims) > 0 && s.claims[0].option == nil }

// Unknown returns the setting of the engine without a value.
func (s *Spec) Unknown(limit int64) recommender.Setting {
	return s.engine.newSetting(s.engine.setting, 0, limit)
}

// Setting returns the engine's setting under a memory limit, which is 0 if there is none. Of several values the highest counts. That may
// be too high, which does no harm unless it would raise the limit.
func (s *Spec) Setting(limit int64) recommender.Setting {
	e, setting := s.engine, s.Unknown(limit)
	follows := s.derived
	if len(s.claims) > 0 {
		bytes := func(c claim) int64 { return c.bytes + int64(c.share*float64(limit)) }
		highest := slices.MaxFunc(s.claims, func(a, b claim) int { return cmp.Compare(bytes(a), bytes(b)) })
		differ := slices.ContainsFunc(s.claims, func(c claim) bool { return bytes(c) != bytes(highest) })
		hidesAmount := highest.share > 0 && slices.ContainsFunc(s.claims, func(c claim) bool { return c.bytes > 0 }) // which a lower limit would pass
		hasLargerCache := slices.ContainsFunc(s.hints, func(value string) bool {
			c, ok := undescribedOption.claim(value)
			return ok && bytes(c) > bytes(highest) && c.share < 1 && strings.Trim(value, "0123456789") != "" // A bare number may count anything.
		})
		if hidesAmount || hasLargerCache || limit > 0 && bytes(highest) > limit && (differ || !s.mayRaise) {
			return setting
		}
		setting, follows = e.newSetting(e.nameOf(highest.option), bytes(highest), limit), highest.share > 0
		if e.reloads == never || setting.Bytes == 0 {
			setting.Mode = recommender.SettingFixed
		}
	}
	if follows {
		setting.Mode, setting.ReadAtStart = recommender.SettingFollows, e.reloads != withLimit
	}
	return setting
}

// RanOutOfMemory reports whether an engine of a container has exited for lack of memory within its setting. The container may be nil.
func (s Set) RanOutOfMemory(c *Container, end *corev1.ContainerStateTerminated) bool {
	return c != nil && slices.ContainsFunc(s, func(e *Engine) bool {
		hasOption := e.exitOption == "" || slices.Contains(c.exitOptions, e) || slices.Contains(c.exitOptions, e.runtime)
		hasMessage := slices.ContainsFunc(e.exitMessages, func(message string) bool { return strings.Contains(end.Message, message) })
		return (hasMessage || hasOption && e.ExitCode != 0 && end.ExitCode == e.ExitCode) && (&evidence{Container: *c}).specOf(e) != nil
	})
}
