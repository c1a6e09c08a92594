package planner

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Service is a container of a workload, and its recommendation.
type Service struct {
	Workload       *pods.Workload
	Container      string
	Pods           []corev1.Pod               // those of other workloads are ignored
	Recommendation *tidemarkv1.Recommendation // nil if none is known
}

// HasContainer reports whether the template or a pod has the container. One that is injected cannot be seen while there are no pods.
func (s *Service) HasContainer() bool {
	hasIt := func(pod corev1.Pod) bool { return pods.FindContainer(&pod.Spec, s.Container) != nil }
	if s.Workload.IsAsleep() {
		return true
	}
	return hasIt(corev1.Pod{Spec: s.Workload.Template.Spec}) || slices.ContainsFunc(s.Pods, hasIt)
}

// HasKilledPod reports whether a pod is not ready after an OOM kill of the container.
func (s *Service) HasKilledPod() bool {
	return slices.ContainsFunc(s.Pods, func(pod corev1.Pod) bool {
		return !pods.KillTime(kube.StatusOf(&pod, s.Container)).IsZero() && kube.Condition(&pod, corev1.PodReady) == nil
	})
}

// Snapshot is everything that the planner needs to decide the agent's next action for a service. The agent passes it to Next, executes the
// action, and takes a new snapshot. One such round is a step.
type Snapshot struct {
	Service

	// Admitted is the change in progress: the recommendation, or the part of one, that has passed the agent's rate limit and has been
	// neither applied nor refused yet. A part of it counts only while the newest recommendation still asks for the same amount.
	Admitted *tidemarkv1.Recommendation
	// IsLeaving says that the workload has opted out, or that its namespace is no longer the agent's. It has no recommendation then.
	IsLeaving bool

	Agent      Agent
	History    History                   // what the planner asked the agent to remember at the last step
	Main       string                    // the workload's main container, if it is known
	IsReported bool                      // a source of metrics tells the server the size, so the agent does not
	Cgroups    map[types.UID]pods.Cgroup // of the pods whose memory limit may not be in force
	// PodRecommendations are the latest ones of all services in the workload's pods, by container.
	PodRecommendations map[string]*tidemarkv1.Recommendation
	// HasLostPod says that the webhook has seen a new pod of the workload, which the API server has not created.
	HasLostPod bool
	// IsJustTurnedOff says that the webhook leaves new pods alone, although the recommendation may not have the mode off yet.
	IsJustTurnedOff bool
	// LastNewPod is when the webhook was last called for a new pod of the workload. It may be zero.
	LastNewPod time.Time
	// LoanPauses lists the nodes and quotas where no pod may have temporary CPU, because another pod needs the capacity. It may be nil.
	LoanPauses *room.LoanPauses
	// Constraints is nil in a snapshot from the agent's caches. If the planner needs them, it says so, and the agent reads them and calls
	// Next again.
	Constraints *Constraints
	// Rejections are the API server's answers to the writes that it has rejected in this step, by Write.ID. The agent calls Next
	// again after each, so that the planner can choose another action.
	Rejections map[string]error
	// Answers are the results of the dry runs that the planner has asked for in this step, to learn which size a pod is admitted with.
	Answers []AnsweredQuestion
	// SizeRecords are what the agent remembers of the pods that it has resized.
	SizeRecords map[types.UID]pods.SizeRecord
}

// Agent is the configuration and the state of the agent.
type Agent struct {
	// Started is when it began to watch the cluster, or took over from another replica. It is zero for an agent that is only called to
	// apply recommendations.
	Started        time.Time
	Pause          agent.Pause // why the agent makes no changes at the moment, if it is paused
	Webhook        Webhook
	ForceConflicts bool // it may change fields that Helm or another controller manages
	DryRun         bool
	MayPatchPods   bool      // in the namespace of the workload
	LargestNode    pods.Size // what a cluster autoscaler can add, as requests; empty if it is not stated
}

// Webhook is the state of the admission webhook, which gives new pods the size that the agent has stored in an annotation of the workload.
type Webhook int

// The states of the webhook.
const (
	NoWebhook Webhook = iota
	WebhookStarting
	WebhookRegistered
)

// watches reports whether the agent watches the cluster, as opposed to only being called to apply recommendations.
func (a Agent) watches() bool { return !a.Started.IsZero() }

// IsStarting reports whether the agent may not have seen all services yet.
func (a Agent) IsStarting(now time.Time) bool {
	return a.watches() && now.Sub(a.Started) < BlockedInterval
}

// IsStopped reports whether a person has paused the agent.
func IsStopped(pause agent.Pause) bool {
	return pause == agent.PausedByToggle || pause == agent.PausedByStopFile
}

// Constraints is what the agent reads only when it may have to write. A field is empty if the agent has no permission to read it.
type Constraints struct {
	Horizontal []kube.Autoscaler // of the workload
	Vertical   *kube.Autoscaler  // one that resizes its pods, or nil

	LimitRanges []corev1.LimitRange
	Quotas      []corev1.ResourceQuota
	Nodes       []corev1.Node // nil if they could not be read, and an urgent raise goes on without them
	// Neighbours are the pods that the agent knows of on the nodes of the workload's pods or, with HasAllNodes, on all nodes. Unless
	// SeesAllPods is true, the agent knows only the pods of the namespaces that it works in.
	Neighbours               []*room.Neighbour
	HasAllNodes, SeesAllPods bool
	Kept                     []room.KeptRoom   // capacity to leave free for the evicted pods of all other services
	Departed                 []*room.Neighbour // pods that were just deleted, and whose replacements will need their quota
	Volumes                  map[string]Volume // by the name of their claim; only those that the planner has asked for
	// ScaleUps says when a cluster autoscaler began to add a node, by the pod that waits for it. It is nil if that is unknown.
	ScaleUps map[types.UID]time.Time
	// FailedCreates are the Events by which controllers say that a pod was refused. They are read only if the workload lacks a pod.
	FailedCreates []corev1.Event
	// Declared has the container's size in the templates from which the pods were made. It is read only if some may be outdated.
	Declared map[types.UID]pods.Size
	// ResizesPreempt says that the scheduler may remove pods of lower priority for a resize that does not fit. It is read only if the
	// workload's pods may preempt.
	ResizesPreempt bool

	DisruptionBudgets    []policyv1.PodDisruptionBudget
	DisruptionBudgetsErr error // why they are unknown

	// Err says which of the above could not be read, except for the PodDisruptionBudgets. Only an urgent raise, as after an OOM kill, goes
	// on without them, and it then takes nothing away and leaves the replicas alone.
	Err error

	Siblings []*pods.Workload // the other workloads of its custom resource
	Members  []Service        // the other services whose size is set by the same field of that resource
}

// Volume is the PersistentVolume of a claim.
type Volume struct {
	Affinity     *corev1.NodeSelector // nil if every node reaches it
	Labels       map[string]string    // older volumes name their zone and region only there
	IsLocal      bool                 // it is a disk or a directory of one node
	AttachesOnce bool                 // only the pods of one node can use it at a time
	GoesWithPod  bool                 // its claim is being deleted, or belongs to the pod
	Err          error                // why it could not be read
	// Limits says, by node, how many volumes its driver can attach. LimitsErr is why that is unknown.
	Limits    map[string]int32
	LimitsErr error
}
