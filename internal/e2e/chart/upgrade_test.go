package chart

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// lastRelease returns the folder with the sources and the program of the last release.
func lastRelease() string { return os.Getenv("TIDEMARK_LAST_RELEASE") }

// installLastRelease installs that release's chart. Its pods run its program.
func (r *release) installLastRelease(flags ...string) {
	r.t.Helper()
	r.run("helm", append([]string{"install", r.name, filepath.Join(lastRelease(), "deploy/helm/tidemark"), "--set=image.repository=released"}, flags...)...)
}

func TestLastReleaseUpgradesWithItsValuesAndSecrets(t *testing.T) {
	startCluster(t)
	for _, flag := range []string{"--reset-then-reuse-values", "--reuse-values"} {
		t.Run(flag, func(t *testing.T) {
			r := newRelease(t)
			r.installLastRelease(everything, "--set=agent.namespaces={"+r.Namespace(t)+"}")
			tokens, ca, deployments := r.secret("tidemark-tokens"), r.secret("tidemark-tls")["ca.crt"], slices.Collect(maps.Keys(r.deployments()))
			r.install(flag)
			assert.Equal(t, tokens, r.secret("tidemark-tokens"))
			r.verifyCertificate("tidemark-tls", ca, "tidemark.example")
			assert.ElementsMatch(t, deployments, slices.Collect(maps.Keys(r.deployments())))
			assert.Equal(t, "live observe-only rolling", r.powers("prod/db"))
		})
	}
}

// testUpgradeDuringRescue upgrades between two kills of one pod.
func testUpgradeDuringRescue(t *testing.T, r *release, db *workload) {
	r.installLastRelease("--set="+db.sourceValues, "--set=agent.namespaces={"+db.namespace+"},"+webhookValues(), "--set-literal=policy=defaults: {mode: enforce}")
	oldServer, oldAgent := r.start("tidemark"), r.start("tidemark-agent")
	oldServer.await(db.service, "list")
	before := db.pod(t)
	// The container lives for a moment, so that the played kubelet lets its resizes take in place.
	awaitRunningWith := func(need int64) {
		db.kubelet.Need("db", need, 5*time.Second)
		r.eventually(func(t *assert.CollectT) {
			db.kubelet.Sync()
			pod := db.pod(t)
			require.Len(t, pod.Status.ContainerStatuses, 1)
			running := pod.Status.ContainerStatuses[0].State.Running
			require.NotNil(t, running)
			assert.Greater(t, time.Since(running.StartedAt.Time), 7*time.Second)
			assert.Greater(t, memoryLimit(pod), need)
		})
	}
	awaitRunningWith(neededMemory)
	db.awaitWebhook()

	r.install("--reset-then-reuse-values", webhookValues())
	oldServer.stop()
	need := memoryLimit(db.pod(t)) + 1<<20
	db.kubelet.Need("db", need, 5*time.Second)
	db.kubelet.Sync()
	server := r.start("tidemark")
	r.start("tidemark-agent")
	oldAgent.stop()
	awaitRunningWith(need)
	server.await("agent kubernetes", "status")
	db.awaitWebhook()
	assert.Equal(t, before.UID, db.pod(t).UID)
	assert.Equal(t, "1", db.kubectl("get", "statefulset", "db", "-o=jsonpath={.metadata.generation}"), "the template is unchanged")
}
