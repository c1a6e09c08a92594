package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// Each case has a schedule of its own on one server. All wait the same minute for their runs to be lost.
func TestRunsOfDeadAndStalledSourcesAreTakenOver(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	s.startClickHouse(current)
	s.run(current, "schema", "apply")
	type testCase struct {
		name           string
		build          build
		signal         syscall.Signal
		note           string
		first, another *process.Process
	}
	cases := []testCase{
		{name: "killed", build: current, signal: syscall.SIGKILL, note: "taken over from"},
		{name: "stalled", build: current, signal: syscall.SIGSTOP, note: "taken over from"},
		{name: "stopped", build: current, signal: syscall.SIGTERM, note: "resumed"},
		{name: "killed-release", build: released, signal: syscall.SIGKILL, note: "taken over from"},
		{name: "stalled-release", build: released, signal: syscall.SIGSTOP, note: "taken over from"},
	}
	for _, c := range cases {
		s.addServices(c.name)
	}
	s.start(current, "server")
	for i := range cases {
		c := &cases[i]
		file := s.writeSchedule(c.name)
		c.first = s.start(c.build, "source", "cron", "--schedules", file)
		s.await(`RUNNING .* [0-5]/20`, current, "runs", c.name)
		require.NoError(t, c.first.Signal(c.signal))
		t.Cleanup(func() { _ = c.first.Signal(syscall.SIGCONT) })
		c.another = s.start(current, "source", "cron", "--schedules", file)
	}
	for _, c := range cases {
		s.await(`COMPLETE +20/20 .*`+c.note, released, "runs", c.name)
		c.another.Await(t, "run taken over")
		if c.signal == syscall.SIGSTOP {
			require.NoError(t, c.first.Signal(syscall.SIGCONT))
			c.first.Await(t, "state=RUN_STATE_LOST")
		}
		require.NotRegexp(t, "LOST|FAILED", s.run(current, "runs", c.name))
	}
}

// addServices writes 20 services of a tenant.
func (s *site) addServices(tenant string) {
	s.t.Helper()
	s.exec(insertSize+"SELECT concat(?, '/db-', toString(number)), 1000, 1073741824, 1, map(), now() FROM numbers(20)", tenant)
}

// writeSchedule returns a file with a schedule that is named after a tenant, and spreads its services over 9 seconds.
func (s *site) writeSchedule(tenant string) string {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), "schedules.yaml")
	schedule := fmt.Sprintf("schedules: [{name: %s, services: %[1]s/*, every: 10s, concurrency_policy: forbid}]", tenant)
	require.NoError(s.t, os.WriteFile(file, []byte(schedule), 0o600))
	return file
}
