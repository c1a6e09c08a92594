package compat

import (
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

const module = "github.com/tidemark-project/tidemark"

var (
	// changedType matches a line of apidiff: the package if a module is compared, the old type and the new type.
	changedType = regexp.MustCompile(`^- (?:\.(/\S*?)\.)?[\w(*).]+: changed from (.+) to (.+)\n`)
	// typeName matches a word of a type. If that names a type in another package of the module, it has the package.
	typeName = regexp.MustCompile(`(?:(` + regexp.QuoteMeta(module) + `[\w/]*)\.)?(\w+)`)
)

// move is a type that is in another package now.
type move struct{ from, to, name string }

// findMoves returns the moves that explain a line of apidiff, and false if anything else has changed. The line is about the given
// packages, unless it names one.
func findMoves(line, oldPackage, newPackage string) (moves []move, ok bool) {
	match := changedType.FindStringSubmatch(line)
	if match == nil || typeName.ReplaceAllString(match[2], "$2") != typeName.ReplaceAllString(match[3], "$2") {
		return nil, false
	}
	after := typeName.FindAllStringSubmatch(match[3], -1)
	for i, before := range typeName.FindAllStringSubmatch(match[2], -1) {
		if before[1] != after[i][1] {
			moves = append(moves, move{cmp.Or(before[1], oldPackage+match[1]), cmp.Or(after[i][1], newPackage+match[1]), before[2]})
		}
	}
	return moves, true
}

// apidiff does not follow an alias into another package. It reports the type and every signature that mentions it, although callers
// still compile. So a type that has moved is compared with the type of the same name in its new package.
func TestGoAPIIsCompatible(t *testing.T) {
	since(t, first, func(t *testing.T, released, current build) {
		reports := map[[2]string]string{}
		apidiff := func(mode, from, to string) string {
			report, ok := reports[[2]string{from, to}]
			if !ok {
				exported := filepath.Join(t.TempDir(), "api")
				released.tool(t, "apidiff", mode, "-w", exported, from)
				report = current.tool(t, "apidiff", mode, "-incompatible", exported, to)
				reports[[2]string{from, to}] = report
			}
			return report
		}
		var moves []move
		check := func(line, from, to string) {
			found, ok := findMoves(line, from, to)
			assert.True(t, ok, "%s: %s", from, line)
			for _, m := range found {
				if !slices.Contains(moves, m) {
					moves = append(moves, m)
				}
			}
		}
		for line := range strings.Lines(apidiff("-m", module, module)) {
			check(line, module, module)
		}
		for i := 0; i < len(moves); i++ { // A moved type may mention others.
			m := moves[i]
			aboutIt := regexp.MustCompile(`(?m)^- [(*]*` + m.name + `\b.*\n`)
			for _, line := range aboutIt.FindAllString(apidiff("-m=false", m.from, m.to), -1) {
				check(line, m.from, m.to)
			}
		}
	})
}

func TestOnlyAMoveExcusesAChangedType(t *testing.T) {
	const before, after = module + "/internal/clickhouse", module + "/internal/model"
	moves, ok := findMoves("- ./server.Tables.Save: changed from func([]"+before+".Service) error to func([]"+after+".Service) error\n", module, module)
	assert.True(t, ok)
	assert.Equal(t, []move{{before, after, "Service"}}, moves)
	for _, line := range []string{
		"- ./server.Tables.Save: changed from func([]" + before + ".Service) to func(" + after + ".Service)\n",
		"- ./storage.Service: changed from " + before + ".Service to " + after + ".Row\n",
		"- Service.Name: removed\n",
	} {
		_, ok := findMoves(line, module, module)
		assert.False(t, ok, line)
	}
}
