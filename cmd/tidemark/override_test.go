package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

func TestPersonOverrulesTidemark(t *testing.T) {
	testenv.Slow(t)
	startFleet(t, `
policies:
- {name: observed, services: prod/cache, mode: observe-only}
- {name: bounded, services: prod/careful, max: {memory: 10Gi}, disruption: none}`)
	t.Setenv("TIDEMARK_AUTHOR", "ann")
	t.Setenv("TIDEMARK_FORCE", "true") // for some other command
	later := time.Now().Add(48 * time.Hour).Format(time.RFC3339)
	checkOutputs(t, []outputTest{
		{command: "pin prod/web --memory 16", status: 1, prints: []string{"--memory", "did you mean 16Mi or 16Gi?"}},
		{command: "pin prod/web --cpu 500 --force", status: 1, prints: []string{"did you mean 500m?", "write 500000m"}},
		{command: "pin prod/web --cpu 90", status: 1, prints: []string{"500m", "--force"}},
		{command: "pin prod/web --replicas 0", status: 1, prints: []string{"must be above 0"}},
		{command: "pin prod/web --memory 1Gi", status: 1, prints: []string{"prod/web is not pinned to 1 GiB: it used 2 GiB", "--force"}},
		{command: "pin prod/* --memory 1Gi", status: 1, prints: []string{"The same goes for 3 more, and nothing has changed"}},
		{command: "hold prod/web --until 2020-01-01T00:00:00Z", status: 1, prints: []string{"is in the past"}},
		{command: "hold prod/web --from 2d --until 1d", status: 1, prints: []string{"is not after the start"}},
		{command: "hold prod/web --until tomorrow", status: 1, prints: []string{"is not a time"}},
		{command: "hold prod/web --for 0s", status: 1},
		{command: "hold prod/x*", status: 1, prints: []string{"matches no service"}},
		{command: "hold prod/[", status: 1, prints: []string{"is not a glob"}},
		{command: "hold prod/wep", status: 1, prints: []string{"did you mean prod/web?"}},
		{command: "hold web", status: 1, prints: []string{"did you mean prod/web?"}},
		{command: "undo prod/web", status: 1, prints: []string{"no lasting change by Tidemark"}},
		{command: "release prod/web", status: 1, prints: []string{"has no hold or pin"}},
		{command: "hold -n lab * --dry-run", prints: []string{"lab/* is held"}, not: []string{"prod/"}},
		{command: "hold * --dry-run", prints: []string{"prod/web: this change is withdrawn", "nothing has changed"}},
		{command: "overrides", prints: []string{"There are no holds or pins"}},

		{command: "report prod/web --outcome APPLIED"},
		{command: "undo prod/web --reason slow\x1b[2J", prints: []string{
			"prod/web is pinned back to 4 cores and 8 GiB by ann until it is released", "memory from 2.31 GiB to 8 GiB; that takes back the change of", "No agent is running",
		}, not: []string{"\x1b"}},
		{command: "get prod/web", prints: []string{"1080m→4", "2.31Gi→8Gi"}},
		{command: "pin prod/cache --memory 16Gi", prints: []string{"its size stays", "it does not get 16 GiB: the policy's mode is observe-only"}},
		{command: "pin prod/careful --memory 16Gi --cpu present", prints: []string{"pinned to 4 cores and 16 GiB", "at most 10 GiB", "allows no restart"}},
		{command: "pin lab/young --memory 16Gi --at-least --for 3d --reason sale --from " + later, prints: []string{"If it began now", "from 8 GiB to 16 GiB"}},
		{command: "get lab/young", not: []string{"16Gi"}},
		{command: "explain lab/young", prints: []string{"lab/young: pinned to at least 16 GiB from", "(sale)"}},

		{command: "hold * --reason incident", prints: []string{"* is held by ann until it is released (incident)", "also stops rescues"}},
		{command: "get prod/web", not: []string{"→8Gi"}},
		{command: "pin prod/kv-tikv --cpu 5", prints: []string{"it does not get 5 cores: all changes are put on hold by ann"}},
		{command: "status", prints: []string{"holds and pins\n", "  *: held by ann", "  prod/web: pinned back"}},
		{command: "overrides lab/*", prints: []string{"incident", "sale"}, not: []string{"prod/"}},
		{command: "release prod/web --reason fixed", prints: []string{"prod/web is no longer pinned back", "all changes are put on hold"}},
		{command: "release prod/web", status: 1, prints: []string{`the hold of "*" applies: release that`}},
		{command: "release *", prints: []string{"* is no longer held"}, not: []string{"no longer pinned"}},
		{command: "release prod/*", status: 1, prints: []string{"its services have 3: add --all"}},
		{command: "release prod/* --all", prints: []string{"prod/cache is no longer", "prod/careful is no longer"}, not: []string{"lab/"}},
		{command: "overrides -o json", prints: []string{`"service":"lab/young"`}, not: []string{"prod/"}},
		{command: "history prod/web", not: []string{"\x1b"}, prints: []string{
			"resize    Tidemark  Lowered memory from 8Gi to 2368Mi, because", "lowered CPU from 4 cores to 1.08 cores",
			"decision  ann       pinned back to 4 cores and 8 GiB",
			"* is held until it is released (incident)", "released: no longer pinned back to 4 cores and 8 GiB (fixed)",
		}},
	})
	_, stdout, _ := command(t, "history", "prod/web")
	require.Regexp(t, `(?s)resize.*pinned back.*is held.*fixed.*no longer held`, stdout)
}

func TestOneBadHourIsListedAndTakenBack(t *testing.T) {
	testenv.Slow(t)
	startFleet(t, "defaults: {}")
	t.Setenv("TIDEMARK_AUTHOR", "ann")
	checkOutputs(t, []outputTest{
		{command: "history prod/* --since 1h", prints: []string{"No service of prod/* has changed since"}},
		{command: "history prod/x*", status: 1, prints: []string{"matches no service"}},
		{command: "history prod/* --since 9d", status: 1, prints: []string{"8 days at most"}},
		{command: "history prod/* --since soon", status: 1, prints: []string{"is not a time"}},
		{command: "report prod/web --outcome APPLIED"},
		{command: "report prod/cache --outcome APPLIED"},
		{command: "report prod/careful --outcome REFUSED --message no-such-size"},
		{command: "history * --since 1h", prints: []string{"prod/cache  Tidemark  Lowered memory from 8Gi", "prod/web    Tidemark", "2 changes of 2 services"}},
		{command: "explain prod/careful", prints: []string{"no-such-size"}},
		{command: "get prod/careful -o wide", prints: []string{"CHANGE_REFUSED", "no-such-size"}},
		{command: "status", prints: []string{"no-such-size"}},

		{command: "hold * --dry-run", prints: []string{"prod/careful: this change is withdrawn", "the target changes for"}, not: []string{"no change was pending"}},
		{command: "undo prod/* --since 1h --dry-run", prints: []string{"prod/web: the target changes", "nothing has changed"}},
		{command: "overrides", prints: []string{"There are no holds or pins"}},
		{command: "undo prod/* --since 1h", prints: []string{"This will pin 2 services back", "prod/cache is pinned back"}, not: []string{"prod/careful"}},
		{command: "get prod/web", prints: []string{"2.31Gi→8Gi"}},
		{command: "pin prod/* --for 1h", prints: []string{"Each of 4 services is pinned by ann until"}},
	})
}
