package engines

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// An engine is a database or a runtime, and a Set lists the known ones. This file finds the memory setting of an engine in a text, which
// may be a command line, a script, or a file of any format. It is unknown which file an engine reads in which way, so the code looks for
// the name of an option in any text, and takes what follows for its value. For "innodb_buffer_pool_size = 4G", the steps are:
//  1. option.scan finds the name, whatever its case, and with "_" or "-".
//  2. option.read checks that the name is not a part of another word.
//  3. assignedAmount skips the "=", and cuts out "4G". The option and this text form a mention.
//  4. parseValue later turns "4G" into bytes, as a settingValue.
//
// A mention with an empty value says that the option is there but cannot be read. It makes the engine's setting unknown.

// option is a name under which an engine takes its setting.
type option struct {
	engine     *Engine
	name, key  string // the key is how normalize spells the name
	table      string // what the key has before its last dot, which TOML may write as a [table] header
	isShare    bool   // its value is a share of the memory limit
	isMaximum  bool   // its value is the most bytes that such a share may come to
	identifies bool   // other programs do not have it, so it shows that the container runs this engine
}

func (o *option) isAmount() bool { return !o.isShare && !o.isMaximum }

// mention is a place in a text that names an option. It keeps nothing of the text but an amount, because the text may have secrets.
type mention struct {
	*option

	value     string // an amount, a reference to a variable, or "" for anything else
	hasPrefix bool   // the name is the end of a longer one, as in loose-innodb-buffer-pool-size or REDIS_MAXMEMORY
	overrides bool   // it is in a variable that wins over the command line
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

// lineEnds turns carriage returns into line feeds and non-breaking spaces into plain ones, and removes byte-order marks.
var lineEnds = strings.NewReplacer("\r", "\n", "\u00a0", " ", "\ufeff", "")

// clean returns a text without its comments, and with the keys in TOML tables rewritten to their whole names.
func (s Set) clean(text string) string {
	return s.withoutTables(withoutComments(lineEnds.Replace(strings.ReplaceAll(text, "\r\n", "\n"))))
}

// scan returns the mentions of all options in a text without comments, by option and then in the order of the text. Within one
// text, an amount wins over a share.
func (s Set) scan(text string) (found []mention) {
	normal := normalize(text)
	for _, e := range s {
		var own []mention
		for _, o := range e.options {
			own = append(own, o.scan(text, normal)...)
		}
		if slices.ContainsFunc(own, func(m mention) bool { return m.isAmount() && m.value != "0" }) {
			own = slices.DeleteFunc(own, func(m mention) bool { return m.isShare })
		}
		found = append(found, own...)
	}
	return found
}

// scan returns the different mentions of the option in a text, which is also given in its normalized form.
func (o *option) scan(text, normal string) (found []mention) {
	// The option may be in a TOML table that could not be parsed. A mention without a value makes the setting unknown.
	if o.hasUnreadTable(normal) {
		found = append(found, mention{option: o})
	}
	for at := 0; ; {
		i := strings.Index(normal[at:], o.key)
		if i < 0 {
			return found
		}
		before := normal[:at+i]
		at += i + len(o.key)
		if len(o.key) == 1 && !strings.HasSuffix(text[:at], o.name) { // -m is not -M
			continue
		}
		m, ok := o.read(before, text[at:])
		if !ok {
			continue
		}
		// A repeated mention moves to the end, because the last one counts on a command line.
		found = append(slices.DeleteFunc(found, func(other mention) bool { return other == m }), m)
		if len(found) > maxValues {
			// There are too many values, so make the setting unknown by mentions without a value. It takes two of them, because lastOfEach
			// keeps the last mention with a prefix and the last one without. One real mention stays, as it may identify the engine.
			return []mention{found[0], {option: o}, {option: o, hasPrefix: true}}
		}
	}
}

// maxValues is how many different values a text may give to one option. With more, the option's value is unknown.
const maxValues = 32

// lastOfEach returns the last mention of each option, which is the one that counts on a command line.
func lastOfEach(mentions []mention) (last []mention) {
	for _, m := range mentions {
		last = append(slices.DeleteFunc(last, func(earlier mention) bool { return earlier.option == m.option && earlier.hasPrefix == m.hasPrefix }), m)
	}
	return last
}

func isLetter(b byte) bool { return 'a' <= b|0x20 && b|0x20 <= 'z' }

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

// read returns the mention for an occurrence of the option's name, given the text before and after the name. It returns false if the name
// is only a part of another word, or does not set the option.
func (o *option) read(before, after string) (mention, bool) {
	const shortestSuffix, longestAssignment = 6, 200
	endsInWord := func(text string) bool {
		return text != "" && (isLetter(text[len(text)-1]) || isDigit(text[len(text)-1]))
	}
	m := mention{option: o, hasPrefix: endsInWord(strings.TrimSuffix(before, "-"))}
	continues := after != "" && (isLetter(after[0]) || strings.ContainsRune("-_.", rune(after[0])))
	if continues || endsInWord(before) {
		return m, false
	}
	if m.hasPrefix && len(o.key) < shortestSuffix { // A short name ends many unrelated names.
		return m, false
	}
	if strings.HasSuffix(before, "</") || strings.HasSuffix(strings.TrimRight(before, "({"), "$") { // as in </name> or ${NAME}
		return m, false
	}
	m.value = strings.Clone(assignedAmount(after[:min(len(after), longestAssignment)]))
	return m, true
}

const (
	spaces        = " \t\n\f\r"
	quotes        = `\"'`
	longestAmount = 41
)

var unitPattern = regexp.MustCompile(`^(?i:[kmgt]i?b?|b|%|\d+)$`)

// assignedAmount returns the value in what follows the name of an option, or "" unless that looks like an amount. Before the value there
// may be quotes and a sign, such as = or the > of a tag. In a list of YAML, the value is the next item.
func assignedAmount(text string) string {
	text = strings.TrimLeft(strings.TrimLeft(text, quotes), spaces)
	if text != "" && strings.ContainsRune("=:>,", rune(text[0])) {
		text = text[1:]
	} else {
		text = strings.TrimPrefix(text, "- ")
	}
	text = strings.TrimLeft(text, spaces+quotes)
	// A value is a number, a reference to a variable, or "off".
	if text == "" || !strings.ContainsRune("0123456789.$o", rune(text[0])) {
		return ""
	}
	value := text[:valueLength(text)]
	// A unit may follow after blanks, as in "2 GB". Digits after blanks are kept too, so that "1 000" fails to parse instead of counting as
	// 1.
	if unit := strings.TrimLeft(text[len(value):], " \t"); len(value)+len(unit) < len(text) {
		if end := strings.IndexAny(unit, spaces+`"'<`); end >= 0 {
			unit = unit[:end]
		}
		if unitPattern.MatchString(unit) {
			value += " " + unit
		}
	}
	if len(value) > longestAmount || (value[0] == 'o' && value != "off") {
		return ""
	}
	return value
}

// valueLength returns the length of the value with which a text begins. It stops counting beyond longestAmount.
func valueLength(text string) int {
	at := 0
	for at < len(text) && at <= longestAmount {
		rest := text[at:]
		if _, length := cutReference(rest); length > 0 {
			at += length
			continue
		}
		separatesDigits := len(rest) > 1 && rest[0] == ',' && isDigit(rest[1])
		if !separatesDigits && strings.IndexByte(spaces+quotes+",;<)}]#&|", rest[0]) >= 0 {
			break
		}
		at++
	}
	return at
}

// settingValue is how much memory an engine is told to use. With neither an amount nor a share, the engine has no maximum.
type settingValue struct {
	option *option // nil for the default
	bytes  int64
	share  float64 // of the limit
	most   int64   // the maximum of the share in bytes, or 0
}

// under returns the value in bytes under a memory limit.
func (c settingValue) under(limit int64) int64 {
	if c.isCapped(limit) {
		return c.most
	}
	return c.bytes + int64(c.share*float64(limit))
}

// isCapped reports whether the value is a share that has reached its maximum under a memory limit.
func (c settingValue) isCapped(limit int64) bool {
	return c.most > 0 && int64(c.share*float64(limit)) >= c.most
}

// parseValue parses a value of the option, such as 2G, 50% or 0.25. For an option that counts bytes, a number between 0 and 1 can only be a
// share.
func (o *option) parseValue(value string) (settingValue, bool) {
	number, isPercent := strings.CutSuffix(value, "%")
	share, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	switch {
	case value == "off":
		return settingValue{option: o}, !o.isShare
	case isPercent, o.isShare && share > 1: // Some engines take a percentage, and others a fraction.
		return settingValue{option: o, share: share / 100}, err == nil && share > 0 && share <= 100
	case o.isShare, o.engine.unit == 1 && share > 0 && share < 1:
		return settingValue{option: o, share: share}, err == nil && share > 0
	}
	bytes, ok := parseAmount(value, o.engine.unit, o.engine.decimalUnits)
	return settingValue{option: o, bytes: bytes}, ok && (bytes == 0 || isPlausible(bytes))
}

var amountPattern = regexp.MustCompile(`^(\d*\.?\d+) ?(([kmgt])i?b?|b)?$`)

// parseAmount reads an amount as engines write it. A bare number is multiplied by unit. Suffixes such as k or mb are powers of 1024, except
// for those listed in decimal, which are powers of 1000.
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
