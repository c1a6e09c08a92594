// Package lease elects one of several replicas by a Lease of Kubernetes, with client-go's elector.
package lease

import (
	"context"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/util/retry"
)

// Config describes the part of one replica in an election.
type Config struct {
	// Lock is the Lease, with the identity of this replica. Use an identity that survives a restart of the container, such as the replica's
	// address. A replica that has crashed then finds its own name in the Lease, and need not wait for it to expire.
	Lock resourcelock.Interface
	// Duration is how long the other replicas wait after the last renewal before they take the Lease. RenewDeadline is shorter: it is
	// how long after a renewal this replica acts as the leader. The difference lets its last writes finish before another takes over.
	Duration, RenewDeadline time.Duration
	// RetryPeriod is the time between two attempts to take or renew the Lease. CallTimeout limits each call of the API server.
	RetryPeriod, CallTimeout time.Duration
	// Observe, if it is not nil, is called after each attempt to write the Lease. It is also called after a read that has failed, or has
	// shown that this replica is not the holder.
	Observe func(Outcome)
}

// Outcome is what a call of the API server has shown.
type Outcome struct {
	Holder   string // empty if nobody holds the Lease
	TookOver bool   // this replica holds it now, and did not before the call
	Err      error
}

// Elector takes part in an election, and records until when the last renewal makes this replica the leader. Callers compare that time with
// the clock before they act. The callbacks of client-go are not enough: a process that was frozen for a while would go on acting as the
// leader until client-go notices the loss.
type Elector struct {
	config  Config
	elector *leaderelection.LeaderElector

	mu                   sync.Mutex
	heldSince, heldUntil time.Time
}

// NewElector returns an elector that has yet to be run. It panics if the lock has no identity, or the times contradict each other.
func NewElector(config Config) *Elector {
	if config.Observe == nil {
		config.Observe = func(Outcome) {}
	}
	e := &Elector{config: config}
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: timedLock{config.Lock, e}, LeaseDuration: config.Duration, RenewDeadline: config.RenewDeadline, RetryPeriod: config.RetryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) {}, OnStoppedLeading: func() {}},
	})
	if err != nil {
		panic(err)
	}
	e.elector = elector
	return e
}

// Run competes for the Lease until ctx ends, also after this replica has lost it.
func (e *Elector) Run(ctx context.Context) {
	for ctx.Err() == nil {
		e.elector.Run(ctx)
	}
}

// Holder returns the identity that was last seen in the Lease, or "".
func (e *Elector) Holder() string { return e.elector.GetLeader() }

// Term returns when this replica last became the leader, and until when it is certain that no other replica is the leader. Both times are
// zero until this replica has first written the Lease. until is also zero after a read has shown that this replica is not the holder, and
// after Release.
func (e *Elector) Term() (since, until time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.heldSince, e.heldUntil
}

// Release lets another replica take over at once, if this one holds the Lease. If that fails, the Lease expires. Call it after Run has
// returned; ctx may have ended.
//
// Client-go's option ReleaseOnCancel is not used, because it also releases after each failed renewal, so with a slow API server the
// replicas would depose each other in turn.
func (e *Elector) Release(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	e.setHeldUntil(time.Time{}) // Calls that are still under way must not rely on the last renewal.
	lock := e.config.Lock
	_ = retry.RetryOnConflict(retry.DefaultRetry, func() error {
		record, _, err := lock.Get(ctx)
		if err != nil || record.HolderIdentity != lock.Identity() {
			return err
		}
		record.HolderIdentity, record.LeaseDurationSeconds = "", 1
		return lock.Update(ctx, *record)
	})
}

// setHeldUntil records until when this replica is the leader. The zero time means that it is not. It returns true if the replica becomes
// the leader by this call, which includes a renewal after the previous one has run out.
func (e *Elector) setHeldUntil(until time.Time) (tookOver bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	tookOver = !until.IsZero() && !now.Before(e.heldUntil)
	if tookOver {
		e.heldSince = now
	}
	e.heldUntil = until
	return tookOver
}

// timedLock wraps the lock for client-go's elector. It gives each call a timeout, and reports the outcome to the Elector.
type timedLock struct {
	resourcelock.Interface
	elector *Elector
}

// Get implements resourcelock.Interface.
func (l timedLock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	config := &l.elector.config
	ctx, cancel := context.WithTimeout(ctx, config.CallTimeout)
	defer cancel()
	record, raw, err := l.Interface.Get(ctx)
	switch {
	case apierrors.IsNotFound(err): // The elector creates it.
	case err != nil:
		config.Observe(Outcome{Err: err})
	case record.HolderIdentity != l.Identity():
		l.elector.setHeldUntil(time.Time{})
		config.Observe(Outcome{Holder: record.HolderIdentity})
	}
	return record, raw, err
}

// Create implements resourcelock.Interface.
func (l timedLock) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.renew(ctx, func(ctx context.Context) error { return l.Interface.Create(ctx, record) })
}

// Update implements resourcelock.Interface.
func (l timedLock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.renew(ctx, func(ctx context.Context) error { return l.Interface.Update(ctx, record) })
}

// renew makes a write that takes or renews the Lease. The leadership counts from before the write, because the other replicas may see the
// write, and begin to wait, long before its response arrives here.
func (l timedLock) renew(ctx context.Context, write func(context.Context) error) error {
	config := &l.elector.config
	ctx, cancel := context.WithTimeout(ctx, config.CallTimeout)
	defer cancel()
	began := time.Now()
	if err := write(ctx); err != nil {
		config.Observe(Outcome{Err: err})
		return err
	}
	tookOver := l.elector.setHeldUntil(began.Add(config.RenewDeadline))
	config.Observe(Outcome{Holder: l.Identity(), TookOver: tookOver})
	return nil
}
