package engines

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"
)

// A setting may be in a command line, a script, or a file of any format. Nobody knows which file an engine reads in which way, so this
// reader looks for the name of an option in any text, and takes what follows for its value.

// option is a name under which an engine takes its setting.
type option struct {
	engine     *Engine
	name, key  string // the key is how normalize spells the name
	isShare    bool
	identifies bool // other programs do not have it
}

// mention is an option in a text. It keeps no more of the text than an amount, as that may have secrets.
type mention struct {
	*option

	value     string // an amount, a reference to a variable, or "" for anything else
	hasPrefix bool   // the name is the end of a longer one, as in loose-innodb-buffer-pool-size or REDIS_MAXMEMORY
}

// normalize makes the spellings of an option equal: --innodb-buffer-pool-size and INNODB_BUFFER_POOL_SIZE. It keeps the length.
func normalize(text string) string {
	bytes := []byte(text)
	for i, b := range bytes {
		if b == '_' {
			bytes[i] = '-'
		} else if 'A' <= b && b <= 'Z' {
			bytes[i] = b - 'A' + 'a'
		}
	}
	return string(bytes)
}

func keyOf(option string) string { return strings.TrimLeft(normalize(option), "-") }

var (
	lineEnds = strings.NewReplacer("\r", "\n", "\u00a0", " ", "\ufeff", "")
	comments = regexp.MustCompile(`(?m)(?:^|[ \t])#.*$|^[ \t]*;.*$|(?s:<!--.*?-->)`)
	// assignment matches what follows the name of an option: quotes, a sign such as = or the > of a tag, and the value. In a list of
	// YAML, that is the next item.
	assignment = regexp.MustCompile(`^[\\"']*\s*(?:[=:>,]|- )?[\s\\"']*((?:\$\(\w+\)|\$\{\w+\}|,\d|[^\s"',;<)}\]\\#&|])*)(?:[ \t]+((?i:[kmgt]i?b?|b|%|\d+))(?:[\s"'<]|$))?`)
	amountLike = regexp.MustCompile(`^(?:[\d.$].{0,40}|off)$`)
)

// clean returns a text without its comments. If that may be TOML with an option in a table, it returns each value under its whole name,
// such as a.b for b in [a].
func (s Set) clean(text string) string {
	const longestText, longestLine, mostTables = 64 << 10, 300, 1000 // These bound the depth of the tables, and so the parser's memory.
	text = lineEnds.Replace(strings.ReplaceAll(text, "\r\n", "\n"))
	plain := comments.ReplaceAllString(text, "")
	if len(plain) > longestText || strings.Count(plain, "[")+strings.Count(plain, "{") > mostTables || !s.namesTable(normalize(plain)) ||
		slices.ContainsFunc(strings.Split(plain, "\n"), func(line string) bool { return len(line) > longestLine }) {
		return plain
	}
	var tables map[string]any
	if toml.Unmarshal([]byte(plain), &tables) != nil {
		return plain
	}
	var flat strings.Builder
	flatten(&flat, "", tables)
	return flat.String()
}

// namesTable reports whether a normalized text has the innermost table of any option.
func (s Set) namesTable(text string) bool {
	for _, e := range s {
		for _, o := range e.options {
			if names := strings.Split(o.key, "."); len(names) > 1 && strings.Contains(text, names[len(names)-2]) {
				return true
			}
		}
	}
	return false
}

func flatten(out *strings.Builder, prefix string, table map[string]any) {
	for _, key := range slices.Sorted(maps.Keys(table)) {
		value := table[key]
		if inner, ok := value.(map[string]any); ok {
			flatten(out, prefix+key+".", inner)
		} else {
			fmt.Fprintf(out, "%s%s = %v;\n", prefix, key, value)
		}
	}
}

// scan returns the mentions of all options in a text without comments, by option and then in the order of the text. Within one
// text, an amount wins over a share.
func (s Set) scan(text string) (found []mention) {
	normal := normalize(text)
	for _, e := range s {
		for _, o := range e.options {
			if table := strings.TrimSuffix(o.key, path.Ext(o.key)); table != o.key && strings.Contains(normal, "["+table+"]") {
				found = append(found, mention{option: o}) // The text is no valid TOML, or clean would have removed its tables.
			}
			for at := 0; ; {
				i := strings.Index(normal[at:], o.key)
				if i < 0 {
					break
				}
				before := normal[:at+i]
				at += i + len(o.key)
				isOther := len(o.key) == 1 && !strings.HasSuffix(text[:at], o.name) // -m is not -M
				if m, ok := o.read(before, text[at:]); ok && !isOther {
					found = append(slices.DeleteFunc(found, func(other mention) bool { return other == m }), m)
				}
				if len(found) > maxMentions {
					return append(found[:maxMentions], mention{option: o})
				}
			}
		}
	}
	amounts := slices.DeleteFunc(slices.Clone(found), func(m mention) bool { return m.isShare || m.value == "0" })
	return slices.DeleteFunc(found, func(share mention) bool {
		return share.isShare && slices.ContainsFunc(amounts, func(m mention) bool { return m.engine == share.engine })
	})
}

// lastOfEach returns the last mention of each option, which is the one that counts on a command line.
func lastOfEach(mentions []mention) (last []mention) {
	for _, m := range mentions {
		last = append(slices.DeleteFunc(last, func(earlier mention) bool { return earlier.option == m.option && earlier.hasPrefix == m.hasPrefix }), m)
	}
	return last
}

// maxMentions bounds what is kept of one text. A text with more is no configuration.
const maxMentions = 100

// read returns the mention between two parts of a text, and false if the option's name is only a part of another word.
func (o *option) read(before, after string) (mention, bool) {
	const shortestSuffix = 6
	isLetter := func(b byte) bool { return 'a' <= b|0x20 && b|0x20 <= 'z' }
	endsInWord := func(text string) bool {
		return text != "" && (isLetter(text[len(text)-1]) || '0' <= text[len(text)-1] && text[len(text)-1] <= '9')
	}
	m := mention{option: o, hasPrefix: endsInWord(strings.TrimSuffix(before, "-"))}
	continues := after != "" && (isLetter(after[0]) || strings.ContainsRune("-_.", rune(after[0])))
	isReference := strings.HasSuffix(before, "</") || strings.HasSuffix(strings.TrimRight(before, "({"), "$")
	if continues || isReference || endsInWord(before) || m.hasPrefix && len(o.key) < shortestSuffix {
		return m, false
	}
	parts := assignment.FindStringSubmatch(after[:min(len(after), 200)])
	if value := strings.TrimSpace(parts[1] + " " + parts[2]); amountLike.MatchString(value) {
		m.value = strings.Clone(value)
	}
	return m, true
}

// claim is how much memory an engine is told to use. With neither an amount nor a share, it has no maximum.
type claim struct {
	option *option // nil for the default
	bytes  int64
	share  float64 // of the limit
}

// claim reads a value of the option.
func (o *option) claim(value string) (claim, bool) {
	number, isPercent := strings.CutSuffix(value, "%")
	share, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	switch {
	case value == "off":
		return claim{option: o}, !o.isShare
	case isPercent, o.isShare && share > 1: // Some engines take a percentage, and others a fraction.
		return claim{option: o, share: share / 100}, err == nil && share > 0 && share <= 100
	case o.isShare, o.engine.unit == 1 && share > 0 && share < 1:
		return claim{option: o, share: share}, err == nil && share > 0
	}
	bytes, ok := parseAmount(value, o.engine.unit, o.engine.decimalUnits)
	return claim{option: o, bytes: bytes}, ok && (bytes == 0 || isPlausible(bytes))
}

var amountPattern = regexp.MustCompile(`^(\d*\.?\d+) ?(([kmgt])i?b?|b)?$`)

// parseAmount reads an amount as engines write it. A bare number counts units. Prefixes are powers of 1024, except in some suffixes.
func parseAmount(text string, unit int64, decimal []string) (bytes int64, ok bool) {
	parts := amountPattern.FindStringSubmatch(strings.ToLower(text))
	if parts == nil {
		return 0, false
	}
	factor, base := float64(unit), 1024.0
	if slices.Contains(decimal, parts[2]) {
		base = 1000
	}
	if parts[2] != "" {
		factor = math.Pow(base, float64(strings.Index("bkmgt", cmp.Or(parts[3], "b"))))
	}
	number, _ := strconv.ParseFloat(parts[1], 64) // only digits match
	return int64(min(number*factor, math.MaxInt64/4)), true
}
