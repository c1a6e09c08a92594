package main

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// standIns replace the programs that .ci/run calls. The one for make notes each suite, and runs the script that DURING_<suite> holds.
var standIns = map[string]string{
	"dpkg-query": "echo installed",
	"make": `if test "$1" = audit; then ls build/results/*/tests.json >"$NOTES/audited"; exit "${AUDIT_STATUS:-0}"; fi
test -n "$RESULTS" || exit 0
suite=${RESULTS##*/}
echo "$suite" >>"$NOTES/suites"
echo "{}" >"$RESULTS/tests.json"
case $suite in *-*) ;; *) eval "eval \"\$DURING_$suite\"" ;; esac`,
}

// clone is a repository with .ci/run, and with empty files at the paths that it names. The stored results and the stand-ins are in
// home, which it shares with its own clones.
type clone struct {
	t               *testing.T
	directory, home string
	variables       []string
}

func newClone(t *testing.T) clone {
	if runtime.GOOS != "linux" {
		testenv.Unsupported(t, ".ci/run needs Linux")
	}
	c := clone{t: t, directory: t.TempDir(), home: t.TempDir()}
	for name, script := range standIns {
		writeFile(t, filepath.Join(c.home, "bin", name), "#!/bin/sh\n"+script+"\n")
	}
	script := doctest.Read(t, ".ci/run")
	for _, file := range coveredFiles(t, script) {
		writeFile(t, filepath.Join(c.directory, file), "")
	}
	writeFile(t, filepath.Join(c.directory, ".ci/run"), script)
	writeFile(t, filepath.Join(c.directory, ".gitignore"), "/build/\n")
	c.git("init")
	c.commit()
	return c
}

// coveredFiles returns the files of the repository whose name is in the script, and a made-up file in each such folder.
func coveredFiles(t *testing.T, script string) []string {
	all, err := exec.CommandContext(t.Context(), "git", "-C", doctest.Path("."), "ls-files", "--cached", "--others", "--exclude-standard").Output()
	require.NoError(t, err)
	words := regexp.MustCompile(`[\w.-]+`).FindAllString(script, -1)
	files := map[string]bool{}
	for file := range strings.FieldsSeq(string(all)) {
		if slices.Contains(words, filepath.Base(file)) {
			files[file] = true
		}
		for folder := filepath.Dir(file); folder != "."; folder = filepath.Dir(folder) {
			if slices.Contains(words, filepath.Base(folder)) {
				files[folder+"/doc.go"] = true
			}
		}
	}
	return slices.Collect(maps.Keys(files))
}

func writeFile(t *testing.T, path, content string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(content), 0o700))
}

// with returns the same clone with more variables in its environment.
func (c clone) with(variables ...string) clone {
	c.variables = slices.Concat(c.variables, variables)
	return c
}

func (c clone) command(name string, args ...string) *exec.Cmd {
	command := exec.CommandContext(c.t.Context(), name, args...)
	command.Dir = c.directory
	command.Env = append([]string{
		"PATH=" + filepath.Join(c.home, "bin") + ":" + os.Getenv("PATH"),
		"HOME=" + c.home, "NOTES=" + c.home, "TMPDIR=" + c.home,
	}, c.variables...)
	return command
}

func (c clone) git(args ...string) {
	out, err := c.command("git", args...).CombinedOutput()
	require.NoError(c.t, err, string(out))
}

func (c clone) commit() {
	c.git("add", ".")
	c.git("-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "--allow-empty", "--message=a change")
}

// takeNotes returns the lines that the stand-ins have written to a file since the last call.
func (c clone) takeNotes(name string) []string {
	path := filepath.Join(c.home, name)
	content, _ := os.ReadFile(path)
	require.NoError(c.t, os.RemoveAll(path))
	return strings.Fields(string(content))
}

// outcome is what one call of .ci/run has done.
type outcome struct {
	suites []string // in the order in which they began
	output string
	status int
}

func (c clone) run(args ...string) outcome {
	command := c.command("bash", append([]string{".ci/run"}, args...)...)
	out, err := command.CombinedOutput()
	require.NotNil(c.t, command.ProcessState, err)
	return outcome{c.takeNotes("suites"), string(out), command.ProcessState.ExitCode()}
}

// pass is like run, for a call that has to succeed.
func (c clone) pass(args ...string) outcome {
	c.t.Helper()
	o := c.run(args...)
	require.Zero(c.t, o.status, o.output)
	return o
}

// stale returns the suites that have no result for the files as they are.
func (c clone) stale() (suites []string) {
	for line := range strings.Lines(c.run("--status").output) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[2] == "stale" {
			suites = append(suites, fields[1])
		}
	}
	return suites
}

func TestRunOfAllSuitesIsFinishedInPartsAndInAnotherClone(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	all := slices.Collect(maps.Keys(declaredSuites(t)))
	gate := c.pass().suites
	require.ElementsMatch(t, suitesOf(t, "gate"), gate)
	require.Len(t, c.takeNotes("audited"), len(gate))

	failed := c.with("DURING_chart=exit 1").run("--stale")
	require.Equal(t, 1, failed.status)
	require.ElementsMatch(t, all, slices.Concat(gate, failed.suites))
	status := c.run("--status")
	require.Equal(t, 1, status.status)
	require.Regexp(t, `(?s)chart +FAILED.*docs +ok`, status.output)

	fresh := c
	fresh.directory = t.TempDir()
	fresh.git("clone", c.directory, ".")
	require.Equal(t, []string{"chart"}, fresh.pass("--stale").suites)
	require.Len(t, fresh.takeNotes("audited"), len(all), "the audit sees the tests of the earlier parts")
	require.Empty(t, c.pass("--stale").suites)
	require.Equal(t, 1, c.with("AUDIT_STATUS=1").run("--stale").status)
	c.pass("--status")
}

func TestChangeVoidsTheGateAndTheSuitesThatCoverIt(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	c.pass("--stale")
	c.commit()
	require.Empty(t, c.stale(), "a commit changes no file")
	for file, want := range map[string][]string{
		"LICENSE":                                   nil,
		"clients/relay/vpa/new.go":                  {"neighbours", "kubedev"},
		"clients/relay/vpa/new_test.go":             {"kubedev"},
		"clients/relay/vpa/testdata/new.yaml":       {"kubedev"},
		"internal/e2e/chart/testdata/new.yaml":      {"chart"},
		"clients/kubernetes/cnpg_test.go":           {"cnpg", "kubedev"},
		"internal/e2e/neighbours/a name with é.txt": {"neighbours"},
	} {
		writeFile(t, filepath.Join(c.directory, file), "changed")
		require.ElementsMatch(t, append(suitesOf(t, "gate"), want...), c.stale(), file)
		c.commit()
		c.git("reset", "--hard", "HEAD~1")
	}
	require.Empty(t, c.stale(), "the earlier results count again")

	require.NoError(t, os.Remove(filepath.Join(c.directory, "internal/e2e/groups/doc.go")))
	require.ElementsMatch(t, append(suitesOf(t, "gate"), "groups"), c.pass("--stale").suites)
	writeFile(t, filepath.Join(c.directory, "go.mod"), "changed")
	require.Len(t, c.stale(), len(declaredSuites(t)))
}

func TestNoPassHidesAFailureOnTheSameFiles(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	c.pass("docs")
	failed := c.with("DURING_docs=echo the cause; exit 1").run("docs")
	require.Equal(t, 1, failed.status)
	require.Equal(t, []string{"docs"}, failed.suites, "it is not retried")
	require.Equal(t, 1, c.run("--status", "docs").status)

	again := c.pass("--stale", "docs")
	require.Equal(t, []string{"docs"}, again.suites)
	require.Contains(t, again.output, "has failed on the same files before")
	log := regexp.MustCompile(`before: see (.*)`).FindStringSubmatch(c.pass("--status", "docs").output)
	require.NotNil(t, log)
	content, err := os.ReadFile(log[1])
	require.NoError(t, err)
	require.Equal(t, "the cause\n", string(content))
}

func TestPassCountsOnlyForWhatTheSuiteHasTested(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	edited := c.with("DURING_docs=echo new >README.md").run("--stale", "docs")
	require.Equal(t, 1, edited.status)
	require.Contains(t, edited.output, "have changed while it ran")
	require.Contains(t, c.stale(), "docs")
	c.git("checkout", "README.md")
	require.Contains(t, c.stale(), "docs")

	c.with("ARGS=-run One", "MAKEFLAGS=PKG=./server", `DURING_docs=test -z "$ARGS$MAKEFLAGS" && touch LICENSE.new`).pass("--stale", "docs")
	require.NotContains(t, c.stale(), "docs", "nothing has narrowed it, and it does not cover the new file")
}

func TestCoveredFolderHasToExist(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	c.git("mv", "clients/relay", "internal/relays")
	for _, args := range [][]string{nil, {"--status"}} {
		o := c.run(args...)
		require.Equal(t, 2, o.status)
		require.Contains(t, o.output, "covers clients/relay, which does not exist")
	}
}

func TestInterruptedSuiteEndsAndRunsAgain(t *testing.T) {
	testenv.Slow(t)
	for name, test := range map[string]struct {
		suite   string
		signal  syscall.Signal
		isGroup bool // as from a terminal or from the command timeout
	}{
		"killed":                {"docs", syscall.SIGKILL, true},
		"Ctrl-C in a lane":      {"docs", syscall.SIGINT, true},
		"Ctrl-C alone":          {"soak", syscall.SIGINT, true},
		"only the script, lane": {"docs", syscall.SIGTERM, false},
		"only the script alone": {"soak", syscall.SIGTERM, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClone(t)
			// The suite exits with 0 when it is interrupted, as a server would.
			script := `DURING_` + test.suite + `=trap "exit 0" INT TERM; echo $$ >"$NOTES/new"; mv "$NOTES/new" "$NOTES/pid"; while :; do sleep 0.1; done`
			command := c.with(script).command("bash", ".ci/run", "--stale", "generated", test.suite)
			command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			require.NoError(t, command.Start())
			group := -command.Process.Pid
			defer func() { _ = syscall.Kill(group, syscall.SIGKILL) }()
			require.Eventually(t, func() bool {
				_, err := os.Stat(filepath.Join(c.home, "pid"))
				return err == nil
			}, time.Minute, 20*time.Millisecond)

			target := command.Process.Pid
			if test.isGroup {
				target = group
			}
			require.NoError(t, syscall.Kill(target, test.signal))
			require.Error(t, command.Wait())
			suite := c.takeNotes("pid")[0]
			require.Eventually(t, func() bool {
				stat, err := os.ReadFile("/proc/" + suite + "/stat")
				return err != nil || bytes.Contains(stat, []byte(") Z "))
			}, time.Minute, 20*time.Millisecond, "the suite is still running")

			c.takeNotes("suites")
			require.Equal(t, []string{test.suite}, c.pass("--stale", "generated", test.suite).suites)
		})
	}
}

func TestNamesSelectGroupsAndSuites(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	for args, want := range map[string][]string{
		"node":              {"node", "databases", "install"},
		"soak chart soak":   {"chart", "soak"},
		"endurance torture": {"karpenter", "source-scale", "torture", "soak"},
	} {
		require.ElementsMatch(t, want, c.pass(strings.Fields(args)...).suites, args)
	}
	require.Empty(t, c.takeNotes("audited"), "the audit needs the gate")
	for _, args := range []string{"chart nod", "--stale nod", "--stal", "--status nod"} {
		o := c.run(strings.Fields(args)...)
		require.Equal(t, 2, o.status, args)
		require.Empty(t, o.suites, args)
	}
	require.Regexp(t, `(?s)no group or suite 'nod'.*groups: deep.*suites: generated`, c.run("nod").output)
}
