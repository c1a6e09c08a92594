package plan

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// Constraints is what the agent reads only when it may have to write. What it has no permission for is empty.
type Constraints struct {
	Horizontal []kube.Autoscaler // of the workload
	Vertical   *kube.Autoscaler  // one that resizes its pods, or nil

	LimitRanges []corev1.LimitRange
	Quotas      []corev1.ResourceQuota
	Nodes       []corev1.Node // nil if they are unknown
	// Neighbours are the pods that the agent knows of on the nodes of the workload's pods or, with HasAllNodes, on all nodes. It knows
	// of those in other namespaces than its own only with SeesAllPods.
	Neighbours               []*room.Neighbour
	HasAllNodes, SeesAllPods bool
	Volumes                  map[string]Volume // by the name of their claim; see Action.NeedsVolumes
	// ScaleUps says when a cluster autoscaler began to add a node, by the pod that waits for it. It is nil if that is unknown.
	ScaleUps map[types.UID]time.Time
	// FailedCreates are the Events by which controllers say that a pod was refused. They are read only if the workload lacks one.
	FailedCreates []corev1.Event

	DisruptionBudgets    []policyv1.PodDisruptionBudget
	DisruptionBudgetsErr error // why they are unknown

	// Err says which of the above could not be read, except for the budgets. Only a rescue goes on without them, and it then takes
	// nothing away and leaves the replicas alone.
	Err error

	Siblings []*pods.Workload // the other workloads of its custom resource
	Members  []Service        // the other services whose size its field sets; see SharedContainers
}

// constrain refuses because of something that status and list name, such as "LimitRange small".
func constrain(name, format string, args ...any) *Action {
	action := refuse(format, args...)
	action.Constraint = name
	return action
}

// awaitConstraints keeps a rescue that lacks some constraints from taking anything away.
func (p *planner) awaitConstraints() *Action {
	if err := p.constraints().Err; err != nil && model.ScalesDown(p.Recommendation) {
		return wait(PollInterval, "nothing is taken away while its constraints are unknown: %v", err)
	}
	return nil
}

// model returns a pod like the next one, with any sidecars that are injected.
func (p *planner) model() *replica {
	if len(p.pods) > 0 {
		return p.successor(p.pods[0])
	}
	if p.set.Declared() == nil {
		return newReplica(pods.NewReplica(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: p.Container}}}}, p.Container))
	}
	return p.successor(newReplica(pods.NewReplica(&corev1.Pod{Spec: p.Workload.Template.Spec}, p.Container)))
}

func (p *planner) checkLimitRanges(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	for _, limitRange := range p.constraints().LimitRanges {
		for _, item := range limitRange.Spec.Limits {
			gets := pods.Amount{Request: cmp.Or(amount.Request, r.In(item.DefaultRequest)), Limit: cmp.Or(amount.Limit, r.In(item.Default))}
			if item.Type == corev1.LimitTypePod {
				gets = pod.Total(r, amount)
			}
			var violation string
			exceedsLimit := gets.Limit > 0 && gets.Request > gets.Limit
			switch least, most, ratio := r.In(item.Min), r.In(item.Max), item.MaxLimitRequestRatio[r.Name()]; {
			case gets.Request < least:
				violation = "has a minimum of " + r.Quantity(least).String()
			case most > 0 && max(gets.Request, gets.Limit) > most:
				violation = "has a maximum of " + r.Quantity(most).String()
			case item.Type == corev1.LimitTypeContainer && exceedsLimit:
				violation = "has a default limit of " + r.Quantity(gets.Limit).String()
			case !ratio.IsZero() && float64(gets.Limit) > float64(gets.Request)*ratio.AsApproximateFloat64():
				violation = "allows a limit of at most " + ratio.String() + " times the request"
			default:
				continue
			}
			return constrain("LimitRange "+limitRange.Name, "the LimitRange %s %s for each %s", limitRange.Name, violation, item.Type)
		}
	}
	return nil
}

// checkInPlace stops a decrease without a new template or field that would free nothing even in the next pod, or get around the
// workload's owner.
func (p *planner) checkInPlace(pod *replica, r pods.Resource, has, amount pods.Amount) *Action {
	if !has.Exceeds(amount) {
		return nil
	}
	resource, declared := p.Workload.Resource(), p.model().Size[r]
	if container := p.set.Declared(); container != nil {
		declared = pods.SizeOf(container.Resources)[r]
	}
	switch next := p.successor(pod); {
	case amount.Request < has.Request && next.Total(r, amount).Request == next.Total(r, pods.Amount{Request: amount.Request + 1}).Request:
		return p.refuseForInit(pod, r)
	case amount.Limit < has.Limit && p.Workload.RestartsStuckResizes():
		return constrain(resource.String(), "the operator restarts a pod whose limit the kubelet cannot lower at once")
	case !declared.Exceeds(amount):
		return nil
	case p.Workload.Operated != nil && p.Workload.Operated.Err != nil:
		return constrain("custom resource", "it is not known what the operator allows: %v", p.Workload.Operated.Err)
	case r == pods.Memory && p.Workload.DerivedSetting(p.Container) != "":
		setting := p.Workload.DerivedSetting(p.Container)
		return constrain(setting, "the operator derives %s from the memory in its custom resource, so that falls only through the resource "+
			"(docs/guides/resize.md)", setting)
	default:
		return p.checkProbe(r)
	}
}

// probes returns dry runs that ask the operator whether its field may have a size, for each resource that falls below it.
func (p *planner) probes(has, gets pods.Size) (probes []Write) {
	f, _ := p.findField()
	if f == nil {
		return nil
	}
	for _, r := range pods.Resources {
		lowered := p.fieldSize(f)
		if gets[r].Request < min(has[r].Request, lowered[r].Request) {
			lowered[r] = gets[r]
			probes = append(probes, ProbeField{f.Field, f.SetResources(lowered.Requirements())[1:], r})
		}
	}
	return probes
}

// checkProbe stops a decrease that the operator's webhook or schema has refused for its field.
func (p *planner) checkProbe(r pods.Resource) *Action {
	if err := p.Rejections[ProbeField{Resource: r}.ID()]; err != nil {
		return constrain(p.Workload.Resource().String(), "the operator does not accept that: %v", err)
	}
	return nil
}

// hasWholeCores reports whether the kubelet's static CPU manager may have given the container cores of its own, which it would lose
// with a fraction. The server knows whether it has, and rounds its targets. The agent does not, so the amounts that it chooses itself,
// by a cut or a boost, keep the cores whole.
func (p *planner) hasWholeCores() bool {
	return p.model().Size[pods.CPU].Request%pods.Core == 0 && p.model().IsGuaranteed()
}
