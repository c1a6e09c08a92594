package main

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

func TestContributingListsEachSuiteAndWhetherItIsInTheGate(t *testing.T) {
	// read returns for each suite in a file whether it is in the gate.
	read := func(file, pattern string) map[string]bool {
		suites := map[string]bool{}
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(doctest.Read(t, file), -1) {
			suites[match[1]] = match[2] == "gate"
		}
		return suites
	}
	declared := read(".ci/run", `(?m)^suite (\S+) +(\S+)`)
	require.True(t, declared["test"])
	require.Equal(t, declared, read("CONTRIBUTING.md", "(?m)^\\| `(\\S+)` \\|[^|\n]+\\| ([^|\n]+) \\|[^|\n]+\\|$"))
}
