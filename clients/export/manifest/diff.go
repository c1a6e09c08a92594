package manifest

import (
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// Diff returns a change of a file as a unified diff in UTF-8, without the lines that name the file.
func Diff(change gitops.Change) (string, error) {
	before, err := yamledit.Parse(change.Before)
	if err != nil {
		return "", err
	}
	after, err := yamledit.Parse(change.After)
	if err != nil {
		return "", err
	}
	diff, err := udiff.ToUnified("", "", before.Text(), changedLines(before.Text(), after.Text()), udiff.DefaultContextLines)
	return diff[max(0, strings.Index(diff, "@@")):], err
}

// changedLines returns the differences between two texts. The diff library's own comparison gives up if there are many changes, and then
// reports all lines between them as replaced. An export only changes values and adds lines, so a simple rule is enough: each old line
// corresponds to the next new line with the same key.
//
// Both texts are walked from the top. New lines that are skipped on the way to the corresponding line count as inserted. If an old line has
// no corresponding line, the whole rest of the text counts as replaced.
func changedLines(before, after string) (edits []udiff.Edit) {
	// rest has the new lines that no old line corresponds to yet, and at is the offset of the present old line.
	rest, at := slices.Collect(strings.Lines(after)), 0
	// add replaces the old text from at to end with some lines.
	add := func(end int, lines []string) {
		if len(edits) == 0 || edits[len(edits)-1].End < at { // Git shows adjacent changes as one.
			edits = append(edits, udiff.Edit{Start: at})
		}
		last := &edits[len(edits)-1]
		last.End, last.New = end, last.New+strings.Join(lines, "")
	}
	for line := range strings.Lines(before) {
		i := slices.IndexFunc(rest, func(other string) bool { return mayBecome(line, other) })
		if i < 0 {
			break
		}
		if rest[i] != line {
			add(at+len(line), rest[:i+1])
		} else if i > 0 {
			add(at, rest[:i])
		}
		rest, at = rest[i+1:], at+len(line)
	}
	if len(rest) > 0 || at < len(before) {
		add(len(before), rest)
	}
	return edits
}

// mayBecome reports whether other may be the edited form of line: the two are equal, or have the same indentation and the same key. The key
// may come later in other, because an edit can insert a field before it in a map such as {cpu: 1}.
func mayBecome(line, other string) bool {
	key, _, hasKey := strings.Cut(line, ":")
	word := strings.TrimLeft(key, " {[-")
	return line == other || (hasKey && strings.HasPrefix(other, key[:len(key)-len(word)]) && strings.Contains(other, word+":"))
}
