package chart

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	everything = "--values=testdata/everything.yaml"
	reportOnly = "server.enabled=false,server.address=central.example:443,clusterName=eu,auth.existingSecret=central"
	ownSecrets = "auth.existingSecret=a,clickhouse.existingSecret=b,tls.existingSecret=c," +
		"agent.webhook.existingSecret=d,agent.webhook.annotations.inject=d"
)

func TestValuesInstallAndUpgrade(t *testing.T) {
	startCluster(t)
	for name, test := range map[string]struct {
		values      []string
		deployments int
	}{
		"everything":      {[]string{everything}, 2},
		"several servers": {[]string{everything, "clickhouse.addresses={a:9440,b:9440},clickhouse.tls.enabled=true,server.replicas=3"}, 6},
		"report only":     {[]string{reportOnly, "tls.enabled=true"}, 2},
		"own objects":     {[]string{ownSecrets, "persistence.existingClaim=data,rbac.create=false,serviceAccount.create=false"}, 2},
		"vpa and keda":    {[]string{everything, "vpa.enabled=true,keda.enabled=true,keda.insecure=true"}, 4},
		"own scaler TLS":  {[]string{"keda.enabled=true,keda.existingSecret=scaler"}, 3},
		"least":           {[]string{"persistence.enabled=false,sources.kubernetes.enabled=false,agent.dryRun=true"}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRelease(t)
			values := slices.Concat(test.values, []string{"--no-hooks", "agent.namespaces={" + r.Namespace(t) + "," + r.Namespace(t) + "}"})
			for _, step := range [][]string{values, nil, values} { // to the defaults and back
				r.install(step...)
				for _, deployment := range r.deployments() {
					r.admit(deployment.Spec.Template)
				}
			}
			assert.Len(t, r.deployments(), test.deployments)
			r.run("helm", "rollback", r.name)
			assert.Equal(t, []string{"tidemark"}, slices.Collect(maps.Keys(r.deployments())))
		})
	}
}

func TestNodeWithoutPodNetworkOrProvisioner(t *testing.T) {
	r := newRelease(t).inNewNamespace("privileged")
	values := "hostNetwork=true,apiServer.host=127.0.0.1,apiServer.port=6443,persistence.storageClass=-,persistence.volumeName=disk," +
		"server.address=127.0.0.1:8433,agent.namespaces={" + r.Namespace(t) + "}"
	r.install(values)
	taken := map[int32]bool{}
	for _, deployment := range r.deployments() {
		r.admit(deployment.Spec.Template)
		container := deployment.Spec.Template.Spec.Containers[0]
		assert.True(t, deployment.Spec.Template.Spec.HostNetwork)
		assert.Contains(t, container.Env, corev1.EnvVar{Name: "KUBERNETES_SERVICE_PORT", Value: "6443"})
		for _, port := range container.Ports {
			assert.False(t, taken[port.ContainerPort], "two pods need the port %d", port.ContainerPort)
			taken[port.ContainerPort] = true
		}
	}
	require.ErrorContains(t, r.tryInstall(values, "persistence.storageClass=fast"), `has the storageClassName "", which cannot change`)
	r.install()
	assert.Equal(t, "disk", r.kubectl("get", "pvc", "tidemark", "-o=jsonpath={.spec.volumeName}"))
}

func TestUpgradesKeepSecrets(t *testing.T) {
	r := newRelease(t)
	values := "agent.namespaces={" + r.Namespace(t) + "}"
	r.install(values)
	manifest, tokens, ca := r.run("helm", "get", "manifest", r.name), r.secret("tidemark-tokens"), r.secret("tidemark-tls")["ca.crt"]
	r.install(values)
	assert.Equal(t, manifest, r.run("helm", "get", "manifest", r.name))

	visible := r.kubectl("get", "deployments,configmaps", "-o=yaml") + r.run("helm", "get", "notes", r.name)
	for _, secret := range append(slices.Collect(maps.Values(tokens)), r.secret("tidemark-clickhouse")["password"]) {
		assert.NotContains(t, visible, string(secret))
	}

	r.kubectl("patch", "secret", "tidemark-tokens", "-p", `{"data": {"viewer": null}}`)
	r.install(values, "tls.extraHosts={tidemark.example}")
	assert.Len(t, r.secret("tidemark-tokens")["viewer"], 32)
	assert.NotEqual(t, tokens["viewer"], r.secret("tidemark-tokens")["viewer"])
	assert.Equal(t, tokens["agent"], r.secret("tidemark-tokens")["agent"])
	r.verifyCertificate("tidemark-tls", ca, "tidemark.example")

	config, err := r.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(t.Context(), "tidemark-agent."+r.namespace, metav1.GetOptions{})
	require.NoError(t, err)
	client := config.Webhooks[0].ClientConfig
	r.verifyCertificate("tidemark-webhook", client.CABundle, client.Service.Name+"."+client.Service.Namespace+".svc")
}

func (r *release) verifyCertificate(secret string, ca []byte, host string) {
	r.t.Helper()
	pair, err := tls.X509KeyPair(r.secret(secret)["tls.crt"], r.secret(secret)["tls.key"])
	require.NoError(r.t, err)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: trusting(ca, host).RootCAs, DNSName: host})
	require.NoError(r.t, err)
}

// Argo CD renders without access to the cluster.
func TestRenderingIsRepeatableWithExistingSecrets(t *testing.T) {
	r := newRelease(t)
	args := []string{"template", chart, everything, "--set=image.repository=tidemark,agent.namespaces={prod}," + ownSecrets}
	first := r.run("helm", args...)
	assert.Equal(t, first, r.run("helm", args...))
	assert.NotContains(t, first, "kind: Secret")
	assert.Contains(t, first, `"registry.example:5000/tidemark:12345678"`)
}

func TestReleasesCoexist(t *testing.T) {
	r := newRelease(t)
	values := "clickhouse.addresses={db:9000},agent.namespaces={" + r.Namespace(t) + "}"
	for _, last := range []string{"a", "b"} {
		r.name = "v1." + strings.Repeat("x", 49) + last // as long as Helm allows
		r.install(values, "--no-hooks")
	}
	assert.Len(t, r.deployments(), 10)
	r.inNewNamespace("restricted").install(values, "--no-hooks")
}

func TestPolicyMeansTheSameInValues(t *testing.T) {
	r := newRelease(t)
	const file = "testdata/policy.yaml"
	explain := func(file string) (settings []string) {
		for _, service := range []string{"prod/orders", "prod/other"} {
			text := r.run("tidemark", "policy", "explain", service, "--label=version=1.10", "--label=cpu=false", "--label=team={{a}}", "--policy", file)
			settings = append(settings, strings.Fields(regexp.MustCompile(`line \d+`).ReplaceAllString(text, ""))...)
		}
		return settings
	}
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	for _, flag := range r.policyFlags(string(text)) {
		r.install(flag)
		assert.Equal(t, explain(file), explain(r.file(r.policy())))
	}
}

func TestValuesInTheManualRender(t *testing.T) {
	r := newRelease(t)
	page, err := os.ReadFile("../../../docs/operate/chart.md")
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)```yaml\n([^#].*?)```").FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, blocks)
	for _, block := range blocks {
		r.run("helm", "template", chart, "--set=image.repository=tidemark", "--values="+r.file(block[1]))
	}
}

func TestMistakesAreRefused(t *testing.T) {
	r := newRelease(t)
	for _, test := range []struct{ values, want string }{
		{"image.repository=", "set image.repository"},
		{"image.repository=tidemark:1", "repository"},
		{"agent.namespace=prod", "namespace"},
		{"agent.replicas=6", "replicas"},
		{"agent.namespaces=prod", "array"},
		{"agent.namespaces={*}", "namespaces"},
		{"agent.namespaceSelector.matchLabels.a=b", "set agent.clusterWide=true"},
		{"agent.clusterWide=true,agent.namespaceSelector.sizing=tidemark", "sizing"},
		{"agent.clusterWide=true,agent.namespaceSelector.matchExpressions[0].key=a,agent.namespaceSelector.matchExpressions[0].operator=In", "values"},
		{"agent.clusterWide=true,agent.namespaces={a}", "empty that list"},
		{"agent.clusterWide=true,agent.watchAllPods=false", "read all pods"},
		{"policy.default.mode=off", "default"},
		{"policy.policies[0].name=a,policy.policies[0].labels.gold=true", "string"},
		{"auth.extraTokens={ann viewer secret}", "extraTokens"},
		{"server.replicas=2", "set clickhouse.addresses"},
		{"clickhouse.tls.enabled=true", "set clickhouse.addresses"},
		{reportOnly + ",clusterName=", "set clusterName"},
		{reportOnly + ",policy.hold=true", "central server's release"},
		{reportOnly + ",hold=true", "central server's release"},
		{"tls.enabled=false,tls.existingSecret=a", "tls.enabled=true"},
		{"auth.existingSecret=a,rbac.create=false", "set tls.existingSecret"},
		{"ingress.enabled=true", "ingress.host"},
		{"persistence.enabled=false,persistence.existingClaim=a", "persistence.enabled=true"},
		{"sources.prometheus.url=http://ann:secret@prometheus", "sources.prometheus.existingSecret"},
		{"sources.kubernetes.namespaces={a},agent.namespaces={b}", "add it to sources.kubernetes.namespaces"},
		{"agent.operators={cnpg}", "cloudnative-pg"},
		{"agent.customOperators.cache.kind=Cache", "plural"},
		{"agent.webhook.existingSecret=a", "agent.webhook.caBundle"},
		{"vpa.namespaces={a}", "vpa.enabled=true"},
		{"sources.kubernetes.namespaces={a},keda.enabled=true,keda.namespaces={b}", "add it to sources.kubernetes.namespaces"},
		{"keda.insecure=true,keda.existingSecret=a", "only one of"},
	} {
		_, err := r.try("helm", "template", chart, "--set=image.repository=tidemark", "--set="+test.values)
		require.Error(t, err, test.values)
		_, stderr, _ := strings.Cut(err.Error(), "\n")
		assert.Contains(t, stderr, test.want)
	}
}

func TestEveryCallerOfTheServerUsesTLSByDefault(t *testing.T) {
	r := newRelease(t)
	r.install("--no-hooks", "auth.existingSecret=tokens,clickhouse.addresses={db:9000},sources.prometheus.url=http://prometheus:9090",
		"vpa.enabled=true,keda.enabled=true,keda.insecure=true,agent.namespaces={"+r.Namespace(t)+"}")
	require.Len(t, r.deployments(), 8)
	for name, deployment := range r.deployments() {
		assert.Contains(t, deployment.Spec.Template.Spec.Containers[0].Env, corev1.EnvVar{Name: "TIDEMARK_TLS_CA", Value: "/etc/tidemark/ca/ca.crt"}, name)
	}
	for _, host := range []string{"tidemark", "tidemark." + r.namespace, "tidemark." + r.namespace + ".svc.cluster.local"} {
		r.verifyCertificate("tidemark-tls", r.secret("tidemark-tls")["ca.crt"], host)
	}
	assert.Contains(t, r.run("helm", "template", chart, "--set=image.repository=tidemark"), "--tls-cert=")
	assert.Contains(t, r.run("helm", "template", chart, "--set=image.repository=tidemark,"+reportOnly), `{name: TIDEMARK_TLS, value: "true"}`)
}
