package engines

import (
	"cmp"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/recommender"
)

// Spec is what the command, arguments and environment of a container say about its engine. It keeps none of their text, which may
// have secrets.
type Spec struct {
	engine  *Engine
	option  string  // that has the value, if it is not the engine's usual one
	bytes   int64   // of a fixed value
	share   float64 // of the limit
	derived bool    // the value is computed from the limit, in a way that is unknown
	exits   bool    // the engine's exit code means that it has run out of memory
}

// Match returns the engine that a container runs, or nil. It has one of the engine's programs, images or options.
func (s Set) Match(c *corev1.Container) *Spec {
	command := commandOf(c)
	image, _, _ := strings.Cut(path.Base(c.Image), ":")
	image, _, _ = strings.Cut(image, "@")
	var named *Spec
	for _, e := range s {
		isNamed := slices.Contains(e.images, image) ||
			slices.ContainsFunc(command.words[command.firstArgument:], func(word string) bool { return slices.Contains(e.programs, path.Base(word)) })
		options := e.options
		if isNamed {
			options = slices.Concat(options, e.shortOptions)
		}
		hasExitOption := e.exitOption != "" && slices.Contains(command.words, e.exitOption)
		spec := &Spec{engine: e, exits: e.ExitCode != 0 && (e.exitOption == "" || hasExitOption)}
		if spec.read(command, options) { // an option says more than a name, which a client of the engine may have too
			return spec
		}
		if named == nil && (isNamed || hasExitOption) {
			named, spec.share = spec, e.defaultShare
		}
	}
	return named
}

// read takes the setting from a command, and reports whether that has one. An amount wins over a share, and a later one over an earlier.
func (s *Spec) read(c command, options []string) (found bool) {
	for _, value := range c.values(s.engine.shareOptions) {
		if share, err := strconv.ParseFloat(value.text, 64); err == nil && share > 0 && share <= 100 {
			if share >= 1 { // some engines take a percentage, and others a fraction
				share /= 100
			}
			s.option, s.share, found = value.option, share, true
		}
	}
	for _, value := range c.values(options) {
		bytes, ok := parseAmount(value.text, s.engine.unit)
		isComputed := strings.HasPrefix(value.text, "$")
		if ok || isComputed {
			s.option, s.share, s.bytes, s.derived, found = "", 0, bytes, isComputed && c.knowsLimit, true
		}
	}
	return found
}

// Setting returns the engine's setting under a memory limit, which is 0 if there is none.
func (s *Spec) Setting(limit int64) recommender.Setting {
	e := s.engine
	setting := e.newSetting(cmp.Or(s.option, e.setting), s.bytes+int64(s.share*float64(limit)), limit)
	switch {
	case s.share > 0 || s.derived:
		setting.Mode, setting.ReadAtStart = recommender.SettingFollows, e.reloads != withLimit
	case e.reloads == never && s.bytes > 0:
		setting.Mode = recommender.SettingFixed
	}
	return setting
}

// RanOutOfMemory reports whether the engine has exited for lack of memory within its setting. The spec may be nil.
func (s *Spec) RanOutOfMemory(end *corev1.ContainerStateTerminated) bool {
	if s == nil {
		return false
	}
	return s.exits && end.ExitCode == s.engine.ExitCode ||
		slices.ContainsFunc(s.engine.exitMessages, func(message string) bool { return strings.Contains(end.Message, message) })
}

// command is the words of a container's environment, and then of its command and arguments. Those may be a script for a shell.
type command struct {
	words         []string
	firstArgument int
	knowsLimit    bool // a variable has the memory limit
}

var variable = regexp.MustCompile(`\$(\w+|\(\w+\)|\{\w+\})`)

func commandOf(container *corev1.Container) (c command) {
	const longestValue = 4 << 10 // variables that refer to each other could otherwise grow exponentially
	values := map[string]string{}
	expand := func(text string) string {
		return variable.ReplaceAllStringFunc(text, func(reference string) string { return cmp.Or(values[strings.Trim(reference, "$(){}")], reference) })
	}
	for _, v := range container.Env {
		if from := v.ValueFrom; from != nil {
			c.knowsLimit = c.knowsLimit || from.ResourceFieldRef != nil && strings.HasSuffix(from.ResourceFieldRef.Resource, ".memory")
			continue
		}
		value := expand(v.Value[:min(len(v.Value), longestValue)])
		values[v.Name] = value[:min(len(value), longestValue)]
		c.words = append(append(c.words, v.Name), strings.FieldsFunc(values[v.Name], isSeparator)...)
	}
	c.firstArgument = len(c.words)
	for _, argument := range slices.Concat(container.Command, container.Args) {
		c.words = append(c.words, strings.FieldsFunc(expand(argument), isSeparator)...)
	}
	return c
}

func isSeparator(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`"';&|\`, r) }

type value struct{ option, text string }

// values returns what follows any of the options, by option and then in the order of the words: in the same word, after "=", or as the next word.
func (c command) values(options []string) (found []value) {
	for _, option := range options {
		name := normalize(option)
		for i, word := range c.words {
			rest, ok := strings.CutPrefix(normalize(word), name)
			if ok && rest == "" && i+1 < len(c.words) {
				rest = c.words[i+1]
			}
			if ok {
				found = append(found, value{option, strings.TrimPrefix(rest, "=")})
			}
		}
	}
	return found
}

// normalize makes the spellings of an option equal: --innodb-buffer-pool-size and innodb_buffer_pool_size.
func normalize(option string) string {
	return strings.ReplaceAll(strings.TrimLeft(option, "-"), "_", "-")
}

var amountPattern = regexp.MustCompile(`^(\d+(?:\.\d+)?)(?:([kmgt])i?)?(b?)$`)

// parseAmount reads an amount as engines write it. Their prefixes are powers of 1024, and a bare number counts units.
func parseAmount(text string, unit int64) (bytes int64, ok bool) {
	parts := amountPattern.FindStringSubmatch(strings.ToLower(text))
	if parts == nil {
		return 0, false
	}
	if parts[2] != "" || parts[3] != "" {
		unit = map[string]int64{"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}[parts[2]]
	}
	number, _ := strconv.ParseFloat(parts[1], 64) // only digits match
	return int64(min(number*float64(unit), math.MaxInt64/4)), true
}
