package main

import (
	"testing"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

func TestExplanationsAndExportsHeedWhatATeamHasSet(t *testing.T) {
	testenv.Slow(t)
	const file = "defaults: {mode: observe-only, teams: {may_set: [min, mode], up_to: {min: {memory: 6Gi}}}}"
	startFleetWithLabels(t, file, map[string]map[string]string{
		"prod/cache":   {"tidemark.dev/workload.min-memory": "7Gi", "tidemark.dev/namespace.min-cpu": "2"},
		"prod/careful": {"tidemark.dev/workload.min-memory": "7GB\x1b[2J"},
	})
	checkOutputs(t, []outputTest{
		{command: "explain prod/cache", prints: []string{"SET BY ITS TEAM", "cut: the workload's annotation tidemark.dev/min-memory asks for 7Gi", "applied"}},
		{command: "explain prod/careful --verbose", prints: []string{"invalid: ", "TEAM_SETTING_INVALID"}, not: []string{"\x1b"}},
		{command: "export prod/cache", prints: []string{"memory: 6Gi"}},
		{command: "export prod/careful", prints: []string{"is left out"}, not: []string{"memory:"}},
		{
			command: "policy explain prod/db --annotation tidemark.dev/mode=up-only --namespace-annotation tidemark.dev/mode=enforce --policy " + writePolicy(t, file),
			prints:  []string{"overridden: the namespace's tidemark.dev/mode", "team, workload", "teams.may_set"},
		},
	})
}

func TestNotesOfAPinNameWhatATeamHasSet(t *testing.T) {
	testenv.Slow(t)
	startFleetWithLabels(t, "defaults: {teams: {may_set: [min, mode]}}", map[string]map[string]string{
		"prod/cache":   {"tidemark.dev/workload.min-memory": "32Gi", "tidemark.dev/namespace.mode": "off"},
		"prod/careful": {"tidemark.dev/workload.opt-out": "true"},
	})
	checkOutputs(t, []outputTest{
		{command: "pin prod/cache --memory 16Gi", prints: []string{"team has set: a minimum of 32 GiB, the mode off for memory"}, not: []string{"does not get"}},
		{command: "pin prod/careful --memory 16Gi", prints: []string{"its team has opted out", "the workload's annotation tidemark.dev/opt-out"}},
	})
}
