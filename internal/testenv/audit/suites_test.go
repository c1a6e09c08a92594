package main

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// declaredSuites returns the group of each suite of .ci/run.
func declaredSuites(t *testing.T) map[string]string {
	groups := map[string]string{}
	for _, match := range regexp.MustCompile(`(?m)^suite (\S+) +(\S+)`).FindAllStringSubmatch(doctest.Read(t, ".ci/run"), -1) {
		groups[match[1]] = match[2]
	}
	require.Contains(t, groups, "test")
	return groups
}

func TestContributingListsEachSuiteWithItsGroupAndWhetherItIsInTheGate(t *testing.T) {
	row := regexp.MustCompile("(?m)^\\| `(\\S+)` \\| `(\\S+)` \\|[^|\n]+\\| ([^|\n]+) \\|[^|\n]+\\|$")
	groups := map[string]string{}
	var gate []string
	for _, match := range row.FindAllStringSubmatch(doctest.Read(t, "CONTRIBUTING.md"), -1) {
		group, suite, when := match[1], match[2], match[3]
		groups[suite] = group
		if when == "gate" {
			gate = append(gate, suite)
		}
	}
	require.Equal(t, declaredSuites(t), groups)
	require.ElementsMatch(t, newClone(t).pass().suites, gate)
}
