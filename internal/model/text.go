package model

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The longest names and descriptions of problems that are read from the database, in characters. They are limited because an answer of the
// API has to carry 1,000 services in 4 MiB.
const (
	MaxNameLength    = 253
	MaxProblemLength = 1024
)

// Replacement stands for what is not valid UTF-8, which the API cannot carry.
const Replacement = "\uFFFD"

// ValidName reports whether the API can carry the name of a service, and a terminal can show it.
func ValidName(name string) bool {
	return utf8.ValidString(name) && name != "" && utf8.RuneCountInString(name) <= MaxNameLength && !HasControl(name)
}

// HasControl reports whether a text has a control character. It runs for every sample of usage, so it skips printable ASCII without
// decoding it.
func HasControl(text string) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return strings.ContainsFunc(text[i:], unicode.IsControl)
		}
	}
	return false
}

// ValidText returns valid UTF-8 of at most the given number of characters.
func ValidText(text string, length int) string {
	text = strings.ToValidUTF8(text, Replacement)
	if len(text) <= length {
		return text
	}
	return fmt.Sprintf("%.*s", length, text)
}
