package chart

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
)

// lastRelease returns the folder with the sources and the program of the last release.
func lastRelease() string {
	releases := filepath.SplitList(os.Getenv("TIDEMARK_RELEASES"))
	return releases[len(releases)-1]
}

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

// upgradeDuringRescue returns a test that upgrades while the kubelet has yet to apply a raise. The upgrade also turns TLS on, and
// without a policy it ends enforcing.
func upgradeDuringRescue(policy string) func(*testing.T, *release, *workload) {
	return func(t *testing.T, r *release, db *workload) {
		r.installLastRelease("--set="+db.sourceValues, "--set=agent.namespaces={"+db.namespace+"},"+webhookValues(), "--set-literal=policy="+policy)
		oldServer, oldAgent := r.start("tidemark"), r.start("tidemark-agent")
		oldServer.await(db.service, "list")
		before := db.pod(t)
		db.kubelet.RefuseResizes(corev1.PodReasonDeferred)
		db.kubelet.Need("db", neededMemory, 0)
		r.eventually(func(t *assert.CollectT) {
			assert.Greater(t, memoryLimit(db.pod(t)), neededMemory)
			assert.Contains(t, db.kubectl("get", "statefulset", "db", "-o=yaml"), "size.tidemark.dev/db")
		})

		flags := []string{"--reset-then-reuse-values", webhookValues()}
		if policy == "" {
			flags = append(flags, "policy=null")
		}
		r.install(flags...)
		oldServer.stop()
		server := r.start("tidemark")
		r.start("tidemark-agent")
		oldAgent.stop()
		server.eventually(func(t *assert.CollectT) {
			// It exits with 1 while the pod is down.
			status, _ := output(server.command(server.Spec.Containers[0], "status"))
			assert.Contains(t, status, "agent kubernetes")
		})
		db.awaitWebhook()

		db.kubelet.RefuseResizes("")
		r.eventually(func(t *assert.CollectT) {
			status := db.pod(t).Status.ContainerStatuses[0]
			require.NotNil(t, status.State.Running)
			assert.Greater(t, status.Resources.Limits.Memory().Value(), neededMemory)
		})
		assert.Equal(t, before.UID, db.pod(t).UID)
		assert.Equal(t, "1", db.kubectl("get", "statefulset", "db", "-o=jsonpath={.metadata.generation}"), "the template is unchanged")
	}
}
