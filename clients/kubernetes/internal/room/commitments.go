package room

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// Commitments tells other services how one service depends on the free capacity (room) of nodes and quotas. A service is one container of a
// workload. The agent collects the commitments of all services whenever it decides on an action, so that one service does not take the room
// that another needs more.
type Commitments struct {
	// Loans are the CPU that the service's pods have only for a while, and can return.
	Loans []Loan
	// Claims are the nodes and quotas that have no room for a raise of the service's ordinary CPU, which takes precedence over temporary
	// CPU. Loans there have to be returned.
	Claims []Place
	// Kept is the room that other services must leave free for the service's evicted or Pending pods.
	Kept []KeptRoom
}

// IsEmpty reports whether the service has borrowed, lacks and keeps nothing.
func (s *Commitments) IsEmpty() bool { return len(s.Loans)+len(s.Claims)+len(s.Kept) == 0 }

// KeptRoom is room on a node that the successor of an evicted pod, the pod that replaces it, may need. The scheduler reserves nothing for a
// pod that fits nowhere. The agent cannot change that, but it keeps its own raises and evictions from using the room.
type KeptRoom struct {
	owner, node string                  // owner is the workload, as namespace/name
	pod         types.UID               // the evicted or Pending pod
	size        pods.Size               // of the whole pod
	mayRunOn    func(*corev1.Node) bool // whether the successor can use a node; nil while there is no successor
	leastMemory int64                   // the least memory to which the agent would lower the successor; 0 while there is none
}

// AnyNode is the node name in the KeptRoom of a Pending pod that fits nowhere yet. The pod will take the first room of its size that
// becomes free.
const AnyNode = "*"

// KeepRoom returns the room to keep on a node for a pod of a workload. The size is that of the whole pod.
func KeepRoom(w *pods.Workload, pod types.UID, node string, size pods.Size) KeptRoom {
	return KeptRoom{owner: workloadOwner(w), node: node, pod: pod, size: size}
}

// IsOn reports whether the room is on a node.
func (k KeptRoom) IsOn(node string) bool { return k.node == node }

// LimitedTo reduces the room to what an existing successor requests. The result does not count on a node that the successor cannot use now,
// or on one that lacks even leastMemory, the smallest amount to which the successor would fall back.
func (k KeptRoom) LimitedTo(successor *corev1.Pod, leastMemory int64) KeptRoom {
	k.size, k.mayRunOn = k.size.AtMost(pods.TotalOf(successor, podresource.PodResourcesOptions{})), schedulingFilter(successor)
	k.leastMemory = min(leastMemory, k.size[pods.Memory].Request)
	return k
}

func workloadOwner(w *pods.Workload) string { return w.Namespace + "/" + w.Name }
