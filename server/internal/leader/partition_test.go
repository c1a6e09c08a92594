package leader_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// behindProxy returns a kubeconfig with which the cluster cannot be reached while cut is set.
func behindProxy(t *testing.T, cluster *kubetest.Cluster, cut *atomic.Bool) string {
	target, err := url.Parse(cluster.Config.Host)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(cluster.Config)
	require.NoError(t, err)
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cut.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else {
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(front.Close)
	path := filepath.Join(t.TempDir(), "kubeconfig")
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil,
		"current-context: c\ncontexts: [{name: c, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: %q}}]\n", front.URL), 0o600))
	return path
}

func TestLeaderWithoutItsLeaseRescuesButStartsNoScaleDown(t *testing.T) {
	cluster, cut := kubetest.Start(t), new(atomic.Bool)
	s := servertest.StartOn(t, servertest.NewTables(), server.Config{
		Brake: 0.05, LeaderElect: true, Advertise: "first:8433", Lease: cluster.Namespace(t) + "/tidemark", Kubeconfig: behindProxy(t, cluster, cut),
	})
	queue := tidemarkv1.NewQueueServiceClient(s.Conn)
	await(t, func() bool {
		_, err := queue.ListQueueItems(t.Context(), &tidemarkv1.ListQueueItemsRequest{})
		return err == nil
	})

	cut.Store(true)
	await(t, func() bool {
		status, _ := queue.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		return strings.Contains(fmt.Sprint(status.GetProblems()), "cannot be renewed")
	})
	s.AddService(t, "prod/orders", nil)
	s.Kill("prod/orders")
	r := s.Evaluate(t, "prod/orders")
	require.Greater(t, r.GetTarget().GetMemoryBytes(), r.GetCurrent().GetMemoryBytes())
	require.Equal(t, r.GetCurrent().GetCpuMillis(), r.GetTarget().GetCpuMillis())

	cut.Store(false)
	await(t, func() bool {
		return s.Evaluate(t, "prod/orders").GetTarget().GetCpuMillis() < r.GetCurrent().GetCpuMillis()
	})
}
