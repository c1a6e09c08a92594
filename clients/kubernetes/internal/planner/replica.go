package planner

import (
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// replica is a pod of the service, with what the planner has found out about it while it decides on the agent's next action. The embedded
// pods.Replica has three sizes: Size is in the pod's spec, Granted is what the kubelet has applied, and Wanted is what the planner is about
// to ask for.
//
// These sizes have only the lasting CPU. A pod may have extra CPU on top of that for a while: temporary CPU during a surge of load, or a
// boost while it starts. The field CPU is the whole amount in the spec.
type replica struct {
	*pods.Replica

	constraint          *Action   // why Wanted is less than the pod should have, or nil
	allowed             pods.Size // what Wanted would be if nodes and quotas had room
	temporaryConstraint *Action   // why the pod gets less temporary CPU than it should, or nil
	rejection           error     // why the API server does not raise it in place, or nil

	placer *room.Placer // predicts where a pod that replaces this one could run; nil until it is needed
}

func newReplica(pod *pods.Replica) *replica { return &replica{Replica: pod, allowed: pod.Size} }

// resizeCPU returns the write that sets the container's whole CPU, including any temporary part.
func (r *replica) resizeCPU(amount pods.Amount) ResizePod {
	return ResizePod{r.Pod, r.Container.Name, pods.Size{pods.CPU: amount}.ApplyTo(r.Container.Resources)}
}

// resize returns the write that gives the pod a lasting size, which is a size without temporary CPU or a startup boost. If the lasting CPU
// does not change, the pod keeps its extra CPU. If the new lasting CPU exceeds the temporary CPU in request or limit, the pod gets the
// higher of the two in each. Any other change of the lasting CPU ends the extra CPU.
func (r *replica) resize(size pods.Size) ResizePod {
	keepsTemporaryCPU := r.Boost == nil && size[pods.CPU].Exceeds(r.CPU)
	keepsExtra := size[pods.CPU] == r.Size[pods.CPU] || keepsTemporaryCPU
	if r.HasExtraCPU && keepsExtra {
		size[pods.CPU] = size[pods.CPU].AtLeast(r.CPU)
	}
	return ResizePod{r.Pod, r.Container.Name, size.ApplyTo(r.Container.Resources)}
}

// raisedTo returns the pod's amount of a resource, raised to at least another amount. The other amount may be from a template of another
// QoS class. No resize can change the class, so the request is adjusted to keep it.
func (r *replica) raisedTo(resource pods.Resource, least pods.Amount) pods.Amount {
	current := r.Size[resource]
	raised := current.AtLeast(current.MovedTo(least))
	switch {
	// The class stays anyway: something else keeps the pod from being Guaranteed, or the raise does not change whether request and limit
	// are equal.
	case !r.IsGuaranteedBut(resource), current.IsGuaranteed() == raised.IsGuaranteed():
	case current.IsGuaranteed(): // Keep the pod Guaranteed.
		raised.Request = raised.Limit
	default: // Keep the pod Burstable.
		raised.Request = current.Request
	}
	return raised
}

// deferralConstraint returns the constraint "the node has no room" if the kubelet has deferred a pod's resize, and otherwise nil. The
// constraint also says how much the pod gets (Granted) instead of how much (Wanted), for the message to the user.
func deferralConstraint(pod *replica) *Action {
	if !pod.IsDeferred() {
		return nil
	}
	for _, r := range pods.Resources {
		if pod.Size[r].Request > pod.Granted[r].Request {
			return refuseWithCut(refuseForFullNode(pod, "%s", pod.describeDeferral()), r, pod.Granted[r], pod.Wanted[r])
		}
	}
	return nil
}

// describeDeferral says that the pod's node has no room. It leaves out the kubelet's numbers, which change with each pod on the node,
// because each new text causes another report to the server.
func (r *replica) describeDeferral() string {
	return "the node " + r.Spec.NodeName + " has no room, as the kubelet says"
}
