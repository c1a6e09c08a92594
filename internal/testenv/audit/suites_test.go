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
	require.Equal(t, "gate", groups["test"])
	return groups
}

func suitesOf(t *testing.T, group string) (suites []string) {
	for suite, itsGroup := range declaredSuites(t) {
		if itsGroup == group {
			suites = append(suites, suite)
		}
	}
	return suites
}

func TestContributingListsEachGroup(t *testing.T) {
	page := doctest.Read(t, "CONTRIBUTING.md")
	for _, group := range declaredSuites(t) {
		require.Contains(t, page, "\n| `"+group+"` |")
	}
}

func TestNightlyRunHasEachGroup(t *testing.T) {
	workflow := doctest.Read(t, ".github/workflows/nightly.yaml")
	for _, group := range declaredSuites(t) {
		if group != "gate" {
			require.Regexp(t, `group: \[.*\b`+group+`\b`, workflow)
		}
	}
}
