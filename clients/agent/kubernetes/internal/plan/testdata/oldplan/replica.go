package plan

import (
	"bytes"
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// replica is a pod, seen from the container that is the service.
type replica struct {
	*corev1.Pod

	container  *corev1.Container
	status     corev1.ContainerStatus
	size       Size    // in its spec
	granted    Size    // by the kubelet; that of the spec until it has reported one
	wanted     Size    // by the change that is being applied
	constraint *Action // what has cut that, or nil
	allowed    Size    // what it would get if nodes and quotas had room
	totals     []Size  // see total
	nextTotals []Size  // see successor
	leaderRank int     // see leaderLabels

	cpu      Amount      // in its spec
	hasExtra bool        // a part of that is temporary or a boost, and is left out of the sizes above
	boost    *kube.Boost // nil unless it still has one

	temporaryConstraint *Action // what has cut its temporary CPU, or nil

	ownResize, otherResize time.Time // see lastResizes
}

func newReplica(pod *corev1.Pod, container string) *replica {
	r := &replica{Pod: pod, container: FindContainer(&pod.Spec, container), status: kube.StatusOf(pod, container)}
	r.size, r.granted = SizeOf(r.container.Resources), SizeOf(*cmp.Or(r.status.Resources, &r.container.Resources))
	r.wanted, r.allowed, r.cpu, r.boost = r.size, r.size, r.size[CPU], kube.ActiveBoost(pod, r.container)
	r.ownResize, r.otherResize = lastResizes(pod, container)
	r.leaderRank = r.leaderLabels()
	return r
}

// FindContainer returns a long-running container of a pod, or nil.
func FindContainer(spec *corev1.PodSpec, name string) *corev1.Container {
	for _, container := range kube.LongRunning(spec) {
		if container.Name == name {
			return container
		}
	}
	return nil
}

// ContainerPath returns where a container is in the JSON of a pod's spec.
func ContainerPath(spec *corev1.PodSpec, name string) (list string, index int) {
	hasName := func(container corev1.Container) bool { return container.Name == name }
	if i := slices.IndexFunc(spec.InitContainers, hasName); i >= 0 {
		return "initContainers", i
	}
	return "containers", slices.IndexFunc(spec.Containers, hasName)
}

// hide says which part of the pod's CPU is lasting.
func (r *replica) hide(lasting Amount) {
	r.hasExtra, r.size[CPU], r.wanted[CPU], r.granted[CPU] = true, lasting, lasting, r.grantedCPU().atMost(lasting)
}

// grantedCPU includes extra CPU.
func (r *replica) grantedCPU() Amount {
	return SizeOf(*cmp.Or(r.status.Resources, &r.container.Resources))[CPU]
}

func (r *replica) awaitsExtraCPU() bool { return r.hasExtra && r.cpu.exceeds(r.grantedCPU()) }

// reportedSize is the size that the server should know: with temporary CPU, and without a boost.
func (r *replica) reportedSize() Size {
	if r.boost != nil {
		return r.size
	}
	return Size{CPU: r.cpu, Memory: r.size[Memory]}
}

func (a Amount) isGuaranteed() bool { return a.Limit > 0 && a.Request == a.Limit }

func (r *replica) isGuaranteed() bool { return r.isGuaranteedBut(CPU) && r.cpu.isGuaranteed() }

// isGuaranteedBut reports whether the pod's QoS class depends on one resource of the container: all other requests equal their limits.
func (r *replica) isGuaranteedBut(resource Resource) bool {
	return !slices.ContainsFunc(slices.Concat(r.Spec.InitContainers, r.Spec.Containers), func(container corev1.Container) bool {
		size := SizeOf(container.Resources)
		if container.Name == r.container.Name {
			return !size[1-resource].isGuaranteed()
		}
		return !size[CPU].isGuaranteed() || !size[Memory].isGuaranteed()
	})
}

// criticalPriority is that of the class system-cluster-critical.
const criticalPriority = 2_000_000_000

// isCritical reports whether the kubelet evicts other pods to make room for a resize of this one.
func (r *replica) isCritical() bool { return classOf(r.Pod).priority >= criticalPriority }

func (r *replica) resizeCPU(amount Amount) ResizePod {
	return ResizePod{r.Pod, r.container.Name, Size{CPU: amount}.ApplyTo(r.container.Resources)}
}

// resize gives the pod a lasting size. It keeps temporary CPU unless the lasting CPU falls, and a boost unless that changes.
func (r *replica) resize(size Size) ResizePod {
	keepsTemporaryCPU := r.boost == nil && size[CPU].exceeds(r.cpu)
	keepsExtra := size[CPU] == r.size[CPU] || keepsTemporaryCPU
	if r.hasExtra && keepsExtra {
		size[CPU] = size[CPU].atLeast(r.cpu)
	}
	return ResizePod{r.Pod, r.container.Name, size.ApplyTo(r.container.Resources)}
}

// Operators and charts label the leader in one of two ways: with a role, as in spilo-role=master and cnpg.io/instanceRole=primary, or
// with a flag, as in isMaster=true, vault-active=true and mysql.percona.com/primary=true.
var (
	roleName   = regexp.MustCompile(`(?i)(role|state|status|mode|type)$`)
	leaderRole = regexp.MustCompile(`(?i)^(standby[-_])?(primary|master|leader|active)$`)
	leaderFlag = regexp.MustCompile(`(?i)(^|[-_./])(is)?(primary|master|leader|active)$`)
)

// leaderLabels counts the labels that call the pod a leader. The leader has the most: the template may give such a label to all pods.
func (r *replica) leaderLabels() (count int) {
	for name, value := range r.Labels {
		isRole := leaderRole.MatchString(value) && roleName.MatchString(name)
		isFlag := strings.EqualFold(value, "true") && leaderFlag.MatchString(name)
		if isRole || isFlag {
			count++
		}
	}
	return count
}

// leaderLast orders pods so that restarting one after the other moves the role only once.
func leaderLast(a, b *replica) int { return cmp.Compare(a.leaderRank, b.leaderRank) }

func (r *replica) isReady() bool { return kube.Condition(r.Pod, corev1.PodReady) != nil }

// unreadyFor returns for how long the pod has not been ready.
func (r *replica) unreadyFor(now time.Time) time.Duration {
	for _, c := range r.Status.Conditions {
		if c.Type == corev1.PodReady && c.Status != corev1.ConditionTrue {
			return now.Sub(c.LastTransitionTime.Time)
		}
	}
	return 0
}

func (r *replica) isRunning() bool { return r.status.State.Running != nil }

// isDown reports whether the container has ended and has not been started again.
func (r *replica) isDown() bool { return !r.isRunning() && lastTermination(r.status) != nil }

func (r *replica) hasStarted() bool { return r.isRunning() || r.isDown() }

func (r *replica) killTime() time.Time { return killTime(r.status) }

// wasKilledSinceResize reports whether the container was OOM-killed after the agent last resized it. The API has both times in whole
// seconds. If they are equal, the resize is taken to be the answer to the kill, because that usually comes within the same second.
func (r *replica) wasKilledSinceResize() bool { return r.killTime().After(r.ownResize) }

func lastTermination(status corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}

// killTime returns when the last run of a container ended if it was an OOM kill, and otherwise the zero time.
func killTime(status corev1.ContainerStatus) time.Time {
	_, killed, _ := kube.OOMKill(lastTermination(status))
	return killed
}

// lastResizes returns when the agent, and when anybody else, last resized a container in place. A time is zero if nothing of such
// a resize is left.
func lastResizes(pod *corev1.Pod, container string) (own, others time.Time) {
	for _, entry := range pod.ManagedFields {
		switch {
		case entry.Subresource != "resize" || entry.Time == nil:
		case !managesContainer(entry, container):
		case entry.Manager == kube.AgentFieldManager:
			own = entry.Time.Time
		case entry.Time.After(others):
			others = entry.Time.Time
		}
	}
	return own, others
}

// manages reports whether a manager owns any field of a name.
func manages(entry metav1.ManagedFieldsEntry, field string) bool {
	return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:`+field+`"`))
}

func managesContainer(entry metav1.ManagedFieldsEntry, container string) bool {
	return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"k:{\"name\":\"`+container+`\"}"`))
}

// wasResized reports whether anybody has resized the container in place.
func (r *replica) wasResized() bool { return !r.ownResize.IsZero() || !r.otherResize.IsZero() }

// isOwnResize reports whether the agent was the last to resize the container.
func (r *replica) isOwnResize() bool { return r.ownResize.After(r.otherResize) }

// isSeen reports whether the kubelet has seen the pod's spec. Before Kubernetes 1.34 it does not say.
func (r *replica) isSeen() bool {
	return r.Status.ObservedGeneration == 0 || r.Status.ObservedGeneration >= r.Generation
}

// isGranted reports whether the kubelet says that the container has what it asks for.
func (r *replica) isGranted() bool {
	if !r.isSeen() || r.status.Resources == nil {
		return false
	}
	return SameResources(*r.status.Resources, r.container.Resources)
}

// isResizing reports whether the kubelet has yet to apply a resize to any container of the pod.
func (r *replica) isResizing() bool {
	return !r.isSeen() || slices.ContainsFunc(kube.LongRunning(&r.Spec), func(container *corev1.Container) bool {
		actual := kube.StatusOf(r.Pod, container.Name).Resources
		own, _ := lastResizes(r.Pod, container.Name)
		if actual == nil || own.IsZero() {
			return false
		}
		return !SameResources(*actual, container.Resources)
	})
}

// obstacle returns the condition that says why the kubelet does not resize the pod, or nil.
func (r *replica) obstacle() *corev1.PodCondition {
	if progress := kube.Condition(r.Pod, corev1.PodResizeInProgress); progress != nil && progress.Reason == corev1.PodReasonError {
		return progress
	}
	return kube.Condition(r.Pod, corev1.PodResizePending)
}

// awaitsOwnResize reports whether the kubelet has not made the agent's last resize of the container.
func (r *replica) awaitsOwnResize() bool {
	if !r.isOwnResize() || r.status.Resources == nil {
		return false
	}
	return !SameResources(*r.status.Resources, r.container.Resources)
}

// isBlocked reports whether the kubelet says that it cannot make that resize.
func (r *replica) isBlocked() bool { return r.awaitsOwnResize() && r.obstacle() != nil }

func (r *replica) unschedulable() *corev1.PodCondition { return unschedulable(r.Pod) }

// restartReason says why the container would restart when it gets a size, or nothing if it would not.
func (r *replica) restartReason(size Size) string {
	if !r.isRunning() {
		return ""
	}
	for _, resource := range resources {
		if size[resource] != r.size[resource] && restartsFor(r.container, resource) {
			return "its container restarts when its " + resource.String() + " is resized"
		}
	}
	return ""
}

func restartsFor(container *corev1.Container, r Resource) bool {
	return slices.Contains(container.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: r.name(), RestartPolicy: corev1.RestartContainer})
}
