package leader_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/server/internal/leader"
)

func TestMain(m *testing.M) { kubetest.Main(m) }

// candidate takes part in an election on a real Lease.
type candidate struct {
	*leader.Elector
	leads chan struct{} // closed when it leads
	stop  context.CancelFunc
	ended chan error
}

func stand(t *testing.T, cluster *kubetest.Cluster, lease, name string) *candidate {
	t.Helper()
	elector, err := leader.NewElector(cluster.Kubeconfig, lease, name)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(context.Background())
	c := &candidate{Elector: elector, leads: make(chan struct{}), stop: stop, ended: make(chan error, 1)}
	var running sync.WaitGroup
	running.Go(func() {
		c.ended <- elector.Run(ctx, func(ctx context.Context) error {
			close(c.leads)
			<-ctx.Done()
			return nil
		})
	})
	t.Cleanup(func() {
		stop()
		running.Wait() // It still tries to give the lease back, which must not outlive the last test.
	})
	return c
}

func TestOneLeadsAndAPlannedStopGivesTheLeaseBack(t *testing.T) {
	cluster := kubetest.Start(t)
	namespace := cluster.Namespace(t)
	lease := namespace + "/tidemark"
	first := stand(t, cluster, lease, "first:8433")
	<-first.leads
	second := stand(t, cluster, lease, "second:8433")
	require.Eventually(t, func() bool { return second.Leader() == "first:8433" }, time.Minute, 10*time.Millisecond)
	select {
	case <-second.leads:
		t.Fatal("both lead")
	default:
	}

	require.Zero(t, second.HeldUntil())
	require.NotZero(t, first.HeldUntil())

	first.stop()
	require.NoError(t, <-first.ended)
	require.Zero(t, first.HeldUntil(), "calls that are still under way must not count on a lease that was given back")
	left, err := cluster.Client.CoordinationV1().Leases(namespace).Get(t.Context(), "tidemark", metav1.GetOptions{})
	require.NoError(t, err)
	require.NotEqual(t, "first:8433", *left.Spec.HolderIdentity)
	<-second.leads
	second.stop()
	require.NoError(t, <-second.ended)
}

func TestLeaderThatWasReplacedEnds(t *testing.T) {
	cluster := kubetest.Start(t)
	namespace := cluster.Namespace(t)
	first := stand(t, cluster, namespace+"/tidemark", "first:8433")
	<-first.leads
	patch := fmt.Sprintf(`{"spec":{"holderIdentity":"other:8433","renewTime":%q}}`, time.Now().UTC().Format("2006-01-02T15:04:05.000000Z"))
	_, err := cluster.Client.CoordinationV1().Leases(namespace).Patch(
		t.Context(), "tidemark", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	require.NoError(t, err)
	require.ErrorIs(t, <-first.ended, leader.ErrDeposed)
}
