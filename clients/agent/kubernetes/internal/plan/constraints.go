package plan

import (
	"cmp"
	"fmt"
	"math"
	"sort"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// Constraints is what the agent reads only when it may have to write. What it has no permission for is empty.
type Constraints struct {
	Horizontal []kube.Autoscaler // of the workload
	Vertical   *kube.Autoscaler  // one that resizes its pods, or nil

	LimitRanges []corev1.LimitRange
	Quotas      []corev1.ResourceQuota
	Nodes       []corev1.Node // nil if they are unknown
	Neighbours  []*corev1.Pod // those that the agent knows of on the nodes of the workload's pods; for a DaemonSet, on all
	// ScaleUps says when a cluster autoscaler began to add a node, by the pod that waits for it. It is nil if that is unknown.
	ScaleUps map[types.UID]time.Time

	DisruptionBudgets    []policyv1.PodDisruptionBudget
	DisruptionBudgetsErr error // why they are unknown

	// Err says which of the above could not be read, except for the budgets. Only a rescue goes on without them, and it then takes
	// nothing away and leaves the replicas alone.
	Err error

	Siblings []*Workload // the other workloads of its custom resource
	Members  []Service   // the other services whose size its field sets; see SharedContainers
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

// fit returns as much of a change as a check allows, for each resource on its own, and a constraint that has cut it.
//
// Request and limit move together as far as they can. Unless they have to be equal, each then goes on alone: a quota of requests
// is no reason to keep the limit of a container that is being killed.
func (p *planner) fit(has, want Size, check func(Resource, Amount) *Action) (gets Size, constraint *Action) {
	for _, r := range resources {
		gets[r] = want[r]
		if want[r] == has[r] {
			continue
		}
		obstacle := check(r, want[r])
		if obstacle == nil {
			continue
		}
		fits := func(a Amount) bool {
			if (a.Request == a.Limit) != (want[r].Request == want[r].Limit) || a.Limit > 0 && a.Request > a.Limit {
				return false // The pod's QoS class could change.
			}
			nearer := check(r, a)
			obstacle = cmp.Or(nearer, obstacle) // The last one is the one that binds.
			return nearer == nil
		}
		gets[r] = approach(has[r], want[r], p.unit(r), fits)
		gets[r] = approach(gets[r], Amount{want[r].Request, gets[r].Limit}, p.unit(r), fits)
		if want[r].Limit > has[r].Limit && p.target[r].Limit > 0 { // A limit that only keeps its ratio would rise with every step.
			gets[r] = approach(gets[r], Amount{gets[r].Request, want[r].Limit}, p.unit(r), fits)
		}
		if constraint == nil {
			constraint = new(*obstacle)
			constraint.Reason = fmt.Sprintf("it gets %s of %s instead of %s: %s", r.describe(gets[r]), r, r.describe(want[r]), obstacle.Reason)
		}
	}
	return gets, constraint
}

// approach returns the furthest amount on the way from one to another that fits. The request moves in whole units and the limit with
// it, so that a second call gets no further.
func approach(from, to Amount, unit int64, fits func(Amount) bool) Amount {
	if from == to || fits(to) {
		return to
	}
	distance := math.Abs(float64(cmp.Or(to.Request-from.Request, to.Limit-from.Limit)))
	at := func(units int) Amount {
		move := func(from, to int64) int64 {
			amount := (float64(from) + float64(to-from)*float64(int64(units)*unit)/distance) / float64(unit)
			if to > from {
				return max(from, int64(amount)*unit)
			}
			return min(from, int64(math.Ceil(amount))*unit)
		}
		return Amount{move(from.Request, to.Request), move(from.Limit, to.Limit)}
	}
	return at(sort.Search(int(distance)/int(unit), func(units int) bool { return !fits(at(units + 1)) }))
}

// unit returns the step of an amount that is cut.
func (p *planner) unit(r Resource) int64 {
	switch {
	case r == Memory:
		return 1 << 20
	case p.hasWholeCores() && !p.seesExtraCPU: // A kubelet that has pinned the cores grants no extra CPU at all.
		return core
	default:
		return 1
	}
}

// fitPod cuts a resize of a pod in place. Pods that were OOM-killed come first in p.pods, and get their share before the others.
func (p *planner) fitPod(pod *replica, want Size) (Size, *Action) {
	return p.fit(pod.size, want, func(r Resource, amount Amount) *Action {
		return cmp.Or(p.checkNotFailed(pod, r, want[r]), p.checkLimitRanges(pod, r, amount), p.checkLimitRanges(p.successor(pod), r, amount),
			p.checkInPlace(pod, r, pod.size[r], amount), p.checkRoom(pod, r, pod.size[r], amount))
	})
}

// fitNote cuts the size that new pods get from the note to what any pod could be replaced with.
func (p *planner) fitNote(has, want Size) (Size, *Action) {
	pod := p.model()
	return p.fit(has, want, func(r Resource, amount Amount) *Action {
		return cmp.Or(p.checkNotFailed(nil, r, want[r]), p.checkLimitRanges(pod, r, amount), p.checkInPlace(pod, r, has[r], amount),
			p.checkGranted(r, has[r], amount), p.checkRoomForAll(p.pods, r, has[r], amount), p.checkNodes(r, has[r], amount, want))
	})
}

// fitSuccessors cuts the size of a template or a field. LimitRanges and ResourceQuotas judge only pods, so the API server would
// refuse a successor only after its predecessor is gone. The pods are all that would be replaced.
func (p *planner) fitSuccessors(pods []*replica, has, want Size) (Size, *Action) {
	return p.fit(has, want, func(r Resource, amount Amount) *Action {
		obstacle := cmp.Or(p.checkLimitRanges(p.model(), r, amount), p.checkRoomForAll(pods, r, has[r], amount), p.checkSuccessorNodes(r, has, want))
		if p.Workload.needsSurge && amount.exceeds(has[r]) {
			obstacle = cmp.Or(obstacle, p.checkQuotas(pods, p.countMissing()+1, r, has[r], amount))
		}
		if failure := p.failure(); failure != nil && len(failure.Nodes) == 0 {
			obstacle = cmp.Or(p.checkNotFailed(nil, r, want[r]), obstacle)
		}
		if amount.Request < has[r].Request {
			obstacle = cmp.Or(obstacle, p.checkProbe(r))
		}
		return obstacle
	})
}

// model returns a pod like the next one, with any sidecars that are injected.
func (p *planner) model() *replica {
	if len(p.pods) > 0 {
		return p.successor(p.pods[0])
	}
	if p.templateContainer() == nil {
		return newReplica(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: p.Container}}}}, p.Container)
	}
	return p.successor(newReplica(&corev1.Pod{Spec: p.Workload.Template.Spec}, p.Container))
}

func (p *planner) checkLimitRanges(pod *replica, r Resource, amount Amount) *Action {
	for _, limitRange := range p.constraints().LimitRanges {
		for _, item := range limitRange.Spec.Limits {
			gets := Amount{cmp.Or(amount.Request, r.in(item.DefaultRequest)), cmp.Or(amount.Limit, r.in(item.Default))}
			if item.Type == corev1.LimitTypePod {
				gets = pod.total(r, amount)
			}
			var violation string
			switch least, most, ratio := r.in(item.Min), r.in(item.Max), item.MaxLimitRequestRatio[r.name()]; {
			case gets.Request < least:
				violation = "has a minimum of " + r.quantity(least).String()
			case most > 0 && max(gets.Request, gets.Limit) > most:
				violation = "has a maximum of " + r.quantity(most).String()
			case item.Type == corev1.LimitTypeContainer && gets.Limit > 0 && gets.Request > gets.Limit:
				violation = "has a default limit of " + r.quantity(gets.Limit).String()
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

// checkGranted keeps new pods from a raise that a kubelet has refused for a running one.
func (p *planner) checkGranted(r Resource, has, amount Amount) *Action {
	pod := p.findPod(func(pod *replica) bool {
		return pod.isBlocked() && pod.size[r] != pod.granted[r] && amount.exceeds(has) && amount.exceeds(pod.granted[r])
	})
	if pod == nil {
		return nil
	}
	return wait(BlockedInterval, "the node of the pod %s has not granted it", pod.Name)
}

// checkInPlace stops a decrease without a new template or field that would free nothing even in the next pod, or get around the
// workload's owner.
func (p *planner) checkInPlace(pod *replica, r Resource, has, amount Amount) *Action {
	if !has.exceeds(amount) {
		return nil
	}
	resource, declared := p.Workload.Resource(), p.model().size[r]
	if container := p.templateContainer(); container != nil {
		declared = SizeOf(container.Resources)[r]
	}
	switch next := p.successor(pod); {
	case amount.Request < has.Request && next.total(r, amount).Request == next.total(r, Amount{Request: amount.Request + 1}).Request:
		return p.refuseForInit(pod, r)
	case amount.Limit < has.Limit && resource != nil && resource.Kind.RestartsStuckResizes:
		return constrain(resource.String(), "the operator restarts a pod whose limit the kubelet cannot lower at once")
	case !declared.exceeds(amount):
		return nil
	case p.Workload.Operated != nil && p.Workload.Operated.Err != nil:
		return constrain("custom resource", "it is not known what the operator allows: %v", p.Workload.Operated.Err)
	case r == Memory && p.derivedSetting() != "":
		return constrain(p.derivedSetting(), "the operator derives %s from the memory in its custom resource, so that falls only through the resource "+
			"(docs/guides/resize.md)", p.derivedSetting())
	default:
		return p.checkProbe(r)
	}
}

// derivedSetting returns a setting of the engine that follows the memory in the custom resource, or "". Built-in descriptions know
// that also of operators that are not enabled.
func (p *planner) derivedSetting() string {
	if o := p.Workload.Operated; o != nil && o.sizes[p.Container] != nil {
		return cmp.Or(o.sizes[p.Container].Setting(), o.Kind.DerivedSetting)
	}
	if owner := metav1.GetControllerOfNoCopy(p.Workload); owner != nil && p.Workload.Operated == nil && operator.BuiltInFor(owner.Kind) != nil {
		return operator.BuiltInFor(owner.Kind).DerivedSetting
	}
	return ""
}

// probes returns dry runs that ask the operator whether its field may have a size, for each resource that falls below it.
func (p *planner) probes(has, gets Size) (probes []Write) {
	f, _ := p.findField()
	if f == nil {
		return nil
	}
	for _, r := range resources {
		lowered := p.fieldSize(f)
		if gets[r].Request < min(has[r].Request, lowered[r].Request) {
			lowered[r] = gets[r]
			probes = append(probes, ProbeField{f.Field, f.SetResources(lowered.requirements())[1:], r})
		}
	}
	return probes
}

// checkProbe stops a decrease that the operator's webhook or schema has refused for its field.
func (p *planner) checkProbe(r Resource) *Action {
	if err := p.Rejections[ProbeField{Resource: r}.ID()]; err != nil {
		return constrain(p.Workload.Resource().String(), "the operator does not accept that: %v", err)
	}
	return nil
}

const core = 1000

// hasWholeCores reports whether the kubelet's static CPU manager may have given the container cores of its own, which it would lose
// with a fraction. The server knows whether it has, and rounds its targets. The agent does not, so the amounts that it chooses itself,
// by a cut or a boost, keep the cores whole.
func (p *planner) hasWholeCores() bool {
	return p.model().size[CPU].Request%core == 0 && p.model().isGuaranteed()
}
