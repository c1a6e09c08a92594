package room

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// Stake is what a service has to do with the room that it shares with others. The planner returns one with each step.
type Stake struct {
	Loans []Loan
	// Claims are the places that have no room for a lasting raise of the service's CPU.
	Claims []Place
	Kept   []KeptRoom
}

// IsEmpty reports whether the service has borrowed, lacks and keeps nothing.
func (s *Stake) IsEmpty() bool { return len(s.Loans)+len(s.Claims)+len(s.Kept) == 0 }

// KeptRoom is room on a node that the successor of an evicted pod may need. The scheduler keeps nothing for a pod that fits nowhere, so
// the agent at least keeps its own raises and moves out.
type KeptRoom struct {
	owner, node string
	pod         types.UID
	size        pods.Size
	mayRunOn    func(*corev1.Node) bool // nil while there is no successor
	leastMemory int64                   // 0 while there is no successor
}

// AnyNode stands for the node of a waiting pod that fits nowhere yet. It will take the first room of that size that becomes free.
const AnyNode = "*"

// KeepRoom returns such room for a pod of a workload. The size is that of a whole pod.
func KeepRoom(w *pods.Workload, pod types.UID, node string, size pods.Size) KeptRoom {
	return KeptRoom{owner: workloadOwner(w), node: node, pod: pod, size: size}
}

// IsOn reports whether the room is on a node.
func (k KeptRoom) IsOn(node string) bool { return k.node == node }

// LimitedTo cuts the room to what a successor requests. Nothing is left of it on a node that the successor cannot use now, or that lacks
// even the least memory to which it would fall back.
func (k KeptRoom) LimitedTo(successor *corev1.Pod, leastMemory int64) KeptRoom {
	k.size, k.mayRunOn = k.size.AtMost(pods.TotalOf(successor, podresource.PodResourcesOptions{})), schedulingFilter(successor)
	k.leastMemory = min(leastMemory, k.size[pods.Memory].Request)
	return k
}

func workloadOwner(w *pods.Workload) string { return w.Namespace + "/" + w.Name }
