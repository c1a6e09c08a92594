package chart

import (
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/util/cert"
)

// createTokens follows the manual's advice for Argo CD.
func (r *release) createTokens() {
	dir := r.t.TempDir()
	for _, role := range []string{"operator", "source", "agent"} {
		r.run("tidemark", "token", role, role, "--write-secret", dir+"/"+role, "--append-line", dir+"/tokens")
	}
	r.kubectl("create", "secret", "generic", "tokens", "--from-file", dir)
}

// sync does what Argo CD does: it renders without access to the cluster, applies the result, and runs the hook of the certificate.
func (r *release) sync(values ...string) (manifest string) {
	r.t.Helper()
	manifest = r.run("helm", "template", r.name, chart, "--namespace", r.namespace,
		"--set=image.repository=tidemark,policyCheck.enabled=false,sizings.installCRD=false", "--set="+strings.Join(values, ","))
	r.run("kubectl", "apply", "-f", r.file(manifest))
	r.runJob("tidemark-certificate")
	r.kubectl("delete", "job", "tidemark-certificate")
	return manifest
}

// testArgoCD has the values of the manual, which name no certificate for the server.
func testArgoCD(t *testing.T, r *release, db *workload) {
	r.createTokens()
	r.createSecret("clickhouse", map[string]string{"password": "secret"})
	chain, key, err := cert.GenerateSelfSignedCertKey("webhook", []net.IP{{127, 0, 0, 1}}, nil)
	require.NoError(t, err)
	r.createSecret("webhook", map[string]string{"tls.crt": string(chain), "tls.key": string(key)})
	values := []string{
		"auth.existingSecret=tokens,clickhouse.existingSecret=clickhouse,agent.webhook.existingSecret=webhook,agent.webhook.annotations.inject=a",
		db.sourceValues, db.agentValues,
	}
	manifest, certificate := r.sync(values...), r.secret("tidemark-tls")
	assert.Equal(t, manifest, r.sync(values...))
	assert.Equal(t, certificate, r.secret("tidemark-tls"))

	server, agent := r.start("tidemark"), r.start("tidemark-agent")
	assert.Contains(t, agent.Spec.Containers[0].Env, corev1.EnvVar{Name: "TIDEMARK_TLS", Value: "true"})
	server.await("agent kubernetes", "status")

	// A further host needs a new certificate, from the same CA.
	r.sync(slices.Concat(values, []string{"tls.extraHosts={tidemark.example}"})...)
	server.stop()
	server = r.start("tidemark")
	address := "https://" + server.address(intstr.FromString("http"))
	assert.Contains(t, get(t, trusting(certificate["ca.crt"], "tidemark.example"), address), "<title>Tidemark")
	db.awaitRescue()
}
