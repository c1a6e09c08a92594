package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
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

// checkout is a folder with only .ci/run. The stand-ins and their notes are in home.
type checkout struct {
	t               *testing.T
	directory, home string
	variables       []string
}

func newCheckout(t *testing.T) checkout {
	if runtime.GOOS != "linux" {
		testenv.Unsupported(t, ".ci/run needs Linux")
	}
	c := checkout{t: t, directory: t.TempDir(), home: t.TempDir()}
	for name, script := range standIns {
		writeFile(t, filepath.Join(c.home, "bin", name), "#!/bin/sh\n"+script+"\n")
	}
	writeFile(t, filepath.Join(c.directory, ".ci/run"), doctest.Read(t, ".ci/run"))
	return c
}

func writeFile(t *testing.T, path, content string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(content), 0o700))
}

// with returns the same checkout with more variables in its environment.
func (c checkout) with(variables ...string) checkout {
	c.variables = slices.Concat(c.variables, variables)
	return c
}

func (c checkout) command(name string, args ...string) *exec.Cmd {
	command := exec.CommandContext(c.t.Context(), name, args...)
	command.Dir = c.directory
	command.Env = append([]string{
		"PATH=" + filepath.Join(c.home, "bin") + ":" + os.Getenv("PATH"),
		"HOME=" + c.home, "NOTES=" + c.home, "TMPDIR=" + c.home,
	}, c.variables...)
	return command
}

// takeNotes returns the lines that the stand-ins have written to a file since the last call.
func (c checkout) takeNotes(name string) []string {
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

func (c checkout) run(args ...string) outcome {
	command := c.command("bash", append([]string{".ci/run"}, args...)...)
	out, err := command.CombinedOutput()
	require.NotNil(c.t, command.ProcessState, err)
	return outcome{c.takeNotes("suites"), string(out), command.ProcessState.ExitCode()}
}

// pass is like run, for a call that has to succeed.
func (c checkout) pass(args ...string) outcome {
	c.t.Helper()
	o := c.run(args...)
	require.Zero(c.t, o.status, o.output)
	return o
}

func TestGateRunsByDefaultAndIsAudited(t *testing.T) {
	testenv.Slow(t)
	c := newCheckout(t)
	gate := c.pass().suites
	require.ElementsMatch(t, suitesOf(t, "gate"), gate)
	require.Len(t, c.takeNotes("audited"), len(gate))
	require.Equal(t, 1, c.with("AUDIT_STATUS=1").run().status)
}

func TestFailedSuiteFailsTheRunAndStopsNoOther(t *testing.T) {
	testenv.Slow(t)
	c := newCheckout(t)
	failed := c.with("DURING_chart=echo the cause; exit 1").run("release")
	require.Equal(t, 1, failed.status)
	require.ElementsMatch(t, suitesOf(t, "release"), failed.suites, "each suite runs once, and none is retried")
	require.Regexp(t, `(?m)^FAILED .* chart$`, failed.output)
	log, err := os.ReadFile(filepath.Join(c.directory, "build/logs/chart.log"))
	require.NoError(t, err)
	require.Equal(t, "the cause\n", string(log))
}

func TestVariablesOfTheCallerNarrowNoSuite(t *testing.T) {
	testenv.Slow(t)
	newCheckout(t).with("ARGS=-run One", "MAKEFLAGS=PKG=./server", `DURING_docs=test -z "$ARGS$MAKEFLAGS"`).pass("docs")
}

func TestInterruptedRunFailsAndEndsItsSuite(t *testing.T) {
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
			c := newCheckout(t)
			// The suite exits with 0 when it is interrupted, as a server would.
			script := `DURING_` + test.suite + `=trap "exit 0" INT TERM; echo $$ >"$NOTES/new"; mv "$NOTES/new" "$NOTES/pid"; while :; do sleep 0.1; done`
			command := c.with(script).command("bash", ".ci/run", "generated", test.suite)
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
		})
	}
}

func TestNamesSelectGroupsAndSuites(t *testing.T) {
	testenv.Slow(t)
	c := newCheckout(t)
	for args, want := range map[string][]string{
		"node":             {"node"},
		"soak chart soak":  {"chart", "soak"},
		"machines torture": suitesOf(t, "machines"),
	} {
		require.ElementsMatch(t, want, c.pass(strings.Fields(args)...).suites, args)
	}
	require.Empty(t, c.takeNotes("audited"), "the audit needs the gate")
	for _, args := range []string{"chart nod", "--all"} {
		o := c.run(strings.Fields(args)...)
		require.Equal(t, 2, o.status, args)
		require.Empty(t, o.suites, args)
	}
	require.Regexp(t, `(?s)no group or suite 'nod'.*groups: gate machines operators random release\nsuites: generated`, c.run("nod").output)
}
