// Package leader chooses one of several servers. The others forward their calls to it.
package leader

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/kube/lease"
)

// With these times, no server leads for at most 6.2 s after a crash of the leader, and for 1.1 s after an orderly stop.
const (
	leaseDuration = 4 * time.Second
	renewDeadline = 3 * time.Second
	retryPeriod   = 500 * time.Millisecond
	callTimeout   = 2 * time.Second // of the Kubernetes API
)

// ErrDeposed says that another server has taken over. Exit then, and start anew as a follower.
var ErrDeposed = errors.New("another server leads now")

// Elector takes part in the election of a leader.
type Elector struct {
	self    string
	elector *lease.Elector
	lock    *singleTermLock

	mu   sync.Mutex
	last string // the leader last seen
}

// NewElector returns an elector on a Lease of Kubernetes, "namespace/name". Self is the address at which other servers reach
// this one. Without a kubeconfig it uses the pod's service account.
func NewElector(kubeconfig, path, self string) (*Elector, error) {
	namespace, name, ok := strings.Cut(path, "/")
	if !ok {
		return nil, fmt.Errorf("--lease %q: write namespace/name", path)
	}
	if self == "" {
		return nil, errors.New("leader election needs the address at which other servers reach this one")
	}
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("--kubeconfig: %w", err)
	}
	config.Timeout = callTimeout
	config.Wrap(httpguard.Kubernetes)
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("--kubeconfig: %w", err)
	}
	lock := &singleTermLock{Interface: &resourcelock.LeaseLock{
		LeaseMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Client: client.CoordinationV1(),
		LockConfig: resourcelock.ResourceLockConfig{Identity: self},
	}}
	elector := lease.NewElector(lease.Config{
		Lock: lock, Duration: leaseDuration, RenewDeadline: renewDeadline, RetryPeriod: retryPeriod, CallTimeout: callTimeout,
	})
	return &Elector{self: self, elector: elector, lock: lock}, nil
}

// Leader returns the address of the leader last seen. It stays the same while nobody leads.
func (e *Elector) Leader() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if leader := e.elector.Holder(); leader != "" {
		e.last = leader
	}
	return e.last
}

// Run calls lead when this server becomes the leader, and ends lead's context when another one does. The Lease is released after lead has
// returned.
//
// A leader that cannot renew its Lease goes on until it sees a successor, because without any leader no service would get more memory after
// an OOM kill. Meanwhile it must not do what only one server may do. HeldUntil tells whether the Lease is still valid.
func (e *Elector) Run(ctx context.Context, lead func(context.Context) error) error {
	defer e.elector.Release(ctx, renewDeadline)
	// The election outlives ctx, so that the Lease is renewed until lead has returned.
	electing, stopElecting := context.WithCancel(context.WithoutCancel(ctx))
	var elections sync.WaitGroup
	elections.Go(func() { e.elector.Run(electing) })
	defer elections.Wait()
	defer stopElecting()
	await(ctx, func() bool { return e.leads() || e.lock.deposed.Load() })
	if ctx.Err() != nil {
		return nil
	}
	leading, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		await(leading, func() bool { return !e.leads() || e.lock.deposed.Load() })
		stop()
	}()
	if err := lead(leading); err != nil || ctx.Err() != nil {
		return err
	}
	return ErrDeposed
}

// leads reports whether this server is the leader last seen.
func (e *Elector) leads() bool { return e.Leader() == e.self }

// await waits until the condition holds or the context ends.
func await(ctx context.Context, condition func() bool) {
	_ = wait.PollUntilContextCancel(ctx, 50*time.Millisecond, true, func(context.Context) (bool, error) { return condition(), nil })
}

// HeldUntil returns the time until which no other server can lead. It is zero until a write of the lease has been acknowledged.
func (e *Elector) HeldUntil() time.Time {
	_, until := e.elector.Term()
	return until
}

// IsDeposed reports whether this server has led, and is known to have been replaced.
func (e *Elector) IsDeposed() bool { return e.lock.deposed.Load() }

// Depose ends this server's lead for good. It is for a caller that has learned of a successor in another way than from the lease.
func (e *Elector) Depose() { e.lock.deposed.Store(true) }

// singleTermLock keeps a server from leading again after another one has led, because its state in memory is then outdated.
//
// It wraps the lock through which the elector reads and writes the Lease. Another server may have led and left between two reads, and then
// only the Lease's count of transitions shows that. So the lock remembers the count with which this server began to lead. Get takes any
// other count, or another holder, for a successor. For example, this server began at 7, was paused, and now reads 8 with no holder. It is
// deposed, and renew refuses all further writes.
//
// This works only if the server never raises the count itself, so renew always writes the remembered one. A slow API may store a write
// without acknowledging it, and the server could then not tell its own transition from that of another.
type singleTermLock struct {
	resourcelock.Interface
	transitions *int // the Lease's LeaderTransitions when this server began to lead; nil before that
	mustRead    bool // the last write has failed, but may have been stored

	deposed atomic.Bool // another server has led since; this one's state is stale, so it must never lead again
}

// Get implements resourcelock.Interface.
func (l *singleTermLock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	l.mustRead = false // also if there is no lease, so that it can be created
	record, raw, err := l.Interface.Get(ctx)
	if err != nil {
		return nil, nil, err
	}
	isOwn := record.HolderIdentity == l.Identity()
	if l.transitions == nil && isOwn {
		l.transitions = new(record.LeaderTransitions)
	}
	isHeldByOther := !isOwn && record.HolderIdentity != ""
	if l.transitions != nil && (record.LeaderTransitions != *l.transitions || isHeldByOther) {
		l.deposed.Store(true)
	}
	return record, raw, nil
}

// Create implements resourcelock.Interface.
func (l *singleTermLock) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.renew(ctx, record, l.Interface.Create)
}

// Update implements resourcelock.Interface.
func (l *singleTermLock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.renew(ctx, record, l.Interface.Update)
}

func (l *singleTermLock) renew(
	ctx context.Context, record resourcelock.LeaderElectionRecord, write func(context.Context, resourcelock.LeaderElectionRecord) error,
) error {
	if l.deposed.Load() {
		return ErrDeposed
	}
	if l.mustRead {
		// If the failed write was stored after all, this one would be refused as a conflict. A slow API may take so long to say so that the
		// Lease expires and a follower takes over. Fail at once instead, so that the elector reads the Lease first.
		return errors.New("the lease may have changed")
	}
	if l.transitions != nil {
		record.LeaderTransitions = *l.transitions
	}
	if err := write(ctx, record); err != nil {
		l.mustRead = true
		return err
	}
	l.transitions = new(record.LeaderTransitions)
	return nil
}
