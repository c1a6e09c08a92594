package plan

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

// evictor says whether a pod may be evicted.
type evictor struct {
	*facts

	budgets *budgets
}

// findEphemeralData returns the name of a volume that may hold the only copy of a pod's data and is deleted with it, or "". Nearly
// every chart mounts an emptyDir for sockets, caches or /tmp, so the mere presence of one says nothing.
func findEphemeralData(pod *replica) string {
	if pod.Annotations[safeToEvictAnnotation] == "true" {
		return "" // That is how its owner tells the Cluster Autoscaler the same.
	}
	if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil }) {
		return "" // The data are there.
	}
	return pod.findMounted(func(v *corev1.Volume, mount *corev1.VolumeMount) bool {
		if v.EmptyDir == nil && v.Ephemeral == nil {
			return false
		}
		return !isScratch(v, mount)
	})
}

var (
	dataName    = regexp.MustCompile(`(?i)\b(data|datadir|storage|db)\b`)
	scratchName = regexp.MustCompile(`(?i)\b(tmp|temp|scratch|run|shm|sockets?|cache|logs?|conf|config|certs?|tls|secrets?|plugins?|bin|empty-dir)\b`)
	scratchPath = regexp.MustCompile(`^/(var/run|dev|etc)(/|$)`)
)

// isScratch reports whether the name or the path of a volume says that it holds nothing of value. In doubt, it holds data.
func isScratch(v *corev1.Volume, mount *corev1.VolumeMount) bool {
	switch {
	case strings.HasPrefix(v.Name, "istio-"), scratchPath.MatchString(mount.MountPath):
		return true
	case dataName.MatchString(v.Name): // Kafka keeps its data below /tmp by default.
		return false
	default:
		return scratchName.MatchString(v.Name + " " + mount.MountPath)
	}
}

// evictionOf returns the write that has a pod replaced by one with the noted size.
func (e *evictor) evictionOf(pod *replica) EvictPod {
	return EvictPod{Pod: pod.Pod, NeedsWebhook: e.nextSize() != e.note.Template()}
}

// whyNeverEvicted says what forbids evicting a pod whenever it is down, or nothing.
func (e *evictor) whyNeverEvicted(pod *replica) string {
	switch data := findEphemeralData(pod); {
	case IsHeld(e.Recommendation):
		return "its changes are on hold"
	case !e.isSized(pods.Memory) && e.isShort(pod):
		return "its policy does not size its memory"
	case !e.allows(rolling):
		return "its policy says `disruption: none`"
	case data != "" && !e.allows(restart):
		return "it would lose the data in its emptyDir " + data + ", which takes `disruption: restart`"
	case e.evictionOf(pod).NeedsWebhook && e.Agent.Webhook != WebhookRegistered:
		return "without the admission webhook (--admission-listen), a new pod would have the template's size"
	default:
		return ""
	}
}

// whyNotEvictedNow says why a pod would get no successor with the noted size at the moment, or nothing.
func (e *evictor) whyNotEvictedNow(pod *replica) string {
	w := e.Workload
	if resource := w.Resource(); resource != nil && resource.Paused() != "" {
		return "its operator is paused, and would make no successor"
	}
	if w.OnDelete && e.set.HasOutdatedPods() {
		return "a new pod would also get changes of the template that the update strategy OnDelete holds back"
	}
	if e.set.WaitsForEarlierPod(pod.Replica) {
		return "its StatefulSet creates no successor until the pods before it are ready"
	}
	if e.isReplacingPod() {
		return "another pod is being replaced"
	}
	if err := e.Rejections[e.evictionOf(pod).ID()]; err != nil {
		return describeRefusedEviction(err)
	}
	if name := e.ledger().FindExceededQuota(pod.Replica); name != "" {
		return "the ResourceQuota " + name + " is exceeded already, and would admit no successor"
	}
	size := pod.Size.Overlaid(e.nextSize())
	var obstacle *Action
	for _, r := range pods.Resources {
		raise := room.Raise{Resource: r, From: pod.Size[r], To: size[r]}
		obstacle = cmp.Or(obstacle, e.budgets.checkLimitRanges(pod, r, size[r]), e.budgets.checkQuotas([]*pods.Replica{pod.Replica}, 0, raise))
	}
	return obstacle.reason()
}

// isReplacingPod reports whether a replica is missing or has yet to start. Pods are evicted one at a time.
func (e *evictor) isReplacingPod() bool {
	if !e.Workload.Ordered && len(e.pods) < int(e.Workload.Replicas) {
		return true
	}
	if e.set.Others > 0 && e.Workload.Kind != pods.Deployment { // That makes the successor at once.
		return true
	}
	return e.findPod(func(pod *replica) bool {
		return !pod.HasStarted() && e.since(pod.CreationTimestamp.Time) < maxNodeStart
	}) != nil
}

// describeRefusedEviction adds the remedy if a PodDisruptionBudget has refused the eviction. By default it does so even for a pod that
// is down, while too few others are healthy.
func describeRefusedEviction(err error) string {
	if strings.Contains(err.Error(), "disruption budget") {
		return "a PodDisruptionBudget forbids it; `unhealthyPodEvictionPolicy: AlwaysAllow` in the budget lets pods go that are down"
	}
	return err.Error()
}
