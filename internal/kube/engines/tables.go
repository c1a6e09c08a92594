package engines

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// The memory settings of databases and runtimes (engines) are found by searching texts for the names of their options. A Set is the list of
// known engines. A normalized text is in lower case, with "-" for "_".
//
// In a TOML file, the option a.b may be written as b under the table header [a]. A search for the option's name would miss that. So this
// file rewrites TOML with the whole name before each value.

// withoutTables returns each value of a TOML file under its whole name, such as a.b for b in [a]. It returns the text as it is if that
// is no TOML, has no table of any option, or is too large for the parser.
func (s Set) withoutTables(text string) string {
	const longestText, mostGrowth = 64 << 10, 8
	if len(text) > longestText || !s.namesTable(normalize(text)) || !hasSimpleKeys(text) {
		return text
	}
	var tables map[string]any
	if toml.Unmarshal([]byte(text), &tables) != nil {
		return text
	}
	var flat strings.Builder
	flatten(&flat, "", tables)
	if flat.Len() > mostGrowth*len(text) {
		return text
	}
	return flat.String()
}

// namesTable reports whether a normalized text contains the name of the innermost table of any option, such as "block-cache" for
// storage.block-cache.capacity. That is a cheap test of whether parsing is worthwhile.
func (s Set) namesTable(text string) bool {
	for _, e := range s {
		for _, o := range e.options {
			if o.table != "" && strings.Contains(text, o.innermostTable()) {
				return true
			}
		}
	}
	return false
}

func (o *option) innermostTable() string { return o.table[strings.LastIndex(o.table, ".")+1:] }

// hasUnreadTable reports whether a normalized text still has the option's table, as a header or inline. withoutTables has then failed to
// rewrite the text, so the option may be set in it without being found.
func (o *option) hasUnreadTable(text string) bool {
	if o.table == "" || !strings.Contains(text, o.innermostTable()) {
		return false
	}
	return strings.Contains(text, "["+o.table+"]") || strings.Contains(text, o.innermostTable()+" = {")
}

// hasSimpleKeys reports whether the whole name of each key in a TOML file is short, and the file is not packed with parts of names. The
// parser spells out that name for every part of every key, so a few kilobytes of nested tables would take it gigabytes.
//
// It skips strings and comments, and cuts the rest into pieces at brackets, "=", "," and line ends. It limits the length of each piece that
// is a key or a header, the dots in each piece and in the whole file, and the nesting of brackets.
func hasSimpleKeys(text string) bool {
	const longestKey, mostDots, deepest, bytesPerDot = 128, 5, 4, 16
	start, dots, depth := 0, 0, 0 // where the current piece begins, its dots, and the open brackets
	dotsLeft := 2 + len(text)/bytesPerDot
	for at := 0; at < len(text); at++ {
		switch text[at] {
		case '"', '\'':
			at += stringLength(text[at:]) - 1
			continue
		case '#':
			comment, _, _ := strings.Cut(text[at:], "\n")
			at += len(comment) - 1
			continue
		case '.':
			dots++
			dotsLeft--
			if dots > mostDots || dotsLeft < 0 {
				return false
			}
			continue
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		case '=', ',', '\n':
		default:
			continue
		}
		isHeader := text[at] == ']' && isLineStart(text, start)
		if (text[at] == '=' || isHeader) && at-start > longestKey {
			return false
		}
		if depth > deepest {
			return false
		}
		start, dots = at+1, 0
	}
	return true
}

// isLineStart reports whether only spaces and the brackets of a table's header come before a position in its line.
func isLineStart(text string, at int) bool {
	before := strings.TrimRight(text[:at], "[ \t")
	return len(before) < at && (before == "" || strings.HasSuffix(before, "\n"))
}

// stringLength returns the length of the TOML string with which a text begins, or that of the text if the string has no end.
func stringLength(text string) int {
	quote := text[:1]
	end := quote
	if triple := strings.Repeat(quote, 3); strings.HasPrefix(text, triple) {
		end = triple
	}
	for at := len(end); at < len(text); at++ {
		if text[at] == '\\' && quote == `"` {
			at++
			continue
		}
		if strings.HasPrefix(text[at:], end) { // A string of several lines may end in quotes of its own.
			return len(text) - len(strings.TrimLeft(text[at:], quote))
		}
	}
	return len(text)
}

// flatten writes a line such as "a.b = value;" for each value in a table and in the tables inside it.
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
