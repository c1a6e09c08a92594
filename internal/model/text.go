package model

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The longest texts that are read, in characters. The API carries 1,000 services in an answer of 4 MiB.
const (
	MaxNameLength    = 253
	MaxProblemLength = 1024
)

// Replacement stands for what is not valid UTF-8, which the API cannot carry.
const Replacement = "\uFFFD"

// ValidName reports whether the API can carry the name of a service, and a terminal can show it.
func ValidName(name string) bool {
	return utf8.ValidString(name) && name != "" && utf8.RuneCountInString(name) <= MaxNameLength && !strings.ContainsFunc(name, unicode.IsControl)
}

// ValidText returns valid UTF-8 of at most the given number of characters.
func ValidText(text string, length int) string {
	text = strings.ToValidUTF8(text, Replacement)
	if len(text) <= length {
		return text
	}
	return fmt.Sprintf("%.*s", length, text)
}
