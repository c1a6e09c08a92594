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
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/internal/kube/lease"
)

// A standby takes over about two seconds after a planned stop, and within 20 seconds of a crash.
const (
	leaseDuration    = 15 * time.Second
	renewDeadline    = 10 * time.Second // how long a replica acts after its last renewal
	leaseRetryPeriod = time.Second
	leaseCallTimeout = 5 * time.Second
)

// Lease names the Kubernetes Lease by which the replicas of an agent elect the one that acts. The others are standbys: they follow the
// cluster and the recommendations and serve the webhook, but change nothing and report nothing.
type Lease struct {
	Namespace, Name string
	// Address is the host and port at which the other replicas reach this one's webhook. It is also its name in the Lease.
	Address string
	// Dial connects to the Address of another replica. By default it uses TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

func (l *Lease) path() string { return l.Namespace + "/" + l.Name }

// election competes for the Lease on behalf of a Controller. It shows in the agent's status (the Monitor) whether this replica is a
// standby, and why it cannot take part. A standby sends no status to Tidemark's server.
type election struct {
	controller *Controller
	lease      Lease
	elector    *lease.Elector

	mu        sync.Mutex
	hasRead   bool   // the API server has said who holds the Lease
	holder    string // empty if nobody does
	isFailing bool   // the last request for the Lease has failed
}

func newElection(k *Controller, l Lease) *election {
	k.options.Monitor.SetStandby(true)
	e := &election{controller: k, lease: l}
	lock := &resourcelock.LeaseLock{
		LeaseMeta: metav1.ObjectMeta{Namespace: l.Namespace, Name: l.Name}, Client: k.actuator.Client.CoordinationV1(),
		LockConfig: resourcelock.ResourceLockConfig{Identity: l.Address},
	}
	e.elector = lease.NewElector(lease.Config{
		Lock: lock, Duration: leaseDuration, RenewDeadline: renewDeadline, RetryPeriod: leaseRetryPeriod, CallTimeout: leaseCallTimeout,
		Observe: e.observe,
	})
	return e
}

// isActing reports whether this replica may change anything. Without an election, it always may.
func (e *election) isActing() bool {
	if e == nil {
		return true
	}
	_, until := e.elector.Term()
	return time.Now().Before(until)
}

// actsSince returns when this replica last took over the Lease. It returns started if it never has, or if the election is nil.
func (e *election) actsSince(started time.Time) time.Time {
	if e == nil {
		return started
	}
	since, _ := e.elector.Term()
	return cmp.Or(since, started)
}

// check returns an error if this replica no longer acts. The error is not reported to Tidemark's server, because another replica is
// responsible for the service now.
func (e *election) check() error {
	if e.isActing() {
		return nil
	}
	// The outcome deferred has the agent try again later, and Delegated keeps it from reporting the error.
	return &agent.Error{Err: errors.New("this replica of the agent does not hold the Lease"), Outcome: deferred, RetryAfter: planner.PollInterval, Delegated: true}
}

// otherHolder returns the address of the replica that holds the Lease, or "" if this one or none does. The election may be nil.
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

// run competes for the Lease until ctx ends. A replica that loses it does not exit, but keeps serving the webhook as a standby.
func (e *election) run(ctx context.Context) error {
	e.elector.Run(klog.NewContext(ctx, klog.Logger{})) // Discard client-go's log, which has a line for each failed attempt.
	return ctx.Err()
}

// observe is called with the result of each request for the Lease.
func (e *election) observe(outcome lease.Outcome) {
	if outcome.Err != nil {
		e.recordFailure(outcome.Err)
		return
	}
	e.recordHolder(outcome.Holder)
	if outcome.TookOver {
		e.controller.actuator.Logger.Info("this replica acts", "lease", e.lease.path())
		e.controller.enqueueAll() // As a standby, it has dropped all events.
	}
}

func (e *election) recordHolder(holder string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	isOther := holder != "" && holder != e.lease.Address
	if isOther && holder != e.holder {
		e.controller.actuator.Logger.Info("standing by, as another replica acts", "replica", holder)
	}
	e.hasRead, e.isFailing, e.holder = true, false, holder
	e.controller.options.Monitor.SetStandby(holder != e.lease.Address)
	e.controller.options.Monitor.SetProblem("election", nil)
}

// recordFailure shows in the agent's status why the replica cannot take part in the election.
func (e *election) recordFailure(err error) {
	switch {
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err): // Another replica was quicker.
		return
	case errors.Is(err, context.Canceled): // The agent stops.
		return
	case apierrors.IsForbidden(err):
		err = fmt.Errorf("%w: in that namespace, grant it get, create and update on leases, as the chart does", err)
	}
	err = fmt.Errorf("the agent changes nothing without the Lease %s: %w", e.lease.path(), err)
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.isFailing {
		e.controller.actuator.Logger.Warn("cannot take part in the election", "error", err)
	}
	e.isFailing = true
	e.controller.options.Monitor.SetProblem("election", err)
	if e.holder == "" { // No replica is known to act, so this one has to tell the server of the problem.
		e.controller.options.Monitor.SetStandby(false)
	}
}

// release gives up the Lease, so that a standby can take over at once. It must be called after the last change. If it fails, the Lease
// expires.
func (e *election) release(ctx context.Context) {
	if e.isActing() {
		e.elector.Release(ctx, leaseCallTimeout)
	}
}
