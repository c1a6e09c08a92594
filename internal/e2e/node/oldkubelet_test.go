//go:build linux

package node

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

// TestOldKubelet checks the agent's repair of cgroups. This kubelet confirms the resize of a container that is down, but leaves the
// pod's cgroup as it was: kubernetes/kubernetes#138760. The test goes with the last supported version that has this bug.
func TestOldKubelet(t *testing.T) {
	testenv.Only(t, "node")
	c := startCluster(t, oldRelease(), "")
	c.kubectl(t, "", "create", "namespace", "tidemark")
	run := func(name string, test func(*testing.T, *scenario)) {
		t.Run(name, func(t *testing.T) { test(t, newScenario(t, c, name)) })
	}

	run("nudged", containerThatRunsAgainIsNudged)
	run("dies-at-once", containerThatDiesAtOnceIsRescued)
	run("may-not-restart", containerThatStaysDownIsNamed)
	run("packed-down", requireRescueOnceThereIsRoom)
}

func containerThatRunsAgainIsNudged(t *testing.T, s *scenario) {
	patched := resizeWhileDown(t, s)
	s.need("db", 20)
	repaired, limit := s.awaitLimitAbove(128)
	measured(t, "patch to a limit that is in force", time.Since(patched.seen), 3*time.Minute)
	require.Equal(t, patched.UID, repaired.UID, "it is resized in place")
	require.Equal(t, patched.limit(), limit, "kills at the old limit raise nothing more")
	require.Contains(t, s.eventReasons(), "Nudged")

	s.need("db", 150)
	s.awaitHolds("db", 150)
}

// The default policy lets the agent replace a pod that never runs long enough for a nudge.
func containerThatDiesAtOnceIsRescued(t *testing.T, s *scenario) {
	s.upKubernetes("--policy", writeFile(t, s.dir, "policy.yaml", "defaults: {"+smallSteps+"}"))
	s.startAgent()
	requireRescue(t, s, 8, 3*time.Minute)
}

func containerThatStaysDownIsNamed(t *testing.T, s *scenario) {
	const limit, needs = 8, 24
	s.upKubernetes("--policy", writeFile(t, s.dir, "policy.yaml", "defaults: {disruption: none, "+smallSteps+"}"))
	s.startAgent()
	s.create("StatefulSet", 1, hog("db", needs, memory(limit, limit)))
	patched := s.first("the pod is patched", func(p pod) bool { return p.limit() > limit })

	// An emulated node is slow, so a nudge may by chance find the container running.
	var said string
	current := s.awaitPod("status says why the pod is down, or it runs", func(p pod) bool {
		said = s.status().String()
		return strings.Contains(said, "the new memory limit is not in force") || s.cgroup(p, "db").used >= needs
	})
	t.Logf("status after %.0f s: %s", time.Since(patched.seen).Seconds(), said)
	require.Equal(t, patched.UID, current.UID, "it is not evicted")
}
