package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
)

// A standby takes over about two seconds after a planned stop, and within 20 seconds of a crash.
const (
	leaseDuration = 15 * time.Second
	// renewDeadline is how long a replica acts after its last renewal. The rest of leaseDuration is for writes that are under way.
	renewDeadline    = 10 * time.Second
	leaseRetryPeriod = time.Second
	leaseCallTimeout = 5 * time.Second
)

// Lease is the Lease of Kubernetes by which the replicas of an agent elect the one that acts. The others are standbys: they follow the
// cluster and the recommendations and serve the webhook, but change nothing and report nothing.
type Lease struct {
	Namespace, Name string
	// Address is the host and port at which the other replicas reach this one's webhook. It is also its name in the Lease, so a replica
	// that crashes and restarts in its pod acts again at once.
	Address string
	// Dial connects to the Address of another replica. By default it uses TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// election takes part in the election for a Controller. It is the lock of client-go's elector, and so sees each renewal. Unlike the
// elector's callbacks, the time of the last one also gives the right answer after the process was frozen.
type election struct {
	resourcelock.Interface

	controller *Controller
	lease      Lease

	mu        sync.Mutex
	hasRead   bool      // the API server has said who holds the Lease
	holder    string    // empty if nobody does
	actsUntil time.Time // zero while another replica holds it
	tookOver  time.Time // when this replica last began to act
	isFailing bool
}

func newElection(k *Controller, lease Lease) *election {
	k.options.Monitor.SetStandby(true)
	return &election{controller: k, lease: lease, Interface: &resourcelock.LeaseLock{
		LeaseMeta: metav1.ObjectMeta{Namespace: lease.Namespace, Name: lease.Name}, Client: k.actuator.Client.CoordinationV1(),
		LockConfig: resourcelock.ResourceLockConfig{Identity: lease.Address},
	}}
}

// isActing reports whether this replica may change anything. Without an election, it always may.
func (e *election) isActing() bool {
	if e == nil {
		return true
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Now().Before(e.actsUntil)
}

// actsSince returns when this replica has last begun to act, or else when it has started. The election may be nil.
func (e *election) actsSince(started time.Time) time.Time {
	if e == nil {
		return started
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return cmp.Or(e.tookOver, started)
}

// check returns an error for a step of a replica that no longer acts. The server is not told, as another replica has the service now.
func (e *election) check() error {
	if e.isActing() {
		return nil
	}
	return &agent.Error{Err: errors.New("this replica of the agent does not hold the Lease"), Outcome: deferred, RetryAfter: plan.PollInterval, Delegated: true}
}

// otherHolder returns the address of the replica that holds the Lease, or "" unless that is another one. The election may be nil.
func (e *election) otherHolder() string {
	if e == nil {
		return ""
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.holder == e.lease.Address {
		return ""
	}
	return e.holder
}

// isInformed reports whether the replica knows who holds the Lease, and could take over.
func (e *election) isInformed() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.hasRead && !e.isFailing
}

// run competes for the Lease until ctx ends. A replica that loses it becomes a standby, so that its webhook goes on.
func (e *election) run(ctx context.Context) error {
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: e, LeaseDuration: leaseDuration, RenewDeadline: renewDeadline, RetryPeriod: leaseRetryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) {}, OnStoppedLeading: func() {}},
	})
	if err != nil {
		return fmt.Errorf("elect the replica that acts: %w", err)
	}
	for ctx.Err() == nil {
		elector.Run(klog.NewContext(ctx, klog.Logger{})) // It would log each failed attempt.
	}
	return ctx.Err()
}

// Get implements resourcelock.Interface.
func (e *election) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, leaseCallTimeout)
	defer cancel()
	record, raw, err := e.Interface.Get(ctx)
	switch {
	case apierrors.IsNotFound(err): // The elector creates it.
	case err != nil:
		e.recordFailure(err)
	case record.HolderIdentity != e.lease.Address:
		e.recordHolder(record.HolderIdentity, time.Time{})
	}
	return record, raw, err
}

// Create implements resourcelock.Interface.
func (e *election) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return e.renew(ctx, record, e.Interface.Create)
}

// Update implements resourcelock.Interface.
func (e *election) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return e.renew(ctx, record, e.Interface.Update)
}

func (e *election) renew(
	ctx context.Context, record resourcelock.LeaderElectionRecord, write func(context.Context, resourcelock.LeaderElectionRecord) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, leaseCallTimeout)
	defer cancel()
	began := time.Now()
	if err := write(ctx, record); err != nil {
		e.recordFailure(err)
		return err
	}
	if wasActing := e.recordHolder(e.lease.Address, began.Add(renewDeadline)); !wasActing {
		e.controller.actuator.Logger.InfoContext(ctx, "this replica acts", "lease", e.Describe())
		e.controller.enqueueAll()
	}
	return nil
}

// recordHolder takes an answer of the API server, and reports whether this replica was acting until then.
func (e *election) recordHolder(holder string, actsUntil time.Time) (wasActing bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	isOther := holder != "" && holder != e.lease.Address
	if isOther && holder != e.holder {
		e.controller.actuator.Logger.Info("standing by, as another replica acts", "replica", holder)
	}
	wasActing = time.Now().Before(e.actsUntil)
	if !wasActing && holder == e.lease.Address {
		e.tookOver = time.Now()
	}
	e.hasRead, e.isFailing, e.holder, e.actsUntil = true, false, holder, actsUntil
	e.controller.options.Monitor.SetStandby(holder != e.lease.Address)
	e.controller.options.Monitor.SetProblem("election", nil)
	return wasActing
}

// recordFailure names what keeps the replica out of the election.
func (e *election) recordFailure(err error) {
	switch {
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err): // Another replica was quicker.
		return
	case errors.Is(err, context.Canceled): // The agent stops.
		return
	case apierrors.IsForbidden(err):
		err = fmt.Errorf("%w: in that namespace, grant it get, create and update on leases, as the chart does", err)
	}
	err = fmt.Errorf("the agent changes nothing without the Lease %s: %w", e.Describe(), err)
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.isFailing {
		e.controller.actuator.Logger.Warn("cannot take part in the election", "error", err)
	}
	e.isFailing = true
	e.controller.options.Monitor.SetProblem("election", err)
	if e.holder == "" { // No other replica would tell the server.
		e.controller.options.Monitor.SetStandby(false)
	}
}

// release lets a standby take over at once. It must be called after the last step. If it fails, the Lease expires.
func (e *election) release(ctx context.Context) {
	if !e.isActing() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseCallTimeout)
	defer cancel()
	_ = retry.RetryOnConflict(retry.DefaultRetry, func() error {
		record, _, err := e.Interface.Get(ctx)
		if err != nil || record.HolderIdentity != e.lease.Address {
			return err
		}
		record.HolderIdentity = ""
		return e.Interface.Update(ctx, *record)
	})
}
