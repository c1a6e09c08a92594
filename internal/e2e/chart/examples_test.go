package chart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// testExamples upgrades the manifests of the last release, and then runs each directory of examples/kubernetes.
func testExamples(t *testing.T, r *release, db *workload) {
	const examples = "../../../examples/kubernetes/"
	readme, err := os.ReadFile(examples + "README.md")
	require.NoError(t, err)
	_, script, _ := strings.Cut(string(readme), "```sh\n")
	script, _, _ = strings.Cut(script, "kubectl apply")
	r.run("sh", "-ec", script)
	r.namespace = "tidemark"
	r.kubectl("label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")

	edits := strings.NewReplacer("namespace: prod", "namespace: "+db.namespace, "namespace=prod", "namespace="+db.namespace,
		"clickhouse.clickhouse.svc:9000", r.startClickHouse(string(r.secret("tidemark")["clickhouse-password"])),
		"- --sizings-writer", "- --namespace="+db.namespace+"\n        - --sizings-writer", // Other tests write their own.
		// The API server cannot reach Services, so the webhook must match no pod.
		"operator: NotIn", "operator: In", "- kube-system\n      - tidemark\n", "- none\n")
	apply := func(dir string) {
		manifest := edits.Replace(r.run("kubectl", "kustomize", dir))
		require.NotContains(t, manifest, "kube-system")
		r.run("kubectl", "apply", "-f", r.file(manifest))
	}
	apply(filepath.Join(lastRelease(), "examples/kubernetes/base"))
	job, err := os.ReadFile(examples + "schema.yaml")
	require.NoError(t, err)
	r.runJob(r.kubectl("create", "-f", r.file(edits.Replace(string(job))), "-o=jsonpath={.metadata.name}"))

	for _, dir := range []string{"base", "standalone", "leader-elect"} {
		apply(examples + dir)
		server, source, agent := r.start("tidemark"), r.start("tidemark-source"), r.start("tidemark-agent")
		server.await(db.service, "list", "--token-file=/etc/tidemark/operator-token")
		db.awaitSizing("{.status.size}", "1/1Gi")
		agent.stop()
		source.stop()
		server.stop()
	}
}
