package compat

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReleasedAgentObeysAHoldWithoutClickHouse(t *testing.T) {
	released, current := builds(t)
	s, directory := newSite(t), t.TempDir()
	policy, stop, applied := filepath.Join(directory, "policy.yaml"), filepath.Join(directory, "stop"), filepath.Join(directory, "applied")
	require.NoError(t, os.WriteFile(policy, []byte("hold: false\n"), 0o600))
	require.NoError(t, os.WriteFile(stop, nil, 0o600))
	engine := s.startClickHouse(current)
	s.run(current, "schema", "apply")
	s.addService("prod/db")
	s.addSignal("prod/db", "memory_kill_bytes")
	server := s.start(current, "server", "--policy", policy)
	s.await(raised, released, "get", "prod/db", "-o", "json")
	agent := s.start(released, "agent", "exec", "--stop-file", stop, "--", "tee", applied).Await(t, "following the recommendations")

	engine.Stop()
	require.NoError(t, os.WriteFile(policy, []byte("hold: true\n"), 0o600))
	s.start(released, "watch").Await(t, "HOLD")
	time.Sleep(time.Second)
	require.NoError(t, os.Remove(stop))
	agent.Await(t, "resumed")
	time.Sleep(2 * time.Second)
	require.NoFileExists(t, applied)

	server.Stop() // the hold was never saved
	require.NoError(t, os.WriteFile(policy, []byte("hold: false\n"), 0o600))
	s.startClickHouse(current)
	s.start(current, "server", "--policy", policy)
	s.await("APPLIED", released, "get", "prod/db", "-o", "json")
}
