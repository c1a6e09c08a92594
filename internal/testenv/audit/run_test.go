package main

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// standIns replace the programs that .ci/run calls. The one for make notes each suite, and runs the script that DURING_<suite> holds.
// The one for timeout gets no CPU, as on a busy machine.
var standIns = map[string]string{
	"dpkg-query": "echo installed",
	"timeout":    "sleep 0.1",
	"make": `test -n "$RESULTS" || exit 0
suite=${RESULTS##*/}
echo "$suite" >>"$NOTES/suites"
echo "{}" >"$RESULTS/tests.json"
if test "$suite" = audit; then ls "$RESULTS"/../*/tests.json >"$NOTES/audited"; fi
case $suite in *-*) ;; *) eval "eval \"\$DURING_$suite\"" ;; esac`,
}

// clone is a repository that has only .ci/run. The stored results and the stand-ins are in home, which it shares with its own clones.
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
	writeFile(t, filepath.Join(c.directory, ".ci/run"), doctest.Read(t, ".ci/run"))
	writeFile(t, filepath.Join(c.directory, ".gitignore"), "/build/\n")
	c.git("init")
	c.commit()
	return c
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
		"HOME=" + c.home, "NOTES=" + c.home, "TMPDIR=" + c.home, "TIDEMARK_TEST_IDLE_WAIT=0",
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

func TestRunOfAllSuitesIsFinishedInPartsAndInAnotherClone(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	all := slices.Collect(maps.Keys(declaredSuites(t)))
	gate := c.pass().suites
	require.Equal(t, "audit", gate[len(gate)-1])

	failed := c.with("DURING_chart=exit 1").run("--all")
	require.Equal(t, 1, failed.status)
	require.ElementsMatch(t, all, slices.Concat(gate[:len(gate)-1], failed.suites), "the gate's audit excuses suites, so it is repeated")
	status := c.run("--status")
	require.Equal(t, 1, status.status)
	require.Regexp(t, `(?s)chart +FAILED.*docs +ok.*audit +left`, status.output)

	fresh := c
	fresh.directory = t.TempDir()
	fresh.git("clone", c.directory, ".")
	require.Equal(t, []string{"chart", "audit"}, fresh.pass("--all").suites)
	require.Len(t, fresh.takeNotes("audited"), len(all), "the audit sees the tests of the earlier parts")
	require.Empty(t, c.pass("--all").suites)
	c.pass("--status")

	c.commit()
	status = c.run("--status")
	require.Equal(t, 1, status.status)
	require.Contains(t, status.output, strconv.Itoa(len(all))+" have passed on the earlier")
	c.pass("--status", "HEAD~1")
}

func TestPassedSuiteIsSkippedOnlyWhileItsResultHolds(t *testing.T) {
	testenv.Slow(t)
	edit := func(c clone) { writeFile(c.t, filepath.Join(c.directory, "new.go"), "") }
	for name, change := range map[string]func(c clone){
		"another commit":      clone.commit,
		"an untracked file":   edit,
		"an edited file":      func(c clone) { writeFile(c.t, filepath.Join(c.directory, ".gitignore"), "build\n") },
		"a later failure":     func(c clone) { c.with("DURING_docs=exit 1").run("docs") },
		"results are deleted": func(c clone) { c.pass("--forget") },
	} {
		t.Run(name, func(t *testing.T) {
			c := newClone(t)
			c.pass("docs")
			require.Empty(t, c.pass("--all", "docs").suites)
			change(c)
			require.Equal(t, []string{"docs"}, c.pass("--all", "docs").suites)
		})
	}
}

func TestRunOfSomethingElseThanTheCommitIsNotStored(t *testing.T) {
	testenv.Slow(t)
	for name, test := range map[string]struct {
		isDirty          bool
		variable, reason string
		status           int
	}{
		"dirty before":   {isDirty: true, variable: "DURING_docs=rm new.go", reason: "uncommitted changes"},
		"dirty after":    {variable: "DURING_docs=touch new.go", reason: "uncommitted changes", status: 1},
		"another commit": {variable: "DURING_docs=git checkout HEAD~1", reason: "HEAD has moved", status: 1},
		"fewer tests":    {variable: "ARGS=-run One", reason: "ARGS is set"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClone(t)
			c.commit()
			c.git("tag", "tested")
			if test.isDirty {
				writeFile(t, filepath.Join(c.directory, "new.go"), "")
			}
			o := c.with(test.variable).run("--all", "docs")
			require.Equal(t, test.status, o.status, o.output)
			require.Contains(t, o.output, test.reason)
			require.Regexp(t, "docs +left", c.run("--status", "tested").output)
		})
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
			command := c.with(script).command("bash", ".ci/run", "--all", "generated", test.suite)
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
			require.Equal(t, []string{test.suite}, c.pass("--all", "generated", test.suite).suites)
		})
	}
}

func TestNamesSelectGroupsAndSuites(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t)
	for args, want := range map[string][]string{
		"check":             {"generated", "lint", "types"},
		"node":              {"node", "databases", "install"},
		"--only node":       {"node"},
		"soak chart soak":   {"chart", "soak"},
		"endurance torture": {"karpenter", "source-scale", "torture", "soak"},
	} {
		require.ElementsMatch(t, want, c.pass(strings.Fields(args)...).suites, args)
	}
	for _, args := range []string{"chart nod", "--all nod", "--only", "--only deep", "--al", "--status nod", "--forget chart"} {
		o := c.run(strings.Fields(args)...)
		require.Equal(t, 2, o.status, args)
		require.Empty(t, o.suites, args)
	}
	require.Regexp(t, `(?s)no suite 'nod'.*groups: check.*suites: generated`, c.run("nod").output)
}

func TestBusyMachineOnlyDelaysTimedSuites(t *testing.T) {
	testenv.Slow(t)
	c := newClone(t).with("TIDEMARK_TEST_IDLE_WAIT=1")
	o := c.pass("chart", "soak", "audit")
	require.Equal(t, []string{"chart", "soak", "audit"}, o.suites)
	require.Equal(t, 1, strings.Count(o.output, "needs an idle machine"), o.output)
	require.Regexp(t, "soak +ok .* on a busy machine", c.run("--status").output)
}
