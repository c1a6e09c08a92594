package engines

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file searches the environment variables of a container for the memory setting of its engine (its database or runtime), such as
// JAVA_OPTS=-Xmx2g. It also expands references such as $(HEAP), because a command often takes the setting from a variable.
//
// A Set lists the known engines. A mention is a place that names an option of an engine, with its value. A hint is a value that looks like
// a memory setting of any program. r.spend takes a cost from the budget that limits the work for one pod, and returns false when that is
// used up.

// readEnvironment adds to c what the variables of a container say about engines. It returns the variables whose value is written in the
// spec.
func (r *podReader) readEnvironment(c *Container, container *corev1.Container) map[string]string {
	s, values := r.set, map[string]string{}
	for _, from := range container.EnvFrom {
		if ref := from.ConfigMapRef; ref != nil {
			c.references = append(c.references, reference{configMap: ref.Name, asVariables: true, prefix: from.Prefix, optional: isTrue(ref.Optional)})
		}
		if from.SecretRef != nil && isConfiguration(from.SecretRef.Name) {
			c.hasSecret = true
		}
	}
	for _, v := range container.Env {
		if !r.spend(c, itemCost+len(v.Name)+len(v.Value)) {
			continue
		}
		switch from := v.ValueFrom; {
		case from == nil:
			values[v.Name] = r.expand(c, v.Value, values)
			found := s.readVariable(v.Name, values[v.Name])
			found.mentions = s.inVariable(v.Name, lastOfEach(found.mentions))
			c.add(found)
		case from.ConfigMapKeyRef != nil:
			// The value is not known yet. A reference to the variable stands in for it, and is expanded once the ConfigMap has been read.
			ref := from.ConfigMapKeyRef
			c.add(s.readVariable(v.Name, "${"+v.Name+"}"))
			c.references = append(c.references,
				reference{configMap: ref.Name, keys: []string{ref.Key}, asVariables: true, variable: v.Name, optional: isTrue(ref.Optional)})
		case from.ResourceFieldRef != nil && strings.HasSuffix(from.ResourceFieldRef.Resource, ".memory"):
			// The variable gets the container's memory from the downward API. If it is an option of an engine, the setting is all of the
			// limit. Otherwise a script may compute a setting from it, which the hint "$" records.
			c.add(s.readVariable(v.Name, "100%"))
			c.knowsLimit, c.hints = true, append(c.hints, "$")
		case from.SecretKeyRef != nil:
			// Secrets are never read. "$" stands for a value that is unknown.
			secret := s.readVariable(v.Name, "$")
			c.add(secret)
			c.mentions = append(c.mentions, s.hiddenIn(v.Name)...)
			c.hasSecret = c.hasSecret || len(secret.engines) > 0
		}
	}
	return values
}

func isTrue(b *bool) bool { return b != nil && *b }

// readVariable returns what a variable says about engines. It searches "NAME=value", because the option may be the name, as in
// REDIS_MAXMEMORY=2g, or be inside the value, as in JAVA_OPTS=-Xmx2g.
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

// mayBeOverridden reports whether any variable wins over the engine's command line.
func (e *Engine) mayBeOverridden() bool {
	return len(e.overridingVariables) > 0 || (e.runtime != nil && e.runtime.mayBeOverridden())
}

// inVariable returns a copy of the mentions that were found in the variable of a name. If that variable wins over an engine's command line,
// as _JAVA_OPTIONS does, the mentions of that engine are marked as overriding.
func (s Set) inVariable(name string, mentions []mention) []mention {
	mentions = slices.Clone(mentions)
	for _, e := range s {
		if !slices.Contains(e.overridingVariables, name) {
			continue
		}
		for i, m := range mentions {
			if m.engine == e || m.engine == e.runtime {
				mentions[i].overrides = true
			}
		}
	}
	return mentions
}

// hiddenIn is for a variable whose value cannot be read, such as one from a Secret. It returns a mention without a value for each engine
// whose command line that variable may override, which makes the engine's setting unknown.
func (s Set) hiddenIn(name string) (mentions []mention) {
	for _, e := range s {
		if slices.Contains(e.overridingVariables, name) {
			mentions = append(mentions, mention{option: &option{engine: e}, overrides: true})
		}
	}
	return mentions
}

// expand replaces the references to variables that have a value, as far as the budget allows. Without the budget, a chain such as
// B=$(A)$(A), C=$(B)$(B) would double the text with each variable.
func (r *podReader) expand(c *Container, text string, values map[string]string) string {
	return expand(text, func(name string) string {
		if !r.spend(c, len(values[name])) {
			return ""
		}
		return values[name]
	})
}

// expand replaces the references to those variables for which valueOf returns a value.
func expand(text string, valueOf func(name string) string) string {
	if !strings.Contains(text, "$") {
		return text
	}
	var expanded strings.Builder
	for {
		at := strings.IndexByte(text, '$')
		if at < 0 {
			expanded.WriteString(text)
			return expanded.String()
		}
		name, length := cutReference(text[at:])
		end := at + max(length, 1)
		if value := valueOf(name); value != "" && length > 0 {
			expanded.WriteString(text[:at])
			expanded.WriteString(value)
		} else {
			expanded.WriteString(text[:end])
		}
		text = text[end:]
	}
}

// cutReference returns the name in $NAME, $(NAME) or ${NAME} at the start of a text, and the length of that reference, or 0 if there is none.
func cutReference(text string) (name string, length int) {
	if len(text) < 2 || text[0] != '$' {
		return "", 0
	}
	start, closing := 1, ""
	switch text[1] {
	case '(':
		start, closing = 2, ")"
	case '{':
		start, closing = 2, "}"
	}
	end := start
	for end < len(text) && isInName(text[end]) {
		end++
	}
	if end == start || !strings.HasPrefix(text[end:], closing) {
		return "", 0
	}
	return text[start:end], end + len(closing)
}

func isInName(b byte) bool { return isLetter(b) || isDigit(b) || b == '_' }
