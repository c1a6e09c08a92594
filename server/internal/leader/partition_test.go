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
	"time"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/leader"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// behindProxy returns a kubeconfig with which the cluster cannot be reached while cut is set.
func behindProxy(t *testing.T, cluster *kubetest.Cluster, cut *atomic.Bool) string {
	return behindSlowProxy(t, cluster, cut, new(atomic.Bool))
}

// behindSlowProxy is like behindProxy. While slow is set, the cluster stores each write, but the answer does not come in time.
func behindSlowProxy(t *testing.T, cluster *kubetest.Cluster, cut, slow *atomic.Bool) string {
	target, err := url.Parse(cluster.Config.Host)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(cluster.Config)
	require.NoError(t, err)
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy.ModifyResponse = func(response *http.Response) error {
		if request := response.Request; request.Method != http.MethodGet && slow.Load() {
			<-request.Context().Done()
		}
		return nil
	}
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

func TestLeaderDoesNotResumeAfterAnotherHasLed(t *testing.T) {
	cluster := kubetest.Start(t)
	for name, isSlow := range map[string]bool{"fast API": false, "no write was ever acknowledged": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lease, cut, slow := cluster.Namespace(t)+"/tidemark", new(atomic.Bool), new(atomic.Bool)
			slow.Store(isSlow)
			first := stand(t, &kubetest.Cluster{Kubeconfig: behindSlowProxy(t, cluster, cut, slow)}, lease, "first:8433")
			<-first.leads
			cut.Store(true)
			second := stand(t, cluster, lease, "second:8433")
			<-second.leads
			require.True(t, first.HeldUntil().Before(time.Now()))
			second.stop()
			require.NoError(t, <-second.ended)

			cut.Store(false)
			require.ErrorIs(t, <-first.ended, leader.ErrDeposed)
		})
	}
}

func TestLeaderKeepsLeadingWithASlowAPI(t *testing.T) {
	cluster := kubetest.Start(t)
	for name, test := range map[string]struct {
		follower bool
		patch    string // of the Lease, once the API is slow
	}{
		"alone":                           {},
		"with a follower":                 {follower: true},
		"after somebody clears the Lease": {patch: `{"spec":{"holderIdentity":""}}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			namespace, slow := cluster.Namespace(t), new(atomic.Bool)
			leases := cluster.Client.CoordinationV1().Leases(namespace)
			first := stand(t, &kubetest.Cluster{Kubeconfig: behindSlowProxy(t, cluster, new(atomic.Bool), slow)}, namespace+"/tidemark", "first:8433")
			<-first.leads
			if test.follower {
				stand(t, cluster, namespace+"/tidemark", "second:8433")
			}
			slow.Store(true)
			if test.patch != "" {
				_, err := leases.Patch(t.Context(), "tidemark", types.MergePatchType, []byte(test.patch), metav1.PatchOptions{})
				require.NoError(t, err)
			}
			select {
			case err := <-first.ended:
				t.Fatalf("the leader has ended: %v", err)
			case <-time.After(12 * time.Second): // for several renewals to fail
			}
			require.True(t, first.HeldUntil().Before(time.Now()), "no renewal was acknowledged")

			slow.Store(false)
			require.Eventually(t, func() bool { return first.HeldUntil().After(time.Now()) }, time.Minute, 50*time.Millisecond)
			first.stop()
			require.NoError(t, <-first.ended)
		})
	}
}
