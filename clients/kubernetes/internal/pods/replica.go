package pods

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Replica is a pod, together with the one container that the agent is sizing. In Tidemark's terms, that container is the service.
//
// The container's CPU may have two parts. Lasting CPU belongs to its size. Extra CPU is there only for a while: either temporary CPU for a
// surge of load, or a boost while the container starts.
//
// For example, a container with a size of 1 core has 3 during a surge. The field CPU is then 3 cores, while Size, Granted and Wanted have
// 1. NewReplica cannot tell the parts apart, so all CPU counts as lasting until the caller calls SetLastingCPU.
//
// Several methods describe a resize by the agent. Each is a special case of the one before:
//   - AwaitsAgentResize: the kubelet has not applied it yet.
//   - IsResizeBlocked: the kubelet also names an obstacle.
//   - IsDeferred: that obstacle is a lack of free capacity. For a raise with any other obstacle, IsRefusedForGood is true instead.
type Replica struct {
	*corev1.Pod

	Container       *corev1.Container
	ContainerStatus corev1.ContainerStatus
	Size            Size   // the size in the pod's spec
	Granted         Size   // the size that the kubelet reports; that of the spec until it has reported one
	Wanted          Size   // the size that the change under way should give it
	totals          []Size // the two sizes of the whole pod from which Total computes; nil until needed
	nextTotals      []Size // the same for the pod that would replace this one
	leaderRank      int    // how many labels call the pod a leader, such as the primary of a database

	CPU         Amount      // the CPU in the spec, extra CPU included
	HasExtraCPU bool        // a part of CPU is extra, and is left out of Size, Granted and Wanted
	Boost       *kube.Boost // nil unless the container still has its startup boost
	IsBoostKept bool        // the kubelet has refused to change the boosted CPU, and is not asked again yet

	// These say when the agent, and when anybody else, last resized the container in place. A time is zero if the pod's managed fields show
	// no such resize.
	AgentResizeTime, OtherResizeTime time.Time
}

// NewReplica describes a pod, which must have the container.
func NewReplica(pod *corev1.Pod, container string) *Replica {
	r := &Replica{Pod: pod, Container: FindContainer(&pod.Spec, container), ContainerStatus: kube.StatusOf(pod, container)}
	r.Size, r.Granted = SizeOf(r.Container.Resources), SizeOf(*cmp.Or(r.ContainerStatus.Resources, &r.Container.Resources))
	r.Wanted, r.CPU, r.Boost = r.Size, r.Size[CPU], kube.ActiveBoost(pod, r.Container)
	r.AgentResizeTime, r.OtherResizeTime = lastResizes(pod, container)
	r.leaderRank = r.countLeaderLabels()
	return r
}

// SetLastingCPU says which part of the container's CPU is lasting. The rest is extra CPU, which Size, Granted and Wanted then leave out.
func (r *Replica) SetLastingCPU(lasting Amount) {
	r.HasExtraCPU, r.Size[CPU], r.Wanted[CPU], r.Granted[CPU] = true, lasting, lasting, r.GrantedCPU().AtMost(lasting)
}

// LastingCPU returns the part of the CPU in the spec that is neither temporary nor a boost.
func (r *Replica) LastingCPU() Amount { return r.Size[CPU].AtMost(r.CPU) }

// GrantedCPU returns the CPU that the kubelet has granted, extra CPU included.
func (r *Replica) GrantedCPU() Amount {
	return SizeOf(*cmp.Or(r.ContainerStatus.Resources, &r.Container.Resources))[CPU]
}

// AwaitsExtraCPU reports whether the container asks for extra CPU that the kubelet has not granted.
func (r *Replica) AwaitsExtraCPU() bool { return r.HasExtraCPU && r.CPU.Exceeds(r.GrantedCPU()) }

// ReportedSize is the size that the server should know: with temporary CPU, and without a boost.
func (r *Replica) ReportedSize() Size {
	if r.Boost != nil {
		return r.Size
	}
	return Size{CPU: r.CPU, Memory: r.Size[Memory]}
}

// IsGuaranteed reports whether the pod has the QoS class Guaranteed.
func (r *Replica) IsGuaranteed() bool { return r.IsGuaranteedBut(CPU) && r.CPU.IsGuaranteed() }

// IsGuaranteedBut reports whether all requests in the pod equal their limits, ignoring one resource of the container. That resource then
// decides whether the pod's QoS class is Guaranteed.
func (r *Replica) IsGuaranteedBut(resource Resource) bool {
	return !slices.ContainsFunc(slices.Concat(r.Spec.InitContainers, r.Spec.Containers), func(container corev1.Container) bool {
		size := SizeOf(container.Resources)
		if container.Name == r.Container.Name {
			return !size[1-resource].IsGuaranteed() // 1-resource is the other of CPU and Memory.
		}
		return !size[CPU].IsGuaranteed() || !size[Memory].IsGuaranteed()
	})
}

// criticalPriority is that of the class system-cluster-critical.
const criticalPriority = 2_000_000_000

// IsCritical reports whether the kubelet evicts other pods to make room for a resize of this one.
func (r *Replica) IsCritical() bool {
	return r.Spec.Priority != nil && *r.Spec.Priority >= criticalPriority
}

// Operators and charts label the leader in one of two ways: with a role, as in spilo-role=master and cnpg.io/instanceRole=primary, or
// with a flag, as in isMaster=true, vault-active=true and mysql.percona.com/primary=true.
var (
	roleName   = regexp.MustCompile(`(?i)(role|state|status|mode|type)$`)
	leaderRole = regexp.MustCompile(`(?i)^(standby[-_])?(primary|master|leader|active)$`)
	leaderFlag = regexp.MustCompile(`(?i)(^|[-_./])(is)?(primary|master|leader|active)$`)
)

// countLeaderLabels counts the labels that call the pod a leader. The template may give such a label to all pods, so the leader is the pod
// with the highest count.
func (r *Replica) countLeaderLabels() (count int) {
	for name, value := range r.Labels {
		isRole := leaderRole.MatchString(value) && roleName.MatchString(name)
		isFlag := strings.EqualFold(value, "true") && leaderFlag.MatchString(name)
		if isRole || isFlag {
			count++
		}
	}
	return count
}

// LeaderLast sorts the leader after the other pods. Restarting pods in that order causes only one failover.
func LeaderLast(a, b *Replica) int { return cmp.Compare(a.leaderRank, b.leaderRank) }

// IsReady reports whether the whole pod is ready.
func (r *Replica) IsReady() bool { return kube.Condition(r.Pod, corev1.PodReady) != nil }

// UnreadyFor returns for how long the pod has not been ready.
func (r *Replica) UnreadyFor(now time.Time) time.Duration {
	for _, c := range r.Status.Conditions {
		if c.Type == corev1.PodReady && c.Status != corev1.ConditionTrue {
			return now.Sub(c.LastTransitionTime.Time)
		}
	}
	return 0
}

// minUsefulRun is how long a container has to run to be of use to its clients.
const minUsefulRun = 30 * time.Second

// Serves reports whether the replica is of use to its clients, if only between its OOM kills. No pod is ready just after a kill, so the
// length of the last run decides then.
func (r *Replica) Serves(now time.Time) bool {
	running, last := r.ContainerStatus.State.Running, LastTermination(r.ContainerStatus)
	switch {
	case last == nil:
		return running != nil
	// A restart rule has restarted all containers of the pod, which erases the times of the last run.
	case last.Reason == kube.RestartingAll:
		return true
	case r.IsReady() && running != nil && now.Sub(running.StartedAt.Time) >= minUsefulRun:
		return true
	case r.UnreadyFor(now) >= now.Sub(last.StartedAt.Time): // It was killed before it became ready, such as while it loaded its data.
		return false
	default:
		return last.FinishedAt.Sub(last.StartedAt.Time) >= minUsefulRun
	}
}

// IsRunning reports whether the container runs.
func (r *Replica) IsRunning() bool { return r.ContainerStatus.State.Running != nil }

// IsDown reports whether the container has ended and has not been started again.
func (r *Replica) IsDown() bool { return !r.IsRunning() && LastTermination(r.ContainerStatus) != nil }

// HasStarted reports whether the container runs or has run.
func (r *Replica) HasStarted() bool { return r.IsRunning() || r.IsDown() }

// KillTime returns when the last run of the container ended if it was an OOM kill, and otherwise the zero time.
func (r *Replica) KillTime() time.Time { return KillTime(r.ContainerStatus) }

// IsAmountFromAgent reports whether the agent was the last to resize the container, and has set the given resource in the pod. The first
// condition alone is not enough: a resize that ends a boost, for example, says nothing about who has set the memory.
func (r *Replica) IsAmountFromAgent(resource Resource) bool {
	return r.IsLastResizeByAgent() && WasResizedByAgent(r.Pod, resource)
}

// WasKilledSinceResize reports whether the container was OOM-killed after the agent last resized it. The API has both times in whole
// seconds. If they are equal, the resize is taken to be the answer to the kill, because that usually comes within the same second.
func (r *Replica) WasKilledSinceResize() bool { return r.KillTime().After(r.AgentResizeTime) }

// resizeLag is how long a container that runs may keep its earlier limit after a resize.
const resizeLag = 5 * time.Second

// HasTriedResize reports whether the container was OOM-killed although the agent's last resize was certainly in force by then.
func (r *Replica) HasTriedResize() bool {
	started, killed, ok := kube.OOMKill(LastTermination(r.ContainerStatus))
	return ok && (started.After(r.AgentResizeTime) || killed.Sub(r.AgentResizeTime) > resizeLag)
}

// WasResized reports whether anybody has resized the container in place.
func (r *Replica) WasResized() bool {
	return !r.AgentResizeTime.IsZero() || !r.OtherResizeTime.IsZero()
}

// IsLastResizeByAgent reports whether the agent was the last to resize the container.
func (r *Replica) IsLastResizeByAgent() bool { return r.AgentResizeTime.After(r.OtherResizeTime) }

// IsSpecObserved reports whether the kubelet has seen the pod's latest spec. Kubelets before 1.34 do not say, which counts as true.
func (r *Replica) IsSpecObserved() bool {
	return r.Status.ObservedGeneration == 0 || r.Status.ObservedGeneration >= r.Generation
}

// IsGranted reports whether the kubelet says that the container has what it asks for.
func (r *Replica) IsGranted() bool {
	if !r.IsSpecObserved() || r.ContainerStatus.Resources == nil {
		return false
	}
	return SameResources(*r.ContainerStatus.Resources, r.Container.Resources)
}

// IsResizing reports whether the kubelet has yet to see the pod's latest spec, or to apply a resize to any container that the agent has
// resized.
func (r *Replica) IsResizing() bool {
	return !r.IsSpecObserved() || slices.ContainsFunc(kube.LongRunning(&r.Spec), func(container *corev1.Container) bool {
		actual := kube.StatusOf(r.Pod, container.Name).Resources
		byAgent, _ := lastResizes(r.Pod, container.Name)
		if actual == nil || byAgent.IsZero() {
			return false
		}
		return !SameResources(*actual, container.Resources)
	})
}

// ResizeObstacle returns the condition that says why the kubelet does not resize the pod, or nil.
func (r *Replica) ResizeObstacle() *corev1.PodCondition {
	if progress := kube.Condition(r.Pod, corev1.PodResizeInProgress); progress != nil && progress.Reason == corev1.PodReasonError {
		return progress
	}
	return kube.Condition(r.Pod, corev1.PodResizePending)
}

// AwaitsAgentResize reports whether the container's last resize is the agent's, and the kubelet has not applied it yet.
func (r *Replica) AwaitsAgentResize() bool {
	if !r.IsLastResizeByAgent() || r.ContainerStatus.Resources == nil {
		return false
	}
	return !SameResources(*r.ContainerStatus.Resources, r.Container.Resources)
}

// IsResizeBlocked reports whether the kubelet says that it cannot apply the agent's last resize of the container.
func (r *Replica) IsResizeBlocked() bool { return r.AwaitsAgentResize() && r.ResizeObstacle() != nil }

// Unschedulable returns the condition that says why no node takes the pod, or nil.
func (r *Replica) Unschedulable() *corev1.PodCondition { return Unschedulable(r.Pod) }

// RestartReason says why the container would restart when it gets a size, or nothing if it would not.
func (r *Replica) RestartReason(size Size) string {
	if !r.IsRunning() {
		return ""
	}
	for _, resource := range Resources {
		if size[resource] != r.Size[resource] && RestartsFor(r.Container, resource) {
			return "its container restarts when its " + resource.String() + " is resized"
		}
	}
	return ""
}

// IsDeferred reports whether the kubelet waits for free capacity on the node to apply the agent's last resize of the container.
func (r *Replica) IsDeferred() bool {
	return r.IsResizeBlocked() && r.ResizeObstacle().Reason == corev1.PodReasonDeferred
}

// IsRefusedForGood reports whether the kubelet refuses a raise, and does not just defer it until the node has free capacity.
func (r *Replica) IsRefusedForGood() bool {
	if !r.IsResizeBlocked() || r.IsDeferred() {
		return false
	}
	return slices.ContainsFunc(Resources, func(resource Resource) bool { return r.Size[resource].Exceeds(r.Granted[resource]) })
}

// Unschedulable returns the condition that says why no node takes a pod, or nil.
func Unschedulable(pod *corev1.Pod) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if c := &pod.Status.Conditions[i]; c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return c
		}
	}
	return nil
}

// IsBarredFromNodes reports whether the pod is unschedulable for another reason than a lack of resources. For example, it may need the node
// of its volume, or a node without another replica.
func (r *Replica) IsBarredFromNodes() bool { return r.Unschedulable() != nil && !r.FindsNoRoom() }

// FindsNoRoom reports whether the scheduler finds no node with enough of a resource for the pod. Only the text of the scheduler's message
// says so.
func (r *Replica) FindsNoRoom() bool {
	return r.Unschedulable() != nil && strings.Contains(r.Unschedulable().Message, "Insufficient")
}

// FindsNoRoomFor is FindsNoRoom for one resource.
func (r *Replica) FindsNoRoomFor(resource Resource) bool {
	return r.FindsNoRoom() && strings.Contains(r.Unschedulable().Message, "Insufficient "+resource.String())
}

// DescribeNoRoom quotes the scheduler. It may be called only if FindsNoRoom is true.
func (r *Replica) DescribeNoRoom() string {
	return fmt.Sprintf("no node had room for the pod %s (%s)", r.Name, r.Unschedulable().Message)
}

// Total returns the request and the limit that the whole pod would have if the container had the given amount. A pod reserves the sum of
// its containers, or its largest init container if that is more. It has a limit only if all its containers have one.
func (r *Replica) Total(resource Resource, amount Amount) Amount {
	if r.totals == nil {
		r.totals = r.extremeTotals(nil)
	}
	// Kubernetes' own formula is evaluated only twice: with an empty container (least), and with hugeAmount in it (most). Any other total
	// follows from those. With a sidecar of 100m and an init container of 500m, least is 500m and most is hugeAmount plus 100m. So the
	// total is the amount plus 100m, but at least 500m.
	least, most := r.totals[0][resource], r.totals[1][resource]
	total := Amount{Request: max(least.Request, most.Request-hugeAmount+amount.Request)}
	if amount.Limit > 0 {
		total.Limit = max(least.Limit, most.Limit-hugeAmount+amount.Limit)
	}
	return total
}

// TotalSize is Total for both resources.
func (r *Replica) TotalSize(size Size) Size {
	return Size{CPU: r.Total(CPU, size[CPU]), Memory: r.Total(Memory, size[Memory])}
}

// hugeAmount is so large that a container with it always decides the pod's total, however large the init containers are.
const hugeAmount = 1 << 48

// extremeTotals returns two sizes of the whole pod, from which Total derives all others. In the first, the container and the init
// containers that follow it (get the same size) have the least possible amount. In the second, they have hugeAmount.
func (r *Replica) extremeTotals(following Followers) (totals []Size) {
	pod := &corev1.Pod{Spec: r.Spec}
	pod.Spec.Containers, pod.Spec.InitContainers = slices.Clone(r.Spec.Containers), slices.Clone(r.Spec.InitContainers)
	for _, amount := range []Amount{{Limit: 1}, {Request: hugeAmount, Limit: hugeAmount}} { // With a limit of 0, the pod would have no limit.
		resources := Size{amount, amount}.Requirements()
		for i, init := range r.Spec.InitContainers {
			pod.Spec.InitContainers[i].Resources = Follow(init.Resources, resources, following[init.Name])
		}
		FindContainer(&pod.Spec, r.Container.Name).Resources = resources
		totals = append(totals, TotalOf(pod, podresource.PodResourcesOptions{}))
	}
	return totals
}

// Successor returns a copy of the replica whose Total is that of the pod which would replace it. In that pod, an init container that
// follows the main container (see Followers) never requests more than the containers do together. The result is cached, so all calls for a
// replica must have the same arguments.
func (r *Replica) Successor(w *Workload, mainContainer string) *Replica {
	if r.nextTotals == nil {
		r.nextTotals = r.extremeTotals(w.FollowersOf(mainContainer, r.Pod))
	}
	next := *r
	next.totals = r.nextTotals
	return &next
}

// On AWS Fargate, a pod gets a machine for its requests. That machine is what is enforced and billed, although the node often claims
// to be larger, and no resize in place changes it.

// fargateCapacity matches the annotation CapacityProvisioned of such a pod.
var fargateCapacity = regexp.MustCompile(`^(\d{1,3}(?:\.\d{1,3})?)vCPU (\d{1,4}(?:\.\d{1,3})?)GB$`)

// fargateOverhead is the memory that Fargate keeps for the kubelet and the container runtime.
const fargateOverhead = 256 << 20

// IsOnFargate reports whether the pod runs on AWS Fargate.
func (r *Replica) IsOnFargate() bool { return r.Provisioned() != Size{} }

// Provisioned returns the most that a pod on Fargate can request. It is empty for any other pod.
func (r *Replica) Provisioned() Size {
	match := fargateCapacity.FindStringSubmatch(r.Annotations["CapacityProvisioned"])
	if match == nil {
		return Size{}
	}
	cores, _ := strconv.ParseFloat(match[1], 64) // The pattern admits only numbers.
	gibibytes, _ := strconv.ParseFloat(match[2], 64)
	return Size{CPU: {Request: int64(cores * Core)}, Memory: {Request: int64(gibibytes*(1<<30)) - fargateOverhead}}
}
