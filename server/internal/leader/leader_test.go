package leader_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/server/internal/leader"
)

func TestMain(m *testing.M) { kubetest.Main(m) }

// contest is an election on a real Lease, with the clock of a synctest bubble. The Lease lasts four seconds, so on the wall clock a
// stall of the machine would change who leads.
type contest struct {
	*kubetest.Cluster
	t         *testing.T
	namespace string

	// These channels are from outside the bubble, so its clock stands still while a call waits for them.
	calls chan func(context.Context)
	done  chan struct{}
}

func runContest(t *testing.T, script func(*testing.T, *contest)) {
	t.Parallel()
	cluster := kubetest.Start(t)
	c := &contest{Cluster: cluster, namespace: cluster.Namespace(t), calls: make(chan func(context.Context)), done: make(chan struct{})}
	defer close(c.calls)
	go func() {
		for call := range c.calls {
			call(t.Context())
			c.done <- struct{}{}
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		c.t = t
		script(t, c)
	})
}

// outside makes a call that uses the network, which must not happen in the bubble.
func outside[T any](c *contest, call func(context.Context) (T, error)) (result T, err error) {
	c.calls <- func(ctx context.Context) { result, err = call(ctx) }
	<-c.done
	return result, err
}

func (c *contest) leases() coordinationclient.LeaseInterface {
	return c.Client.CoordinationV1().Leases(c.namespace)
}

func (c *contest) patchLease(patch string) {
	_, err := outside(c, func(ctx context.Context) (*coordinationv1.Lease, error) {
		return c.leases().Patch(ctx, "tidemark", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	})
	require.NoError(c.t, err)
}

// connection is a candidate's client for the Lease.
type connection struct {
	coordinationclient.LeaseInterface
	contest *contest
	isCut   atomic.Bool // the API server cannot be reached
	isSlow  atomic.Bool // it stores each write, but the answer does not come in time
}

type leaseCall func(context.Context) (*coordinationv1.Lease, error)

func (c *connection) Leases(string) coordinationclient.LeaseInterface { return c }

func (c *connection) Get(_ context.Context, name string, options metav1.GetOptions) (*coordinationv1.Lease, error) {
	return c.send(func(ctx context.Context) (*coordinationv1.Lease, error) {
		return c.LeaseInterface.Get(ctx, name, options)
	})
}

func (c *connection) Create(ctx context.Context, lease *coordinationv1.Lease, options metav1.CreateOptions) (*coordinationv1.Lease, error) {
	return c.write(ctx, func(ctx context.Context) (*coordinationv1.Lease, error) {
		return c.LeaseInterface.Create(ctx, lease, options)
	})
}

func (c *connection) Update(ctx context.Context, lease *coordinationv1.Lease, options metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	return c.write(ctx, func(ctx context.Context) (*coordinationv1.Lease, error) {
		return c.LeaseInterface.Update(ctx, lease, options)
	})
}

func (c *connection) send(call leaseCall) (*coordinationv1.Lease, error) {
	if c.isCut.Load() {
		return nil, errors.New("the API server cannot be reached")
	}
	return outside(c.contest, call)
}

func (c *connection) write(ctx context.Context, call leaseCall) (*coordinationv1.Lease, error) {
	lease, err := c.send(call)
	if c.isSlow.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return lease, err
}

// candidate takes part in a contest.
type candidate struct {
	*leader.Elector
	*connection
	leads chan struct{} // closed when it leads
	stop  context.CancelFunc
	ended chan error
}

// stand starts a candidate, after some changes to its connection.
func (c *contest) stand(name string, changes ...func(*connection)) *candidate {
	elector, err := outside(c, func(context.Context) (*leader.Elector, error) {
		return leader.NewElector(c.Kubeconfig, c.namespace+"/tidemark", name)
	})
	require.NoError(c.t, err)
	client := &connection{LeaseInterface: c.leases(), contest: c}
	for _, change := range changes {
		change(client)
	}
	elector.SetClient(client)
	ctx, stop := context.WithCancel(c.t.Context())
	started := &candidate{Elector: elector, connection: client, leads: make(chan struct{}), stop: stop, ended: make(chan error, 1)}
	var running sync.WaitGroup
	running.Go(func() {
		started.ended <- elector.Run(ctx, func(ctx context.Context) error {
			close(started.leads)
			<-ctx.Done()
			return nil
		})
	})
	c.t.Cleanup(running.Wait)
	return started
}

// receive waits for a minute of the bubble at most. Its clock would otherwise run on for as long as a candidate does.
func receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(time.Minute):
		require.FailNow(t, "it has not happened within a minute")
	}
	return value
}

func TestOneLeadsAndAPlannedStopGivesTheLeaseBack(t *testing.T) {
	runContest(t, func(t *testing.T, c *contest) {
		first := c.stand("first:8433")
		receive(t, first.leads)
		second := c.stand("second:8433")
		time.Sleep(10 * time.Second)
		require.Equal(t, "first:8433", second.Leader())
		select {
		case <-second.leads:
			t.Fatal("both lead")
		default:
		}
		require.Zero(t, second.HeldUntil())
		require.NotZero(t, first.HeldUntil())

		first.stop()
		require.NoError(t, receive(t, first.ended))
		require.Zero(t, first.HeldUntil(), "calls that are still under way must not count on a lease that was given back")
		left, err := first.Get(t.Context(), "tidemark", metav1.GetOptions{})
		require.NoError(t, err)
		require.NotEqual(t, "first:8433", *left.Spec.HolderIdentity)
		receive(t, second.leads)
		second.stop()
		require.NoError(t, receive(t, second.ended))
	})
}

func TestLeaderThatWasReplacedEnds(t *testing.T) {
	runContest(t, func(t *testing.T, c *contest) {
		first := c.stand("first:8433")
		receive(t, first.leads)
		c.patchLease(fmt.Sprintf(`{"spec":{"holderIdentity":"other:8433","renewTime":%q}}`, time.Now().UTC().Format(metav1.RFC3339Micro)))
		require.ErrorIs(t, receive(t, first.ended), leader.ErrDeposed)
	})
}

func TestLeaderDoesNotResumeAfterAnotherHasLed(t *testing.T) {
	for name, isSlow := range map[string]bool{"fast API": false, "no write was ever acknowledged": true} {
		t.Run(name, func(t *testing.T) {
			runContest(t, func(t *testing.T, c *contest) {
				first := c.stand("first:8433", func(client *connection) { client.isSlow.Store(isSlow) })
				receive(t, first.leads)

				first.isCut.Store(true)
				second := c.stand("second:8433")
				receive(t, second.leads)
				require.True(t, first.HeldUntil().Before(time.Now()))
				second.stop()
				require.NoError(t, receive(t, second.ended))

				first.isCut.Store(false)
				require.ErrorIs(t, receive(t, first.ended), leader.ErrDeposed)
			})
		})
	}
}

func TestLeaderKeepsLeadingWithASlowAPI(t *testing.T) {
	for name, meanwhile := range map[string]func(*contest){
		"alone":                           func(*contest) {},
		"with a follower":                 func(c *contest) { c.stand("second:8433") },
		"after somebody clears the Lease": func(c *contest) { c.patchLease(`{"spec":{"holderIdentity":""}}`) },
	} {
		t.Run(name, func(t *testing.T) {
			runContest(t, func(t *testing.T, c *contest) {
				first := c.stand("first:8433")
				receive(t, first.leads)

				first.isSlow.Store(true)
				meanwhile(c)
				time.Sleep(12 * time.Second) // for several renewals to fail
				require.Empty(t, first.ended, "the leader has ended")
				require.True(t, first.HeldUntil().Before(time.Now()), "no renewal was acknowledged")

				first.isSlow.Store(false)
				time.Sleep(5 * time.Second)
				require.True(t, first.HeldUntil().After(time.Now()))
				first.stop()
				require.NoError(t, receive(t, first.ended))
			})
		})
	}
}
