package compat

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// A fact is a line about a build that a program may rely on, such as "tidemark up `--data` reads `TIDEMARK_DATA`". This build may
// lose a fact of the last release if the changelog's section "Unreleased" names one of the things that the fact has in backticks.

// assertKept fails for the facts of the last release that this build has lost unannounced.
func assertKept(t *testing.T, released, current []string) {
	t.Helper()
	assertAnnounced(t, missing(released, current))
}

// assertAnnounced fails for the breaks that the changelog does not name.
func assertAnnounced(t *testing.T, breaks []string) {
	t.Helper()
	if left := unannounced(doctest.Read(t, "CHANGELOG.md"), breaks); len(left) > 0 {
		assert.Fail(t, `keep these, or name what they have in backticks under "Unreleased" in CHANGELOG.md`, strings.Join(left, "\n"))
	}
}

// unannounced returns the breaks that a changelog does not name. A name counts if it is a whole piece of code, or a word of one, as
// the flag is in `tidemark runs -n 5`.
func unannounced(changelog string, breaks []string) (left []string) {
	_, section, _ := strings.Cut(changelog, "\n## Unreleased")
	section, _, _ = strings.Cut(section, "\n## ")
	named := map[string]bool{}
	for _, code := range inBackticks(section) {
		named[code] = true
		for _, word := range strings.FieldsFunc(code, func(r rune) bool { return strings.ContainsRune(" =", r) }) {
			named[strings.TrimSuffix(word, ":")] = true
		}
	}
	for _, fact := range breaks {
		if !slices.ContainsFunc(inBackticks(fact), func(name string) bool { return named[name] }) {
			left = append(left, fact)
		}
	}
	slices.Sort(left)
	return slices.Compact(left)
}

var backticks = regexp.MustCompile("`+([^`]+)`+")

func inBackticks(text string) (names []string) {
	for _, match := range backticks.FindAllStringSubmatch(text, -1) {
		names = append(names, strings.Join(strings.Fields(match[1]), " "))
	}
	return names
}

// missing returns the wanted lines that are not there.
func missing(wanted, got []string) []string {
	there := map[string]bool{}
	for _, line := range got {
		there[line] = true
	}
	return slices.DeleteFunc(slices.Clone(wanted), func(line string) bool { return there[line] })
}

func TestOnlyTheUnreleasedSectionAllowsABreak(t *testing.T) {
	const released = "\n## 0.6.0\n\n`--data` is new.\n"
	const changelog = "# Changelog\n\n## Unreleased\n\n### Upgrading\n\nReplace `tidemark runs\n  -n 5`, `--wait-for-pods=x` and `tidemark watch`. " +
		"Set `tls.enabled: false`. The flag --listen stays.\n" + released
	for fact, isAllowed := range map[string]bool{
		"tidemark runs `--limit` is also `-n`": true,
		"`--wait-for-pods` takes string":       true,
		"`tidemark watch` is a command":        true,
		"`tls.enabled` = false":                true,
		"`tidemark runs` is a command":         false,
		"`--wait` takes bool":                  false,
		"`tls` is a map":                       false,
		"`--listen` takes string":              false,
		"`--data` takes string":                false,
		"tls.enabled has no backticks":         false,
	} {
		assert.Equal(t, isAllowed, len(unannounced(changelog, []string{fact})) == 0, fact)
	}
	require.NotEmpty(t, unannounced("# Changelog\n"+released, []string{"`--data` takes string"}))
}
