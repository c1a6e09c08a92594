package engines

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An engine is a database or a runtime with a memory setting of its own, and a Set lists the known ones. This file decides which engine a
// container runs, and what its setting is. Where there is a doubt, the setting is reported as unknown.
//
// The input is the evidence: all that was found in the container's spec and ConfigMaps. Most of it is mentions, which are options of known
// engines with their values, such as -Xmx2g. A hint is a value that looks like a memory setting, but may belong to any program. The steps
// are:
//  1. specOf makes a Spec for each engine of which there is a sign. mentionsFor chooses the mentions that may be in force, and read parses
//     their values. A value is either an amount of bytes or a share of the memory limit.
//  2. Match chooses one of those Specs, by rank.
//  3. Spec.Setting turns its values into bytes, for a given memory limit.
//
// For example, a container has JAVA_OPTS=-Xmx1g and the command "java -Xmx2g". The command line wins, so the setting is 2 GiB. Without
// either option, the JVM's default of 25 % applies, which is 1 GiB under a limit of 4 GiB.

// Spec is the engine that a container runs, and its setting as far as that can be read with certainty.
type Spec struct {
	// Changed is when the ConfigMaps last changed, if the setting is from one. A running engine may still have the value before.
	Changed time.Time
	// FromConfigMap says that the setting is not in the pod's own spec.
	FromConfigMap bool
	// IsFinal says that no ConfigMap of the container could change the setting.
	IsFinal bool

	engine   *Engine
	values   []settingValue // any of them may be in force; none if the setting is unknown
	hints    []string       // for a runtime such as the JVM: sizes of caches that the program may have beside the heap
	mayRaise bool           // a value above the limit can be trusted, and so may lead to a higher limit
	derived  bool           // the value is computed from the limit, in a way that is unknown
	isOwn    bool           // the image, a variable or an option identifies the engine; a word in the command is not enough
}

// undescribed stands for an engine of which a container only has a hint.
var (
	undescribed       = &Engine{Name: "an engine", unit: 1, reloads: onCommand}
	undescribedOption = &option{engine: undescribed}
)

// Match returns the engine that a container runs, or nil if it shows no sign of one. The container may be nil. hasData says that its pod is
// stateful. find returns a ConfigMap, or nil and whether that is because it does not exist. operator has the configuration in the
// workload's custom resource, or is nil.
func (s Set) Match(c *Container, hasData bool, find func(name string) (m *ConfigMap, isAbsent bool), operator *ConfigMap) *Spec {
	if c == nil {
		return nil
	}
	all := s.gather(c, find, operator)
	all.hasData = hasData
	var specs []*Spec
	for _, e := range s {
		if spec := all.specOf(e); spec != nil {
			specs = append(specs, spec)
		}
	}
	mayHideSetting := all.isUnreadable || all.hasUnreadableFile
	if len(specs) == 0 && (len(all.hints) > 0 || mayHideSetting) {
		return &Spec{engine: undescribed}
	}
	if len(specs) == 0 {
		return nil
	}
	// Drop a runtime if an engine that runs on it matches too: a Kafka container runs Kafka, and not just the JVM.
	others := slices.Clone(specs)
	specs = slices.DeleteFunc(specs, func(runtime *Spec) bool {
		return slices.ContainsFunc(others, func(other *Spec) bool { return other.isOwn && other.engine.runtime == runtime.engine })
	})
	return slices.MaxFunc(specs, func(a, b *Spec) int {
		const anyLimit = 1 << 32 // Of equal ranks, the larger setting wins. Shares need some limit to be compared.
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.Setting(anyLimit).Bytes, b.Setting(anyLimit).Bytes))
	})
}

// rank orders the engines that match one container. The highest rank wins:
//   - 3: The engine is clearly identified (isOwn), but its setting is unknown. This comes first, because a known setting may be that of a
//     helper, such as GOMEMLIMIT beside a database. That says nothing about the database.
//   - 2: An option gives its setting.
//   - 1: It has its default setting.
//   - 0: There is only a weak sign of it, and its setting is unknown.
func (s *Spec) rank() int {
	switch {
	case len(s.values) == 0 && s.isOwn:
		return 3
	case len(s.values) == 0:
		return 0
	case s.values[0].option != nil:
		return 2
	default:
		return 1
	}
}

// specOf returns what the evidence says about one engine, or nil if there is no sign of it. It first checks for such a sign, and then reads
// the values that may be in force. It discards them if any is in doubt, and falls back to the engine's default if nothing sets a value.
func (all *evidence) specOf(e *Engine) *Spec {
	// Two tests look for a sign of the engine, and either is enough. all.engines, the engines that the image or the name of a variable
	// points to, passes both. isOwn also accepts an option in the command or in a variable. isNamed also accepts the engine's program in
	// the command, or its option to exit when out of memory.
	//
	// An option identifies the engine only if no other program has it, and it is not just the end of a longer name.
	identifies := func(m mention) bool { return m.engine == e && m.identifies && !m.hasPrefix && m.value != "" }
	spec := &Spec{engine: e}
	spec.isOwn = slices.Contains(all.engines, e) || slices.ContainsFunc(slices.Concat(all.arguments, all.mentions, all.variables), identifies)
	isNamed := slices.Contains(all.engines, e) || slices.Contains(all.programs, e) || slices.Contains(all.exitOptions, e)
	if !isNamed && !spec.isOwn {
		// Only a mounted file points to the engine. That may as well be a template for other pods, so the setting stays unknown.
		if slices.ContainsFunc(all.files, identifies) {
			return spec
		}
		return nil
	}
	isCertain := spec.read(all.mentionsFor(spec), all) && all.covers(spec)
	spec.IsFinal = spec.IsFinal && isCertain && !spec.FromConfigMap
	// Every value is 0 or "off", which means no maximum. That is only believed if the engine is named and all configuration was read.
	hasNoMaximum := len(spec.values) > 0 && !slices.ContainsFunc(spec.values, func(c settingValue) bool { return c.bytes > 0 || c.share > 0 })
	// The default applies only if no unread configuration and no hint may set something else. A stateful container whose command does not
	// run the runtime itself is probably a database, whose image may start the runtime with any setting.
	mayHaveDefault := !all.isIncomplete && len(all.hints) == 0 && (!e.isRuntime || !all.hasData || slices.Contains(all.programs, e))
	switch {
	case !isCertain, hasNoMaximum && (!isNamed || all.isIncomplete):
		spec.values = nil
	case len(spec.values) == 0 && e.defaultShare > 0 && mayHaveDefault:
		spec.values = []settingValue{{share: e.defaultShare, most: e.defaultMax}}
	}
	if spec.FromConfigMap {
		spec.Changed = all.changed
	}
	if e.isRuntime || e.runtime != nil {
		spec.hints = all.hints
	}
	spec.mayRaise = e.reloads != withLimit && !all.mayBeOfAnotherRole(spec)
	return spec
}

// mayBeOfAnotherRole reports whether a setting may be from a file that the container does not read. Charts mount the files of all roles,
// such as primary.cnf and replica.cnf, into every pod. So a file is only sure to be read if it is the only one.
func (all *evidence) mayBeOfAnotherRole(spec *Spec) bool {
	isFromFile := spec.FromConfigMap && len(spec.engine.own(all.files)) > 0
	return isFromFile && all.fileCount != 1
}

// own returns those of some mentions that are about the engine or its runtime.
func (e *Engine) own(mentions []mention) (own []mention) {
	for _, m := range mentions {
		if m.engine == e || m.engine == e.runtime {
			own = append(own, m)
		}
	}
	return own
}

// mentionsFor returns the mentions that may be in force, and notes in the spec where they are from. The first of these cases decides:
//  1. A variable that overrides the command line, such as _JAVA_OPTIONS, has an amount. Only such variables count.
//  2. The command line has an amount. Only the command line counts.
//  3. Otherwise it is unknown which place wins, so the mentions in all variables, arguments and files count.
//
// all.mentions are those in the variables of the pod's spec, and all.variables are those in variables from ConfigMaps.
func (all *evidence) mentionsFor(spec *Spec) []mention {
	e := spec.engine
	isOutranked := func(m mention) bool { return !m.overrides || !m.isAmount() }
	inSpec, inConfigMaps := slices.DeleteFunc(e.own(all.mentions), isOutranked), slices.DeleteFunc(e.own(all.variables), isOutranked)
	if len(inSpec)+len(inConfigMaps) > 0 {
		spec.FromConfigMap = len(inConfigMaps) > 0
		spec.IsFinal = len(inSpec) > 0
		return slices.Concat(inSpec, inConfigMaps)
	}
	arguments := e.own(all.arguments)
	if slices.ContainsFunc(arguments, func(m mention) bool { return m.isAmount() && m.value != "" }) {
		spec.IsFinal = !e.mayBeOverridden() || !slices.ContainsFunc(all.references, func(ref reference) bool { return ref.asVariables })
		return arguments
	}
	elsewhere := e.own(slices.Concat(all.variables, all.files))
	spec.FromConfigMap = len(elsewhere) > 0
	return slices.Concat(e.own(all.mentions), arguments, elsewhere)
}

// covers reports whether everything that may set the setting of a spec could be read.
func (all *evidence) covers(spec *Spec) bool {
	if all.isUnreadable {
		return false
	}
	if all.hasUnreadableFile && !spec.IsFinal {
		return false
	}
	return !spec.FromConfigMap || !all.isIncomplete
}

// read adds the values of some mentions to the spec, and reports whether it could parse all of them.
func (s *Spec) read(mentions []mention, all *evidence) (isCertain bool) {
	var most int64 // the cap in bytes on a share of the limit, if an option gives one
	for _, m := range mentions {
		value := expand(m.value, func(name string) string { return all.amounts[name] })
		c, ok := m.parseValue(value)
		if !ok {
			// The value refers to an unknown variable, and the container is given its memory limit. So a script probably computes the value
			// from that limit.
			s.derived = strings.HasPrefix(value, "$") && all.knowsLimit
			return false
		}
		s.FromConfigMap = s.FromConfigMap || value != m.value // A variable from a ConfigMap was expanded.
		if m.isMaximum {
			most = max(most, c.bytes)
			continue
		}
		if c.bytes > 0 || c.share > 0 || s.engine.defaultShare == 0 { // For an engine with a default, 0 means that default.
			s.values = append(s.values, c)
		}
	}
	for i := range s.values {
		s.values[i].most = most
	}
	return true
}

// Name returns the name of the engine.
func (s *Spec) Name() string { return s.engine.Name }

// IsShared reports whether the setting is for shared memory.
func (s *Spec) IsShared() bool { return s.engine.Shared }

// IsDefault reports whether the setting is the engine's default.
func (s *Spec) IsDefault() bool { return len(s.values) > 0 && s.values[0].option == nil }

// Unknown returns the setting of the engine without a value.
func (s *Spec) Unknown(limit int64) recommender.Setting {
	return s.engine.newSetting(s.engine.setting, 0, limit)
}

// Setting returns the engine's setting under a memory limit. A limit of 0 means none. Of several values the highest counts. That may be too
// high, which does no harm unless it would raise the limit.
//
// The Mode of the result says what a new limit does to the setting. With SettingFollows, the setting changes with the limit, as a share
// does. With SettingFixed, it stays as it is.
func (s *Spec) Setting(limit int64) recommender.Setting {
	e, setting := s.engine, s.Unknown(limit)
	follows := s.derived
	if len(s.values) > 0 {
		bytes := func(c settingValue) int64 { return c.under(limit) }
		highest := slices.MaxFunc(s.values, func(a, b settingValue) int { return cmp.Compare(bytes(a), bytes(b)) })
		differ := slices.ContainsFunc(s.values, func(c settingValue) bool { return bytes(c) != bytes(highest) })
		// The highest value is a share of the limit, but a fixed amount may be in force instead. A lower limit could fall below that
		// amount.
		hidesAmount := highest.share > 0 && slices.ContainsFunc(s.values, func(c settingValue) bool { return c.bytes > 0 })
		// The program may have a cache that is larger than the heap, so the heap does not show what the container needs.
		hasLargerCache := slices.ContainsFunc(s.hints, func(value string) bool {
			c, ok := undescribedOption.parseValue(value)
			return ok && bytes(c) > bytes(highest) && c.share < 1 && strings.Trim(value, "0123456789") != "" // A bare number may count anything.
		})
		// A value above the limit would raise the limit, so it has to be certain.
		isDoubtfulRaise := limit > 0 && bytes(highest) > limit && (differ || !s.mayRaise)
		if hidesAmount || hasLargerCache || isDoubtfulRaise {
			return setting // still the unknown setting
		}
		setting, follows = e.newSetting(e.nameOf(highest.option), bytes(highest), limit), highest.share > 0
		if e.reloads == never || setting.Bytes == 0 {
			setting.Mode = recommender.SettingFixed
		}
		if highest.isCapped(limit) {
			return capped(setting, highest)
		}
	}
	if follows {
		setting.Mode, setting.ReadAtStart = recommender.SettingFollows, e.reloads != withLimit
	}
	return setting
}

// capped returns the setting for a share of the limit that has reached its maximum, such as 25 % but at most 8 GiB under a limit of 64 GiB.
// More memory does not raise such a setting, so it counts as fixed.
//
// A much lower limit would shrink it though, perhaps below the data that it holds. So the least memory for it, FloorBytes, is just under
// the limit at which the share reaches the maximum. Below that limit the setting follows the limit again, and usage decides how far both
// may fall.
func capped(setting recommender.Setting, c settingValue) recommender.Setting {
	const justUnder = 0.9
	setting.Mode = recommender.SettingFixed
	setting.Heap = false // Its option takes no amount, so there is no value to advise.
	if setting.Bytes > 0 {
		setting.FloorBytes = max(setting.FloorBytes, int64(min(justUnder*float64(c.most)/c.share, float64(size.MaxMemoryBytes))))
	}
	return setting
}

// RanOutOfMemory reports whether an engine of a container has exited for lack of memory within its setting. The container may be nil. The
// signs are a known termination message, or the engine's exit code. Some engines use that code only with an option such as
// -XX:+ExitOnOutOfMemoryError, which the container must then have.
func (s Set) RanOutOfMemory(c *Container, end *corev1.ContainerStateTerminated) bool {
	return c != nil && slices.ContainsFunc(s, func(e *Engine) bool {
		hasOption := e.exitOption == "" || slices.Contains(c.exitOptions, e) || slices.Contains(c.exitOptions, e.runtime)
		hasMessage := slices.ContainsFunc(e.exitMessages, func(message string) bool { return strings.Contains(end.Message, message) })
		hasExitCode := hasOption && e.ExitCode != 0 && end.ExitCode == e.ExitCode
		return (hasMessage || hasExitCode) && (&evidence{Container: *c}).specOf(e) != nil
	})
}
