package planner

import (
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// replica is a pod of the service, with what the planner has found out about it in this step.
type replica struct {
	*pods.Replica

	constraint          *Action   // what has cut Wanted, or nil
	allowed             pods.Size // what it would get if nodes and quotas had room
	temporaryConstraint *Action   // what has cut its temporary CPU, or nil
	rejection           error     // why the API server does not raise it in place, or nil

	placer *room.Placer // see placement.requirePlacer
}

func newReplica(pod *pods.Replica) *replica { return &replica{Replica: pod, allowed: pod.Size} }

func (r *replica) resizeCPU(amount pods.Amount) ResizePod {
	return ResizePod{r.Pod, r.Container.Name, pods.Size{pods.CPU: amount}.ApplyTo(r.Container.Resources)}
}

// resize gives the pod a lasting size. It keeps temporary CPU unless the lasting CPU falls, and a boost unless that changes.
func (r *replica) resize(size pods.Size) ResizePod {
	keepsTemporaryCPU := r.Boost == nil && size[pods.CPU].Exceeds(r.CPU)
	keepsExtra := size[pods.CPU] == r.Size[pods.CPU] || keepsTemporaryCPU
	if r.HasExtraCPU && keepsExtra {
		size[pods.CPU] = size[pods.CPU].AtLeast(r.CPU)
	}
	return ResizePod{r.Pod, r.Container.Name, size.ApplyTo(r.Container.Resources)}
}

// raisedTo returns the amount of the pod with at least that of another. The other may be from a template of another QoS class, which no
// resize can change.
func (r *replica) raisedTo(resource pods.Resource, least pods.Amount) pods.Amount {
	has := r.Size[resource]
	gets := has.AtLeast(has.MovedTo(least))
	switch {
	case !r.IsGuaranteedBut(resource), has.IsGuaranteed() == gets.IsGuaranteed():
	case has.IsGuaranteed():
		gets.Request = gets.Limit
	default:
		gets.Request = has.Request
	}
	return gets
}

// deferral returns the constraint of a pod whose resize waits for room, or nil.
func deferral(pod *replica) *Action {
	if !pod.IsDeferred() {
		return nil
	}
	for _, r := range pods.Resources {
		if pod.Size[r].Request > pod.Granted[r].Request {
			return cutTo(lackRoom(pod, "%s", pod.describeDeferral()), r, pod.Granted[r], pod.Wanted[r])
		}
	}
	return nil
}

// describeDeferral leaves out the kubelet's numbers. They change with each pod on the node, and each new text is another report.
func (r *replica) describeDeferral() string {
	return "the node " + r.Spec.NodeName + " has no room, as the kubelet says"
}
