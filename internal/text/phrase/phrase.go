// Package phrase makes texts, lists and numbers fit into a message.
package phrase

import (
	"fmt"
	"strings"

	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// Shorten returns valid UTF-8, which the API requires, of at most maxBytes. A text that had to be cut ends in "…". That mark is added even
// if maxBytes is less than its three bytes.
func Shorten(text string, maxBytes int) string {
	const mark = "…"
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:max(0, maxBytes-len(mark))], "") + mark
}

// List names the first few items, and counts the others: "a, b and 1,204 more".
func List(items []string, most int) string {
	if len(items) <= most {
		return strings.Join(items, ", ")
	}
	return strings.Join(items[:most], ", ") + " and " + Number(len(items)-most) + " more"
}

// Number prints a number as people read it: 1,204.
func Number[N int | int32 | int64](n N) string {
	return message.NewPrinter(language.English).Sprint(n)
}

// Count returns a number with its noun: "1 service", "2 services".
func Count[N int | int32](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
