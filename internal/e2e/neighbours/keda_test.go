package neighbours

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/kedacore/keda/v2/pkg/scalers/externalscaler"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const kedaModule = "github.com/kedacore/keda/v2"

func TestKEDAsClientReadsTheScaler(t *testing.T) {
	l := relaytest.New(t, "Deployment")
	address := porttest.Reserve(t)
	runAgent(l, "keda", "--scaler-listen", address)
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	require.NoError(t, err)
	defer conn.Close()
	client := externalscaler.NewExternalScalerClient(conn)
	ref := &externalscaler.ScaledObjectRef{Name: "orders", Namespace: l.Namespace, ScalerMetadata: map[string]string{"scalerAddress": address}}

	specs, err := client.GetMetricSpec(t.Context(), ref)
	require.NoError(t, err)
	require.Len(t, specs.GetMetricSpecs(), 1)
	spec := specs.GetMetricSpecs()[0]
	require.Equal(t, []any{int64(1), 1.0}, []any{spec.GetTargetSize(), spec.GetTargetSizeFloat()})
	l.AddScaledObjectAutoscaler("orders", "Deployment", spec.GetMetricName(), 100)

	specStream, err := client.StreamMetricSpec(t.Context(), ref)
	require.NoError(t, err)
	_, err = specStream.Recv()
	require.Equal(t, codes.Unimplemented, status.Code(err), "KEDA then polls")

	stream, err := client.StreamIsActive(t.Context(), ref)
	require.NoError(t, err)
	expect := func(replicas int64) {
		t.Helper()
		l.Eventually(func(c *assert.CollectT) {
			metrics, err := client.GetMetrics(t.Context(), &externalscaler.GetMetricsRequest{ScaledObjectRef: ref, MetricName: spec.GetMetricName()})
			require.NoError(c, err)
			require.Len(c, metrics.GetMetricValues(), 1)
			value := metrics.GetMetricValues()[0]
			assert.Equal(c, []any{replicas, float64(replicas)}, []any{value.GetMetricValue(), value.GetMetricValueFloat()})
		})
		active, err := client.IsActive(t.Context(), ref)
		require.NoError(t, err)
		require.Equal(t, replicas > 0, active.GetResult())
	}
	pushed := func() bool {
		response, err := stream.Recv()
		require.NoError(t, err)
		return response.GetResult()
	}
	expect(2)
	require.True(t, pushed())
	l.Advise(relaytest.Service, size.Size{Replicas: 5})
	expect(5)
	l.Scale("Deployment", 5)
	l.AwaitReport("APPLIED", "")
	l.Scale("Deployment", 0)
	require.False(t, pushed())
	expect(0)

	ref.ScalerMetadata["observe"] = "never"
	_, err = client.IsActive(t.Context(), ref)
	require.Equal(t, codes.InvalidArgument, status.Code(err), "the metadata arrives")
}

func TestManifestsFitKEDAsCRDs(t *testing.T) {
	l := relaytest.New(t, "Deployment")
	defineKinds(l, kedaModule, "config/crd/bases/keda.sh_scaledobjects.yaml")
	defineKinds(l, kedaModule, "config/crd/bases/keda.sh_clustertriggerauthentications.yaml")
	object := fromManual(t, "guides/replicas.md", "(?s)```yaml\n(apiVersion: keda.sh.*?)```")[0]
	l.Create("/apis/keda.sh/v1alpha1/namespaces/"+l.Namespace+"/scaledobjects", object)

	rendered, err := exec.Command("helm", "template", "tidemark", "../../../deploy/helm/tidemark", "--namespace=tidemark",
		"--set=image.repository=tidemark,keda.enabled=true", "--show-only=templates/keda.yaml").Output()
	require.NoError(t, err)
	require.Contains(t, string(rendered), "kind: ClusterTriggerAuthentication")
	for manifest := range strings.SplitSeq(string(rendered), "\n---\n") {
		if strings.Contains(manifest, "kind: ClusterTriggerAuthentication") {
			l.Create("/apis/keda.sh/v1alpha1/clustertriggerauthentications", manifest)
		}
	}
	named := fromManual(t, "guides/replicas.md", `kind: ClusterTriggerAuthentication, name: ([\w.-]+)`)[0]
	l.Patch("/apis/keda.sh/v1alpha1/clustertriggerauthentications/"+named, "{}") // it exists
}
