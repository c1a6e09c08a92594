package engines

import (
	"regexp"
	"strings"
)

// A container may run an engine, such as a database, for which Tidemark has no description. Lowering its memory below its configured cache
// would get it killed. So this file looks for hints: numbers that are assigned to names like those of memory settings, as in "cache_size =
// 2G".
//
// The names are found without a regular expression, which takes up to a second for a large pod, and all other pods would wait for that.

// hintNames describe how the names of memory settings begin: with a first word and then one of its second words, directly or after one
// character. So "max" and "mem" match both maxmemory and max-memory.
var hintNames = []struct {
	first   string
	seconds []string
}{
	{"heap", []string{""}},
	{"buffer", []string{"pool"}},
	{"max", []string{"mem"}},
	{"memory", wordsAfterMemory},
	{"mem", wordsAfterMemory},
	{"cache", []string{"size", "mem", "capacity"}},
}

var (
	wordsAfterMemory = []string{"limit", "size", "max", "quota", "budget", "ratio", "percent", "mb"}
	// hintValue matches a number other than 0 with an optional unit, or the "$" that begins a reference to a variable.
	hintValue = regexp.MustCompile(`^["']?(\$|0?\.?[1-9][\d.]{0,20}(?:%|[kmgt]i?b?)?)`)
)

// hintsIn returns the values of the first hints in a text, such as "2g" for "cache_size = 2G". It first normalizes the text to lower case,
// with "-" for "_". At each position it then looks for an option such as --memory, or for one of hintNames. rest is the text from the value
// on, or "" if neither is there.
func hintsIn(text string) (values []string) {
	const most, longestText = 10, 64 << 10
	text = strings.ReplaceAll(normalize(text[:min(len(text), longestText)]), "\n", " ")
	wordEnd := 0 // where the last word with such a name ends; skipping to there keeps the search linear
	for at := 0; at < len(text) && len(values) < most; at++ {
		rest := afterHintOption(text, at)
		if length := hintNameLength(text[at:]); length > 0 && at+length > wordEnd {
			rest = strings.TrimLeft(text[at+length:], "abcdefghijklmnopqrstuvwxyz.-")
			wordEnd = len(text) - len(rest)
			rest = afterSign(rest)
		}
		if rest == "" {
			continue
		}
		if match := hintValue.FindStringSubmatch(rest[:min(len(rest), longestAmount)]); match != nil {
			values = append(values, strings.Clone(match[1]))
			at = len(text) - len(rest) + len(match[0]) - 1
		}
	}
	return values
}

// hintNameLength returns the length of the name from hintNames with which a text begins, or 0 if there is none.
func hintNameLength(text string) int {
	for _, name := range hintNames {
		if text[0] != name.first[0] || !strings.HasPrefix(text, name.first) {
			continue
		}
		for _, second := range name.seconds {
			for end := len(name.first); end <= min(len(name.first)+1, len(text)); end++ {
				if strings.HasPrefix(text[end:], second) {
					return end + len(second)
				}
			}
		}
	}
	return 0
}

// afterHintOption returns the text from the value on if an option such as --memory or -Xms begins at a position, and otherwise "".
func afterHintOption(text string, at int) string {
	if text[at] != '-' {
		return ""
	}
	for _, name := range []string{"-memory", "-cache"} {
		if rest, ok := strings.CutPrefix(text[at:], name); ok {
			return afterSign(rest)
		}
	}
	if rest, ok := strings.CutPrefix(text[at:], "-xms"); ok {
		return rest
	}
	if rest, ok := strings.CutPrefix(text[at:], "-xmx="); ok && at > 0 && isLetter(text[at-1]) { // as in JAVA_XMX
		return rest
	}
	return ""
}

// afterSign returns a text without the equals signs and spaces at its start, or "" if it has none.
func afterSign(text string) string {
	rest := strings.TrimLeft(text, "= ")
	if len(rest) == len(text) {
		return ""
	}
	return rest
}

// FindHint returns the words of a text that look like a memory setting with its value, or "". It returns as few words as possible, because
// the rest of the text may be secret.
func FindHint(text string) string {
	const mostWords = 3 // as in "cache_size = 2G"
	if len(hintsIn(text)) == 0 {
		return ""
	}
	words := strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune(" \t\r\n,;&?", c) })
	for count := 1; count <= mostWords; count++ {
		for end := count; end <= len(words); end++ {
			if part := strings.Join(words[end-count:end], " "); len(hintsIn(part)) > 0 {
				return part
			}
		}
	}
	return ""
}
