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

// The note, the agent's annotation on a workload, stores the size that new pods get (the noted size). This file has the part of the note
// that records the sizes that have failed, so that the agent does not try them again and again. A size can fail in these ways:
//
//   - A new pod is refused or finds no node (StartFailure, stored in the field Failure).
//   - A kubelet refuses a resize in place (ResizeFailure).
//   - A kubelet has no room for a resize at the moment (WhyNoRoom, stored in the field Refusal).
//   - A kubelet refuses to add temporary CPU, or to take back the CPU boost that a pod got for its start (ExtraCPUFailure, stored in the
//     field TemporaryFailure). FixedCPUNodes remembers for longer which nodes have kept a boost.
//
// Each record is a kube.Failure, with the size, the reason and the time until which it counts. A failure from kubelets also lists their
// nodes, and a StartFailure lists none. Before a change, the agent describes it as an Attempt, and asks FindFailure and WhyNoRoom.

// These say how long the agent waits before it tries a failed size again.
const (
	// RetrySize is the usual delay.
	RetrySize = time.Hour
	// RetryRollout is long because each attempt restarts pods.
	RetryRollout = 24 * time.Hour
	// RetryFixedCPU is for a node that does not resize CPU at all. It is finite because the node may get another configuration.
	RetryFixedCPU = 30 * 24 * time.Hour
)

// maxFixedCPUNodes is how many nodes that do not resize CPU a note lists at most. It bounds the length of the annotation.
const maxFixedCPUNodes = 20

// Refusal is a size that the kubelet of a node has not granted. A resource that has not caused the refusal is empty in Size.
type Refusal struct {
	Node       string
	Size       pods.Size
	Reason     string
	RetryAfter time.Duration
}

func newFailure(size pods.Size, why string, until time.Time) *kube.Failure {
	return &kube.Failure{Size: size.Requirements(), Reason: why, Until: metav1.NewTime(until)}
}

// unlessExpired returns the failure, or nil if it has expired.
func (n Note) unlessExpired(failure *kube.Failure) *kube.Failure {
	if failure == nil || n.now.After(failure.Until.Time) {
		return nil
	}
	return failure
}

// mergeRefusal returns a failure that has both a new refusal and what other nodes have refused before. If the new refusal replaced the
// earlier one, the agent would ask two refusing nodes in turns.
func (n Note) mergeRefusal(earlier *kube.Failure, refusal Refusal) *kube.Failure {
	failure := newFailure(refusal.Size, refusal.Reason, n.now.Add(refusal.RetryAfter))
	failure.Nodes = []string{refusal.Node}
	if n.unlessExpired(earlier) == nil || len(earlier.Nodes) == 0 {
		return failure
	}
	failure.Size = pods.SizeOf(earlier.Size).Overlaid(refusal.Size).Requirements()
	failure.Nodes = slices.Compact(slices.Sorted(slices.Values(append(failure.Nodes, earlier.Nodes...))))
	return failure
}

// StartFailure returns the size with which a new pod has recently been refused or found no node, or nil.
func (n Note) StartFailure() *kube.Failure { return n.unlessExpired(n.data.Failure) }

// ResizeFailure returns the size that kubelets have recently refused in place, or nil. It is stored apart from the StartFailure. If one
// replaced the other, the agent would try the two failed sizes in turns.
func (n Note) ResizeFailure() *kube.Failure { return n.unlessExpired(n.data.ResizeFailure) }

// Failure returns the StartFailure if there is one, and otherwise the ResizeFailure or nil.
func (n Note) Failure() *kube.Failure { return cmp.Or(n.StartFailure(), n.ResizeFailure()) }

// Describe says what has failed, and when it is tried again.
func (n Note) Describe(failure *kube.Failure) string {
	// Only running pods were refused the size. New pods still get it, so the message must not say that a size was restored.
	if len(failure.Nodes) > 0 && n.IsAheadOfPods() {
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

// Attempt is a change of one resource that the agent wants to make, either in a running pod or in the size of new pods.
type Attempt struct {
	Resource        pods.Resource
	From, To        pods.Amount
	IsShortOfMemory bool // the pod was recently OOM-killed; for the size of new pods, any replica was

	// The remaining fields are set for a resize in place, and empty for the size of new pods.
	Node         string
	AwaitsRepair bool // the pod's cgroup may still have the memory limit from before its last resize
}

// FindFailure returns the recent failure that a change would repeat, or nil.
func (n Note) FindFailure(a Attempt) *kube.Failure {
	for _, failure := range []*kube.Failure{n.StartFailure(), n.ResizeFailure()} {
		if failure != nil && !n.avoidsFailure(failure, a) {
			return failure
		}
	}
	return nil
}

// avoidsFailure reports whether an attempt may be made in spite of a failure. In general, it may if its request does not go as far as the
// one that failed: after a failed raise from 1Gi to 4Gi, 2Gi may be tried.
//
// A failure stores a whole size, but an attempt is about one resource. So the first four cases deal with a failure that was caused by the
// other resource, or by a limit alone. The last three apply the general rule. An empty a.Node means that the attempt is for new pods, and
// an empty failure.Nodes means that new pods have failed.
func (n Note) avoidsFailure(failure *kube.Failure, a Attempt) bool {
	// restored is the amount to which the agent has gone back after the failure.
	failed, restored := pods.SizeOf(failure.Size)[a.Resource], n.Size()[a.Resource]
	if failure.IsOn(a.Node) {
		restored = a.From // The failure was on this pod's node. The noted size may be larger, if other nodes have granted it.
	}
	// The direction is 1 if a raise of the request has failed, -1 if a scale-down has, and 0 if the request was the same.
	direction := cmp.Compare(failed.Request, restored.Request)
	switch {
	case failed.Request == 0: // Only the other resource has failed.
		return true
	case failure.IsOn(a.Node) && failed.Limit > a.From.Limit && !failed.Exceeds(a.To):
		// This node has refused a higher limit, and the attempt asks for at least as much. The direction says nothing here, because the
		// failure may have the request of a smaller pod.
		return false
	case direction == 0 && a.Node == "" && len(failure.Nodes) == 0:
		// The request was the same, so the other resource has failed, unless new pods were refused for a higher limit alone.
		return failed.Limit <= restored.Limit || a.To.Limit < failed.Limit
	case direction == 0:
		// The request was the same, so the other resource has failed, unless this node's kubelet has refused the limit alone.
		return !failure.IsOn(a.Node) || failed == restored
	case cmp.Compare(a.To.Request, failed.Request) == -direction: // The attempt does not go as far as the failed request.
		return true
	case a.Node == "" && len(failure.Nodes) == 0: // The attempt is for new pods, and those could not start with such a size.
		return false
	default: // A pod that was OOM-killed may try a raise of memory that has not failed on its own node.
		raisesMemory := a.Resource == pods.Memory && direction > 0
		return raisesMemory && a.IsShortOfMemory && !failure.IsOn(a.Node)
	}
}

// RecordRefusal records that a kubelet has refused a resize for another reason than a lack of room at the moment.
func (n Note) RecordRefusal(refusal Refusal) Note {
	n.data.ResizeFailure = n.mergeRefusal(n.data.ResizeFailure, refusal)
	return n
}

// RecordNoRoom records that a kubelet had no room for a raise.
func (n Note) RecordNoRoom(refusal Refusal) Note {
	n.data.Refusal = n.mergeRefusal(n.data.Refusal, refusal)
	return n
}

// HadNoRoomOn reports whether a node is among those that RecordNoRoom has recorded last.
func (n Note) HadNoRoomOn(node string) bool {
	refusal := n.withoutExpired().Refusal
	return refusal != nil && refusal.IsOn(node)
}

// WhyNoRoom returns the reason that RecordNoRoom has recorded, if the kubelet would defer the attempt again. Otherwise it returns "".
func (n Note) WhyNoRoom(a Attempt) string {
	refusal := n.unlessExpired(n.data.Refusal)
	if a.AwaitsRepair {
		// Even an expired refusal counts here. Another deferred resize would block the nudge (a tiny resize) that brings the granted memory
		// limit into the pod's cgroup.
		refusal = n.data.Refusal
	}
	if refusal == nil || !refusal.IsOn(a.Node) || !a.To.Exceeds(a.From) {
		return ""
	}
	switch refused := pods.SizeOf(refusal.Size)[a.Resource].Request; {
	case refused == 0: // The other resource had no room.
		return ""
	case a.To.Request <= a.From.Request && refused > a.From.Request: // Only the limit rises, and a limit takes no room on a node.
		return ""
	default:
		return refusal.Reason
	}
}

// Fallbacks returns the sizes that new pods can go back to if they cannot start with the noted size, the latest first.
func (n Note) Fallbacks() []pods.Size {
	if rollback := n.data.Rollback; rollback != nil {
		return []pods.Size{pods.SizeOf(*cmp.Or(n.data.Previous, &rollback.Resources))}
	}
	// The agent has evicted a pod that could not get the noted size in place, and the replacement has no node yet.
	isMoving := n.IsAheadOfPods() && n.UnfinishedEviction() != nil
	if n.Size() == n.Template() && !isMoving {
		return nil // The agent has neither chosen the size nor evicted a pod, so it has nothing to take back.
	}
	if previous, ok := n.Previous(); ok && previous != n.Size() {
		return []pods.Size{previous, n.Template()}
	}
	return []pods.Size{n.Template()}
}

// CannotStart says why a new pod did not start with a size, and which size new pods get instead.
type CannotStart struct {
	Failed, Fallback pods.Size
	Reason           string
	// FoundNoNode says that the pod was unschedulable, and is false if the API server refused it. SeemedToFit says that the agent saw a
	// node with room all the same, so the scheduler had a reason that the agent cannot see.
	FoundNoNode, SeemedToFit bool
}

// RecordCannotStart records the failure, and gives new pods the fallback size. During the agent's own rollout, the caller has to restore
// the template too.
func (n Note) RecordCannotStart(c CannotStart) Note {
	if earlier := n.StartFailure(); earlier != nil {
		for r, failed := range pods.SizeOf(earlier.Size) {
			// Keep an earlier failure of the other resource. Otherwise the agent would try the two failed amounts in turns.
			if c.Failed[r] == c.Fallback[r] && failed.Exceeds(c.Failed[r]) {
				c.Failed[r] = failed
			}
		}
	}
	n = n.replaceSize(c.Fallback)
	d := &n.data
	d.Failure, d.Time, d.Ahead = newFailure(c.Failed, c.Reason, n.now.Add(RetrySize)), metav1.NewTime(n.now), false
	if previous, _ := n.Previous(); c.Fallback.IsBelow(previous) {
		d.Previous = nil // The previous size is larger than the fallback, so only the template is left to fall back to.
	}
	// If the agent had written the failed size into the pod template, Rollback has the template's earlier resources, which come back.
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

// RecordRolloutAllowed ends the ResizeFailure. The agent had refused to replace the pods by a rollout instead, and a person has allowed
// that rollout since.
func (n Note) RecordRolloutAllowed() Note {
	n.data.ResizeFailure = nil
	return n
}

// readResizeFailure moves a failed resize to its own field. Older annotations (formats up to 24) have one field for both kinds of failure,
// and only a failed resize lists nodes.
func (n Note) readResizeFailure() Note {
	if failure := n.data.Failure; failure != nil && len(failure.Nodes) > 0 {
		n.data.Failure, n.data.ResizeFailure = nil, failure
	}
	return n
}

// readDenial converts the field Denial of older annotations (formats up to 24) into a StartFailure. A Denial has a size with which new pods
// were refused, and the size that they got instead, which they keep getting.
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

// ExtraCPUFailure returns a kubelet's recent refusal to add temporary CPU or to take back a startup boost, or nil.
func (n Note) ExtraCPUFailure() *kube.Failure { return n.unlessExpired(n.data.TemporaryFailure) }

// RecordExtraCPURefusal records the refusal that ExtraCPUFailure returns.
func (n Note) RecordExtraCPURefusal(refusal Refusal) Note {
	n.data.TemporaryFailure = n.mergeRefusal(n.data.TemporaryFailure, refusal)
	return n
}

// FixedCPUNodes returns the nodes whose kubelet has refused to take back a startup boost, as one with the static CPU manager does.
func (n Note) FixedCPUNodes() []string {
	return cmp.Or(n.unlessExpired(n.data.FixedCPU), &kube.Failure{}).Nodes
}

// RecordKeptBoost adds the node of a refusal to FixedCPUNodes. If the list is full, it starts a new one.
func (n Note) RecordKeptBoost(refusal Refusal) Note {
	if len(n.FixedCPUNodes()) >= maxFixedCPUNodes {
		n.data.FixedCPU = nil
	}
	refusal.RetryAfter = RetryFixedCPU
	n.data.FixedCPU = n.mergeRefusal(n.data.FixedCPU, refusal)
	return n
}
