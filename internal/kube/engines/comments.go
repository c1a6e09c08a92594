package engines

import "strings"

// withoutComments returns a text without the comments of shells, INI files and XML. It takes linear time. A regular expression would take
// quadratic time for a text with many "<!--" that are never closed.
func withoutComments(text string) string {
	var plain strings.Builder
	// A "<!--" after lastXMLEnd is never closed, and so is no comment. The text before the index kept has been copied or dropped.
	lastXMLEnd, kept := strings.LastIndex(text, "-->"), 0
	for at := 0; at < len(text); {
		rest := text[at:]
		var length int
		switch {
		case startsLineComment(text, at):
			line, _, _ := strings.Cut(rest, "\n")
			length = len(line)
		case strings.HasPrefix(rest, "<!--") && at+len("<!--") <= lastXMLEnd:
			inside, _, _ := strings.Cut(rest[len("<!--"):], "-->")
			length = len("<!--") + len(inside) + len("-->")
		default:
			at++
			continue
		}
		plain.WriteString(text[kept:at])
		at += length
		kept = at
	}
	if kept == 0 {
		return text
	}
	plain.WriteString(text[kept:])
	return plain.String()
}

// startsLineComment reports whether the rest of a line is a comment from a position on. That is so for a "#" after a blank or at the start
// of a line, and for a ";" with only blanks before it in its line.
func startsLineComment(text string, at int) bool {
	rest := text[at:]
	if strings.HasPrefix(rest, " #") || strings.HasPrefix(rest, "\t#") {
		return true
	}
	if at > 0 && text[at-1] != '\n' {
		return false
	}
	return rest[0] == '#' || strings.HasPrefix(strings.TrimLeft(rest, " \t"), ";")
}
