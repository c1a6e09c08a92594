// Package markdown prints tables in the layout of docs/reference/evidence.md, so that results can be pasted there.
package markdown

import (
	"fmt"
	"io"
	"strings"
)

// Header begins a table with the names of its columns.
func Header(to io.Writer, names ...string) {
	Row(to, names...)
	fmt.Fprintln(to, "|"+strings.Repeat("---|", len(names)))
}

// Row prints one row of a table.
func Row(to io.Writer, cells ...string) {
	row := "| " + strings.Join(cells, " | ") + " |"
	fmt.Fprintln(to, strings.Join(strings.Fields(row), " ")) // An empty cell keeps one space.
}
