package plan

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	scheduling "k8s.io/component-helpers/scheduling/corev1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file says whether a pod may be evicted, and where its successor could run.

// Volume is the PersistentVolume of a claim.
type Volume struct {
	Affinity *corev1.NodeSelector // nil if every node reaches it
	IsLocal  bool                 // it is a disk or a directory of one node
	Err      error                // why it could not be read
}

// volumesOf returns the persistent volumes of a pod by the name of their claim. The agent reads them only on demand, so Next has to be
// called again if any is missing from the constraints.
func (p *planner) volumesOf(pod *replica) map[string]Volume {
	volumes := map[string]Volume{}
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		name := v.PersistentVolumeClaim.ClaimName
		volume, ok := p.constraints().Volumes[name]
		if !ok && !slices.Contains(p.needsVolumes, name) {
			p.needsVolumes = append(p.needsVolumes, name)
		}
		volumes[name] = volume
	}
	return volumes
}

// reachesVolumes reports whether a pod could mount its volumes on a node. Those of a cloud are often bound to a zone.
func (p *planner) reachesVolumes(pod *replica, node *corev1.Node) bool {
	for _, volume := range p.volumesOf(pod) {
		if volume.Affinity == nil {
			continue
		}
		if matches, _ := scheduling.MatchNodeSelectorTerms(node, volume.Affinity); !matches { // It matches none after an error.
			return false
		}
	}
	return true
}

// whyBound says why the successor of a pod could not run on another node, or nothing if it could.
func (p *planner) whyBound(pod *replica) string {
	node := p.ledger().NodeOf(pod.Replica)
	switch {
	case p.Workload.Kind == pods.DaemonSet:
		return "it belongs to a DaemonSet"
	case p.Workload.Template.Spec.NodeName != "", pod.asksForNode(node):
		return "its spec names its node"
	}
	if name := pod.findMounted(isWritableHostPath); name != "" {
		return fmt.Sprintf("its volume %s is a directory of its node", name)
	}
	volumes := p.volumesOf(pod)
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		switch volume := volumes[v.PersistentVolumeClaim.ClaimName]; {
		case volume.Err != nil:
			return fmt.Sprintf("the agent cannot tell whether its volume %s is local (%v)", v.Name, volume.Err)
		case volume.IsLocal, namesNode(volume.Affinity, node):
			return fmt.Sprintf("its volume %s is local to its node", v.Name)
		}
	}
	return ""
}

// asksForNode reports whether the node selector or the affinity of the pod allows only one node.
func (r *replica) asksForNode(node *corev1.Node) bool {
	if r.Spec.NodeSelector[corev1.LabelHostname] != "" {
		return true
	}
	if r.Spec.Affinity == nil || r.Spec.Affinity.NodeAffinity == nil {
		return false
	}
	return namesNode(r.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution, node)
}

// namesNode reports whether each term of a selector asks for a node by its name. Drivers of local volumes use labels of their own for
// that, such as openebs.io/nodename, so only the value tells.
func namesNode(selector *corev1.NodeSelector, node *corev1.Node) bool {
	if selector == nil {
		return false
	}
	isName := func(r corev1.NodeSelectorRequirement) bool {
		if r.Operator != corev1.NodeSelectorOpIn || len(r.Values) != 1 {
			return false
		}
		return slices.Contains([]string{node.Name, node.Labels[corev1.LabelHostname]}, r.Values[0]) || r.Key == corev1.LabelHostname
	}
	return !slices.ContainsFunc(selector.NodeSelectorTerms, func(term corev1.NodeSelectorTerm) bool {
		return !slices.ContainsFunc(slices.Concat(term.MatchExpressions, term.MatchFields), isName)
	})
}

// findMounted returns the name of a volume that a container of the pod mounts in a way that meets a condition, or "".
func (r *replica) findMounted(meets func(*corev1.Volume, *corev1.VolumeMount) bool) string {
	for _, container := range slices.Concat(r.Spec.InitContainers, r.Spec.Containers) {
		for _, mount := range container.VolumeMounts {
			i := slices.IndexFunc(r.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })
			if i >= 0 && meets(&r.Spec.Volumes[i], &mount) {
				return mount.Name
			}
		}
	}
	return ""
}

// systemDirectory matches what every node has, and what holds no data of a pod: sockets of agents, logs and the time zone.
var systemDirectory = regexp.MustCompile(`^/(dev|etc|proc|run|sys|usr|var/log|var/run)(/|$)`)

func isWritableHostPath(v *corev1.Volume, mount *corev1.VolumeMount) bool {
	if v.HostPath == nil || mount.ReadOnly {
		return false
	}
	return !systemDirectory.MatchString(v.HostPath.Path)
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

// The annotations by which people keep Karpenter and the Cluster Autoscaler from evicting a pod.
const (
	doNotDisruptAnnotation = "karpenter.sh/do-not-disrupt"
	safeToEvictAnnotation  = "cluster-autoscaler.kubernetes.io/safe-to-evict"
)

// protection returns the annotation by which the pod asks not to be disrupted now, or "".
func (r *replica) protection(now time.Time) string {
	if r.Annotations[safeToEvictAnnotation] == "false" {
		return safeToEvictAnnotation
	}
	value := r.Annotations[doNotDisruptAnnotation]
	if value == "true" {
		return doNotDisruptAnnotation
	}
	length, err := time.ParseDuration(value) // Karpenter also takes a time from the start of the pod.
	if err != nil || r.Status.StartTime == nil {
		return ""
	}
	if now.Before(r.Status.StartTime.Add(length)) {
		return doNotDisruptAnnotation
	}
	return ""
}

// checkUnprotected waits while one of some pods runs and asks not to be disrupted. That counts like a PodDisruptionBudget that allows
// nothing. The argument says why the pods would restart.
func (p *planner) checkUnprotected(why string, replicas ...*replica) *Action {
	for _, pod := range replicas {
		if annotation := pod.protection(p.now); annotation != "" && p.hasWorkToLose(pod) {
			return wait(BlockedInterval, "%s, but the pod %s asks not to be disrupted (%s)", why, pod.Name, annotation)
		}
	}
	return nil
}

// hasWorkToLose reports whether a pod is ready, or its main container runs and has not just been OOM-killed.
func (p *planner) hasWorkToLose(pod *replica) bool {
	if pod.IsReady() {
		return true
	}
	main := kube.StatusOf(pod.Pod, cmp.Or(p.Main, p.Container))
	return main.State.Running != nil && p.since(pods.KillTime(main)) > restartTime
}

// evictionOf returns the write that has a pod replaced by one with the noted size.
func (p *planner) evictionOf(pod *replica) EvictPod {
	return EvictPod{Pod: pod.Pod, NeedsWebhook: p.nextSize() != p.note.Template()}
}

// whyNeverEvicted says what forbids evicting a pod whenever it is down, or nothing.
func (p *planner) whyNeverEvicted(pod *replica) string {
	switch data := findEphemeralData(pod); {
	case IsHeld(p.Recommendation):
		return "its changes are on hold"
	case !p.isSized(pods.Memory) && p.isShort(pod):
		return "its policy does not size its memory"
	case !p.allows(rolling):
		return "its policy says `disruption: none`"
	case data != "" && !p.allows(restart):
		return "it would lose the data in its emptyDir " + data + ", which takes `disruption: restart`"
	case p.evictionOf(pod).NeedsWebhook && p.Agent.Webhook != WebhookRegistered:
		return "without the admission webhook (--admission-listen), a new pod would have the template's size"
	default:
		return ""
	}
}

// whyNotEvictedNow says why a pod would get no successor with the noted size at the moment, or nothing.
func (p *planner) whyNotEvictedNow(pod *replica) string {
	w := p.Workload
	if resource := w.Resource(); resource != nil && resource.Paused() != "" {
		return "its operator is paused, and would make no successor"
	}
	if w.OnDelete && p.set.HasOutdatedPods() {
		return "a new pod would also get changes of the template that the update strategy OnDelete holds back"
	}
	if p.set.WaitsForEarlierPod(pod.Replica) {
		return "its StatefulSet creates no successor until the pods before it are ready"
	}
	if p.isReplacingPod() {
		return "another pod is being replaced"
	}
	if err := p.Rejections[p.evictionOf(pod).ID()]; err != nil {
		return describeRefusedEviction(err)
	}
	if name := p.ledger().FindExceededQuota(pod.Replica); name != "" {
		return "the ResourceQuota " + name + " is exceeded already, and would admit no successor"
	}
	size := pod.Size.Overlaid(p.nextSize())
	var obstacle *Action
	for _, r := range pods.Resources {
		raise := room.Raise{Resource: r, From: pod.Size[r], To: size[r]}
		obstacle = cmp.Or(obstacle, p.checkLimitRanges(pod, r, size[r]), p.checkQuotas([]*pods.Replica{pod.Replica}, 0, raise))
	}
	return obstacle.reason()
}

// isReplacingPod reports whether a replica is missing or has yet to start. Pods are evicted one at a time.
func (p *planner) isReplacingPod() bool {
	if !p.Workload.Ordered && len(p.pods) < int(p.Workload.Replicas) {
		return true
	}
	if p.set.Others > 0 && p.Workload.Kind != pods.Deployment { // That makes the successor at once.
		return true
	}
	return p.findPod(func(pod *replica) bool {
		return !pod.HasStarted() && p.since(pod.CreationTimestamp.Time) < maxNodeStart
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
