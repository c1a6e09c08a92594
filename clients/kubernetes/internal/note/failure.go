package note

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// How long what has failed is not tried again.
const (
	RetrySize = time.Hour
	// RetryRollout is long because each attempt restarts pods.
	RetryRollout = 24 * time.Hour
	// RetryFixedCPU is for a node that resizes no CPU. It may get another configuration.
	RetryFixedCPU = 30 * 24 * time.Hour
)

// maxFixedCPUNodes bounds the note of a workload whose pods have been on many such nodes.
const maxFixedCPUNodes = 20

// Refusal is a size that the kubelet of a node has not granted. The resources that are not to blame are empty.
type Refusal struct {
	Node       string
	Size       pods.Size
	Reason     string
	RetryAfter time.Duration
}

func newFailure(size pods.Size, why string, until time.Time) *kube.Failure {
	return &kube.Failure{Size: size.Requirements(), Reason: why, Until: metav1.NewTime(until)}
}

// recent returns nil in place of a failure that is over.
func (n Note) recent(failure *kube.Failure) *kube.Failure {
	if failure == nil || n.now.After(failure.Until.Time) {
		return nil
	}
	return failure
}

// join adds a refusal to what other nodes have refused before. Otherwise two refusals would take turns.
func (n Note) join(earlier *kube.Failure, refusal Refusal) *kube.Failure {
	failure := newFailure(refusal.Size, refusal.Reason, n.now.Add(refusal.RetryAfter))
	failure.Nodes = []string{refusal.Node}
	if n.recent(earlier) == nil || len(earlier.Nodes) == 0 {
		return failure
	}
	failure.Size = pods.SizeOf(earlier.Size).Overlaid(refusal.Size).Requirements()
	failure.Nodes = slices.Compact(slices.Sorted(slices.Values(append(failure.Nodes, earlier.Nodes...))))
	return failure
}

// StartFailure returns the size with which a new pod has recently been refused or found no node, or nil.
func (n Note) StartFailure() *kube.Failure { return n.recent(n.data.Failure) }

// ResizeFailure returns the size that kubelets have recently refused in place, or nil. Neither failure replaces the other, or the two sizes
// would be tried in turns.
func (n Note) ResizeFailure() *kube.Failure { return n.recent(n.data.ResizeFailure) }

// Failure returns the first of those two that there is, or nil.
func (n Note) Failure() *kube.Failure { return cmp.Or(n.StartFailure(), n.ResizeFailure()) }

// Describe says what has failed, and when it is tried again.
func (n Note) Describe(failure *kube.Failure) string {
	if len(failure.Nodes) > 0 && n.IsAhead() { // New pods still get the size, so nothing was restored.
		return fmt.Sprintf("%s, and is not asked again until %s", failure.Reason, failure.Until.UTC().Format(time.RFC3339))
	}
	return describeFailure(n.Size(), failure)
}

func describeFailure(restored pods.Size, failure *kube.Failure) string {
	until := failure.Until.UTC().Format(time.RFC3339)
	if failure.NoNodeSince != nil {
		until = "a node has room, or " + until
	}
	return fmt.Sprintf("restored %s, as %s; %s is not tried again until %s", restored, failure.Reason, pods.SizeOf(failure.Size), until)
}

// Attempt is a change of one resource.
type Attempt struct {
	Resource pods.Resource
	From, To pods.Amount
	IsShort  bool // the pod is out of memory or, for the size of new pods, any replica is

	// The rest is for a resize in place, and empty for the size of new pods.
	Node         string
	AwaitsRepair bool // its last limit may not be in force
}

// FindFailure returns the recent failure that a change would repeat, or nil.
func (n Note) FindFailure(a Attempt) *kube.Failure {
	for _, failure := range []*kube.Failure{n.StartFailure(), n.ResizeFailure()} {
		if failure != nil && !n.stopsShortOf(failure, a) {
			return failure
		}
	}
	return nil
}

func (n Note) stopsShortOf(failure *kube.Failure, a Attempt) bool {
	failed, restored := pods.SizeOf(failure.Size)[a.Resource], n.Size()[a.Resource]
	if failure.IsOn(a.Node) {
		restored = a.From // Other nodes may have granted the noted size.
	}
	direction := cmp.Compare(failed.Request, restored.Request)
	switch {
	case failed.Request == 0: // The other resource has failed.
		return true
	case failure.IsOn(a.Node) && failed.Limit > a.From.Limit && !failed.Exceeds(a.To): // The failure may have the request of a smaller pod.
		return false
	case direction == 0 && a.Node == "" && len(failure.Nodes) == 0: // Likewise, unless new pods were refused for the limit alone.
		return failed.Limit <= restored.Limit || a.To.Limit < failed.Limit
	case direction == 0: // Likewise, unless a kubelet has refused the limit alone.
		return !failure.IsOn(a.Node) || failed == restored
	case cmp.Compare(a.To.Request, failed.Request) == -direction:
		return true
	case a.Node == "" && len(failure.Nodes) == 0: // New pods could not start with it.
		return false
	default: // A pod that is out of memory tries a raise which has only failed elsewhere.
		raisesMemory := a.Resource == pods.Memory && direction > 0
		return raisesMemory && a.IsShort && !failure.IsOn(a.Node)
	}
}

// RecordRefusal says that a kubelet has refused a resize for another reason than a lack of room at the moment.
func (n Note) RecordRefusal(refusal Refusal) Note {
	n.data.ResizeFailure = n.join(n.data.ResizeFailure, refusal)
	return n
}

// RecordNoRoom says that a kubelet had no room for a raise.
func (n Note) RecordNoRoom(refusal Refusal) Note {
	n.data.Refusal = n.join(n.data.Refusal, refusal)
	return n
}

// HadNoRoomOn reports whether the last such answer was from the kubelet of a node.
func (n Note) HadNoRoomOn(node string) bool {
	refusal := n.withoutExpired().Refusal
	return refusal != nil && refusal.IsOn(node)
}

// WhyNoRoom returns a kubelet's recent answer if it would defer a raise again, and otherwise "".
func (n Note) WhyNoRoom(a Attempt) string {
	refusal := n.recent(n.data.Refusal)
	if a.AwaitsRepair {
		refusal = n.data.Refusal // Another resize that waits would hold up the repair of the one that was granted.
	}
	if refusal == nil || !refusal.IsOn(a.Node) || !a.To.Exceeds(a.From) {
		return ""
	}
	switch refused := pods.SizeOf(refusal.Size)[a.Resource].Request; {
	case refused == 0: // The other resource had no room.
		return ""
	case a.To.Request <= a.From.Request && refused > a.From.Request: // A limit alone takes no room.
		return ""
	default:
		return refusal.Reason
	}
}

// Fallbacks returns the sizes that new pods can go back to, the latest first.
func (n Note) Fallbacks() []pods.Size {
	if rollback := n.data.Rollback; rollback != nil {
		return []pods.Size{pods.SizeOf(*cmp.Or(n.data.Previous, &rollback.Resources))}
	}
	isMoving := n.IsAhead() && n.Leaving() != nil
	if n.Size() == n.Template() && !isMoving {
		return nil // The size is not the agent's, and neither is the need for a new pod.
	}
	if previous, ok := n.Previous(); ok && previous != n.Size() {
		return []pods.Size{previous, n.Template()}
	}
	return []pods.Size{n.Template()}
}

// CannotStart says why a new pod did not start with a size, and what it gets instead.
type CannotStart struct {
	Failed, Fallback pods.Size
	Reason           string
	// FoundNoNode is false if the pod was refused. For SeemedToFit, see kube.Failure.
	FoundNoNode, SeemedToFit bool
}

// RecordCannotStart goes back to an earlier size. During a rollout, the caller has to restore the template too.
func (n Note) RecordCannotStart(c CannotStart) Note {
	if earlier := n.StartFailure(); earlier != nil {
		for r, failed := range pods.SizeOf(earlier.Size) {
			if c.Failed[r] == c.Fallback[r] && failed.Exceeds(c.Failed[r]) { // Otherwise the two resources would fail in turns.
				c.Failed[r] = failed
			}
		}
	}
	n = n.replaceSize(c.Fallback)
	d := &n.data
	d.Failure, d.Time, d.Ahead = newFailure(c.Failed, c.Reason, n.now.Add(RetrySize)), metav1.NewTime(n.now), false
	if previous, _ := n.Previous(); c.Fallback.IsBelow(previous) {
		d.Previous = nil // The template is the last resort of new pods.
	}
	if d.Rollback != nil {
		d.Template, d.Failure.Until = pods.CPUAndMemory(d.Rollback.Resources), metav1.NewTime(n.now.Add(RetryRollout))
		d.Rollback = nil
	} else if c.FoundNoNode {
		d.Failure.NoNodeSince, d.Failure.SeemedToFit = new(metav1.NewTime(n.now)), c.SeemedToFit
	}
	return n
}

// RecordRoomFound ends the StartFailure, as there is room for its size by now.
func (n Note) RecordRoomFound() Note {
	n.data.Failure = nil
	return n
}

// RecordRolloutAllowed ends the ResizeFailure, as a person has allowed the rollout that was refused in its place.
func (n Note) RecordRolloutAllowed() Note {
	n.data.ResizeFailure = nil
	return n
}

// readResizeFailure finds that failure in a note of formats up to 24, which had one field for both.
func (n Note) readResizeFailure() Note {
	if failure := n.data.Failure; failure != nil && len(failure.Nodes) > 0 {
		n.data.Failure, n.data.ResizeFailure = nil, failure
	}
	return n
}

// readDenial turns the Denial of a note of formats up to 24 into a failure. New pods keep what they got in place of the refused size.
func (n Note) readDenial() Note {
	denial := n.data.Denial
	n.data.Denial = nil
	if denial == nil || denial.Instead == nil || n.now.After(denial.Until.Time) {
		return n
	}
	refused, fallback := n.Size(), n.Size()
	for r, instead := range pods.SizeOf(*denial.Instead) {
		if pods.SizeOf(denial.Size)[r] != instead && refused[r] != n.Template()[r] {
			fallback[r] = instead
		}
	}
	n.data.Failure = newFailure(refused, "new pods were refused ("+denial.Reason+")", denial.Until.Time)
	return n.replaceSize(fallback)
}

// ExtraCPUFailure returns the recent refusal of a kubelet to add temporary CPU or to take back a boost, or nil.
func (n Note) ExtraCPUFailure() *kube.Failure { return n.recent(n.data.TemporaryFailure) }

// RecordExtraCPURefusal records such a refusal.
func (n Note) RecordExtraCPURefusal(refusal Refusal) Note {
	n.data.TemporaryFailure = n.join(n.data.TemporaryFailure, refusal)
	return n
}

// FixedCPUNodes returns the nodes that have kept a boost of the service.
func (n Note) FixedCPUNodes() []string {
	return cmp.Or(n.recent(n.data.FixedCPU), &kube.Failure{}).Nodes
}

// RecordKeptBoost adds such a node.
func (n Note) RecordKeptBoost(refusal Refusal) Note {
	if len(n.FixedCPUNodes()) >= maxFixedCPUNodes {
		n.data.FixedCPU = nil
	}
	refusal.RetryAfter = RetryFixedCPU
	n.data.FixedCPU = n.join(n.data.FixedCPU, refusal)
	return n
}
