package chart

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/relay/keda/externalscaler"
)

// testVPAAndKEDA runs both agents with the chart's rights and certificates.
func testVPAAndKEDA(t *testing.T, r *release, db *workload) {
	r.createCRDs("testdata/autoscaler-crds.yaml")
	db.kubectl("apply", "-f", "testdata/autoscalers.yaml")
	operator := r.inNewNamespace("restricted")
	values := strings.ReplaceAll("vpa.enabled=true,vpa.namespaces={NS},keda.enabled=true,keda.namespaces={NS}", "NS", db.namespace)
	r.install(values, db.sourceValues, "policy.defaults.mode=enforce,keda.operatorNamespace="+operator.namespace)
	given := operator.secret("tidemark-keda." + r.namespace)
	r.install("--reuse-values")
	require.Equal(t, given, operator.secret("tidemark-keda."+r.namespace), "an upgrade keeps the certificates")
	require.NotContains(t, given, "ca.key")

	server := r.start("tidemark")
	r.start("tidemark-vpa")
	r.start("tidemark-keda")
	server.await("agent vpa", "status")
	server.await("agent keda", "status")
	assert.ElementsMatch(t, r.rights("tidemark-vpa", db.namespace),
		[]string{"verticalpodautoscalers: list watch", "verticalpodautoscalers/status: patch", "pods: list watch"})
	assert.ElementsMatch(t, r.rights("tidemark-keda", db.namespace),
		[]string{"horizontalpodautoscalers: list watch", "deployments statefulsets: list watch"})
	assert.Empty(t, append(r.rights("tidemark-vpa", r.namespace), r.rights("tidemark-keda", r.namespace)...))

	service, err := r.Client.CoreV1().Services(r.namespace).Get(t.Context(), "tidemark-keda", metav1.GetOptions{})
	require.NoError(t, err)
	ask := func(certificates ...tls.Certificate) (*externalscaler.IsActiveResponse, error) {
		config := trusting(given["ca.crt"], "tidemark-keda."+r.namespace+".svc")
		config.Certificates = certificates
		conn, err := grpc.NewClient(endpoints(service, "8441")[0], grpc.WithTransportCredentials(credentials.NewTLS(config)))
		require.NoError(t, err)
		defer conn.Close()
		return externalscaler.NewExternalScalerClient(conn).IsActive(t.Context(), &externalscaler.ScaledObjectRef{Namespace: db.namespace, Name: "db"})
	}
	certificate, err := tls.X509KeyPair(given["tls.crt"], given["tls.key"])
	require.NoError(t, err)
	r.eventually(func(t *assert.CollectT) {
		response, err := ask(certificate)
		require.NoError(t, err)
		assert.True(t, response.GetResult())
	})
	_, err = ask()
	require.Error(t, err)

	db.kubelet.Need("db", neededMemory, 0)
	r.eventually(func(t *assert.CollectT) {
		assert.NotEmpty(t, db.kubectl("get", "verticalpodautoscaler", "db", "-o=jsonpath={.status.recommendation.containerRecommendations[0].lowerBound.memory}"))
	})
}
