package engines

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// An engine is a database or a runtime with a memory setting of its own, such as a buffer pool. A Set is the list of known engines. The
// setting is often in a ConfigMap, which many containers may use. So this file works in two steps:
//  1. ReadConfigMap searches each key of a ConfigMap once, and keeps only what it has found.
//  2. gather combines those findings with the findings in one container's spec (Container). The result is the evidence, from which
//     Set.Match later chooses the engine and its setting.
//
// The findings in a text are called its signs. There are three kinds:
//   - engines: those that the text identifies, as the variable JAVA_OPTS identifies the JVM;
//   - mentions: options of known engines with their values, such as "innodb_buffer_pool_size = 4G";
//   - hints: values that look like a memory setting of any program, such as that in "cache_size = 2G".
//
// At most maxSigns are kept, which bounds memory and time. The evidence records what is missing from it, so that a setting can be reported
// as unknown: isIncomplete for what could not be read, and hasUnreadableFile for what was beyond maxSigns.

// reference is a use of a ConfigMap by a container.
type reference struct {
	configMap   string
	keys        []string // nil for all
	asVariables bool     // the keys become environment variables, and not mounted files
	variable    string   // for a configMapKeyRef, the name of the variable
	prefix      string   // for envFrom, what comes before each key in the name of its variable
	optional    bool
}

// ConfigMap is what the entries of a ConfigMap say about engines. Of the text it keeps only amounts such as "2G", because the rest may be
// secret.
type ConfigMap struct {
	Changed time.Time // when its data last changed

	entries      map[string]entry // only those that say anything
	keys         []string         // the keys of entries, sorted
	size         int              // the number of keys with text, including those that say nothing
	isUnreadable bool             // it says too much to be kept, and has no entries
}

// entry is what one key of a ConfigMap says.
type entry struct {
	signs

	amount   string // its whole value, if that looks like one
	isBinary bool   // it is binary data with the name of a configuration file, which may hide a setting
}

// ReadConfigMap reads the entries of a ConfigMap, each of which may become a file or a variable.
func (s Set) ReadConfigMap(data map[string]string, binary map[string][]byte) *ConfigMap {
	m, count := &ConfigMap{entries: map[string]entry{}, size: len(data)}, 0
	for key := range binary {
		if isConfiguration(key) {
			m.entries[key] = entry{isBinary: true}
		}
	}
	for key, value := range data {
		e := entry{signs: s.readVariable(key, value)}
		if len(value) < longestAmount {
			if _, ok := parseAmount(value, 1, nil); ok {
				e.amount = value
			}
		}
		if e.amount != "" || e.count() > 0 {
			m.entries[key] = e
			count += e.count()
		}
		if count+len(m.entries) > maxSigns {
			break
		}
	}
	if count+len(m.entries) > maxSigns {
		return &ConfigMap{isUnreadable: true}
	}
	m.keys = slices.Sorted(maps.Keys(m.entries))
	return m
}

// evidence is all that is known of a container, with its ConfigMaps.
type evidence struct {
	Container

	variables, files  []mention         // the mentions in variables from ConfigMaps, and those in files and init scripts
	amounts           map[string]string // the variables from ConfigMaps whose value is an amount, for expanding $(NAME)
	changed           time.Time         // the last change of a ConfigMap that may have the setting
	fileCount         int               // how many files the container gets from ConfigMaps
	added             int               // the number of entries and signs that ConfigMaps have brought
	hasData           bool              // the pod is stateful
	isIncomplete      bool              // a ConfigMap or a Secret that is out of reach may have the setting
	hasUnreadableFile bool              // its ConfigMaps say too much to be kept
}

// gather combines what a container's spec says with what its ConfigMaps say. find returns a ConfigMap by its name. If it returns nil,
// isAbsent says whether the ConfigMap does not exist, rather than that it cannot be read. operator has the configuration in the workload's
// custom resource, which counts like mounted files, or is nil.
func (s Set) gather(c *Container, find func(name string) (m *ConfigMap, isAbsent bool), operator *ConfigMap) *evidence {
	all := &evidence{Container: *c, amounts: map[string]string{}, isIncomplete: c.hasSecret, files: slices.Clone(c.scripts)}
	all.engines, all.hints = slices.Clone(c.engines), slices.Clone(c.hints)
	for _, ref := range c.references {
		m, isAbsent := find(ref.configMap)
		if m != nil {
			all.addConfigMap(s, m, ref)
			continue
		}
		if isAbsent && ref.optional {
			continue
		}
		all.isIncomplete = true
		if ref.asVariables {
			// The unreadable variable may be one that overrides an engine's command line, which makes that engine's setting unknown.
			all.variables = append(all.variables, s.hiddenIn(ref.variable)...)
		}
	}
	if operator != nil {
		all.addConfigMap(s, operator, reference{})
	}
	all.engines, all.hints, all.variables, all.files = distinct(all.engines), distinct(all.hints), distinct(all.variables), distinct(all.files)
	return all
}

// addConfigMap adds the entries of a ConfigMap that a reference selects, as variables or as files.
func (all *evidence) addConfigMap(s Set, m *ConfigMap, ref reference) {
	all.hasUnreadableFile = all.hasUnreadableFile || m.isUnreadable
	if !ref.asVariables {
		all.fileCount += cmp.Or(len(ref.keys), m.size)
	}
	keys := m.keys
	if ref.keys != nil {
		keys = slices.Sorted(slices.Values(ref.keys))
	}
	for _, key := range keys {
		e, ok := m.entries[key]
		if !ok {
			continue
		}
		all.added += 1 + e.count()
		if all.added > maxSigns {
			all.hasUnreadableFile = true
			return
		}
		if ref.asVariables {
			// The entry becomes a variable. inVariable marks its mentions if that variable wins over the command line.
			name := cmp.Or(ref.variable, key)
			all.add(signs{engines: e.engines, hints: e.hints})
			all.variables = append(all.variables, s.inVariable(ref.prefix+name, e.mentions)...)
			all.amounts[name] = e.amount
		} else {
			all.files = append(all.files, e.mentions...)
			all.isIncomplete = all.isIncomplete || e.isBinary
		}
		mayHaveSetting := len(e.mentions) > 0 || (e.amount != "" && ref.asVariables)
		if mayHaveSetting && m.Changed.After(all.changed) {
			all.changed = m.Changed
		}
	}
}
