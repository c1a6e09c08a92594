// Package page keeps responses below the 4 MiB that gRPC clients accept by default.
package page

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
)

// MaxBytes is the most that the items of a response take together.
const MaxBytes = 3 << 20

// itemOverhead is the most bytes that protobuf adds to an item of a repeated field, for its tag and its length.
const itemOverhead = 6

// Fit returns the first items that fit into maxBytes, and at least one, so that paging makes progress.
func Fit[M proto.Message](items []M, maxBytes int) []M {
	for i, item := range items {
		maxBytes -= proto.Size(item) + itemOverhead
		if maxBytes < 0 {
			return items[:max(i, 1)]
		}
	}
	return items
}

// FitLines returns the first lines that fit into maxBytes, each shortened to 16 KiB. If any are left out, it adds a line such as "and 3
// more".
func FitLines(lines []string, maxBytes int) []string {
	const maxLineBytes = 16 << 10
	lines = slices.Clone(lines)
	for i := range lines {
		lines[i] = phrase.Shorten(lines[i], maxLineBytes)
		maxBytes -= len(lines[i]) + itemOverhead
		if maxBytes < 0 {
			return append(lines[:i], fmt.Sprintf("and %d more", len(lines)-i))
		}
	}
	return lines
}
