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
	// Lock is the Lease. With the replica's address as its identity, a replica that crashes and restarts in its pod holds it again at once.
	Lock resourcelock.Interface
	// Duration is how long the others wait for a renewal. RenewDeadline is how long a renewal counts for this replica. The rest of
	// Duration is for writes that are under way.
	Duration, RenewDeadline  time.Duration
	RetryPeriod, CallTimeout time.Duration
	// Observe, if it is not nil, gets the outcome of each renewal, and of each read that fails or finds the Lease not to be this replica's.
	Observe func(Outcome)
}

// Outcome is what a call of the API server has shown.
type Outcome struct {
	Holder   string // empty if nobody holds the Lease
	TookOver bool   // this replica holds it now, and did not before the call
	Err      error
}

// Elector takes part in an election. It times each renewal, because the callbacks of client-go come too late if the process was frozen.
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

// Term returns when this replica last began to hold the Lease, and until when no other one can. Both are zero until a write has been
// acknowledged, and the end is also zero once the Lease is seen not to be this replica's, or is released.
func (e *Elector) Term() (since, until time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.heldSince, e.heldUntil
}

// Release lets another replica take over at once, if this one holds the Lease. If that fails, the Lease expires. Call it after Run has
// returned; ctx may have ended. Client-go's ReleaseOnCancel also releases after each failed renewal, so with a slow API server the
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

// setHeldUntil reports whether a new term begins.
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

// timedLock is the lock that client-go's elector gets. It limits each call, and tells the Elector of its outcome.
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
