package teamview

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file turns the recommendation for one container into an item of a Sizing's status. A Sizing is the custom resource that shows a team
// what Tidemark recommends for one workload. The amounts of a recommendation differ a little at every evaluation, so the file also decides
// which differences are worth an immediate write to the API server (see differsNoticeably).
//
// Temporary CPU is extra CPU that a container gets for a surge of load, and that is taken back afterwards. A rescue is an urgent scale-up,
// such as after an OOM kill.

var modeNames = map[tidemarkv1.Mode]string{
	tidemarkv1.Mode_MODE_ENFORCE: "enforce", tidemarkv1.Mode_MODE_UP_ONLY: "up-only",
	tidemarkv1.Mode_MODE_OBSERVE_ONLY: "observe-only", tidemarkv1.Mode_MODE_OFF: "off",
}

// containerStatus is an item of status.containers. The chart's files/sizings.yaml describes its fields.
type containerStatus struct {
	Name          string      `json:"name"`
	Service       string      `json:"service,omitempty"`
	State         string      `json:"state,omitempty"`
	Reason        string      `json:"reason,omitempty"`
	Message       string      `json:"message,omitempty"`
	RescueBlocked bool        `json:"rescueBlocked,omitempty"`
	Mode          perResource `json:"mode,omitzero"`
	Current       resources   `json:"current,omitzero"`
	Recommended   resources   `json:"recommended,omitzero"`
	Estimate      resources   `json:"estimate,omitzero"` // a size that is shown but not applied, as for a new workload
	LastChange    lastChange  `json:"lastChange,omitzero"`
	Advice        []advice    `json:"advice,omitempty"`
}

type advice struct {
	Kind    string `json:"kind,omitempty"`
	Setting string `json:"setting,omitempty"`
	Message string `json:"message,omitempty"`
}

type resources struct {
	Requests perResource `json:"requests,omitzero"`
	Limits   perResource `json:"limits,omitzero"`
	Replicas int32       `json:"replicas,omitempty"`
}

type perResource struct {
	CPU    string `json:"cpu,omitempty"`
	Memory string `json:"memory,omitempty"`
}

type lastChange struct {
	Time    string `json:"time,omitempty"`
	Message string `json:"message,omitempty"`
}

// container is the part of a recommendation that is kept in memory. It is never modified: a new recommendation replaces it.
type container struct {
	containerStatus

	workload        *tidemarkv1.Workload
	killedAt        int64  // the highest memory limit at which a replica was OOM-killed, in bytes, or 0
	settings        string // the team's own Tidemark settings as text; only used to notice a change
	isSidecar       bool
	isUrgent        bool // the container needs a rescue
	hasTemporaryCPU bool // also true if the CPU request is resized all the time to follow the load
	followsUsage    bool // a request changes every day or more often
	isInRoutineStep bool // State and Message are only about one of the frequent small resizes that follow the load
}

// newContainer converts a recommendation. It leaves out the values that change all the time: temporary CPU, and replicas that Tidemark does
// not size, such as those of a HorizontalPodAutoscaler.
func newContainer(whole *tidemarkv1.Recommendation) *container {
	// r is the recommendation as it would be without temporary CPU.
	r, summary := model.Lasting(whole), whole.GetSummary()
	recommended := newResources(r.GetRecommended(), r.GetRecommendedLimits())
	// ManifestMemoryBytes is set if the recommended memory request covers only the usage of the last day. Teams paste the amount into their
	// manifests, where it stays for weeks, so they are shown the higher request that is safe for that long.
	if r.GetManifestMemoryBytes() > 0 {
		recommended.Requests.Memory = size.FormatMemory(model.LastingMemory(r, r.GetRecommended().GetMemoryBytes(), r.GetRecommendedLimits().GetMemoryBytes()))
	}
	c := &container{
		containerStatus: containerStatus{
			Name: r.GetWorkload().GetContainer(), Service: r.GetService(),
			State: summary.GetState(), Reason: summary.GetCode(), Message: summary.GetSentence(), RescueBlocked: summary.GetRescueBlocked(),
			Mode:        perResource{modeNames[r.GetModes().GetCpu()], modeNames[r.GetModes().GetMemory()]},
			Current:     newResources(r.GetCurrent(), r.GetCurrentLimits()),
			Recommended: recommended,
			Estimate:    newResources(r.GetProvisional(), nil),
		},
		workload: r.GetWorkload(), killedAt: r.GetKilledMemoryBytes(), settings: teamSettingsOf(r), isUrgent: isUrgent(whole),
		hasTemporaryCPU: whole.GetLastingCpu() != nil || model.HasReason(r, reason.FollowsLoad),
		followsUsage:    model.HasReason(r, reason.FollowsUsage) || model.HasReason(r, reason.FollowsLoad),
	}
	_, c.isSidecar = model.MainService(r.GetService(), r.GetWorkload())
	// A DaemonSet can be sized separately for each node pool. The same container then appears once per pool, as "name@pool".
	if model.IsPool(r.GetLabels()) {
		c.Name = model.PoolService(c.Name, r.GetLabels()[labelname.NodePool])
	}
	if !r.GetSizesReplicas() {
		c.Current.Replicas, c.Recommended.Replicas, c.Estimate.Replicas = 0, 0, 0
	}
	if change := r.GetLastChange(); change != nil {
		c.LastChange = lastChange{change.GetChangeTime().AsTime().Format(time.RFC3339), change.GetSentence()}
	}
	for _, a := range r.GetAdvice() {
		c.Advice = append(c.Advice, advice{a.GetKind(), a.GetSetting(), a.GetSentence()})
	}
	if c.State == sentence.Resizing || c.State == sentence.Waiting {
		changesOnlyTemporaryCPU := c.hasTemporaryCPU && !c.isUrgent && !model.HasChange(r)
		c.isInRoutineStep = changesOnlyTemporaryCPU || model.HasReason(r, reason.Routine)
	}
	return c
}

// isUrgent reports whether a container needs a rescue, which is an urgent scale-up such as after an OOM kill. A rescue that is blocked
// counts. Temporary CPU that only follows the load does not.
func isUrgent(r *tidemarkv1.Recommendation) bool {
	if r.GetSummary().GetRescueBlocked() {
		return true
	}
	return slices.ContainsFunc(r.GetAdjustments(), func(a *tidemarkv1.Adjustment) bool {
		followsLoad := a.GetTemporary() && model.HasReason(r, reason.FollowsLoad)
		return a.GetUrgent() && !followsLoad
	})
}

func teamSettingsOf(r *tidemarkv1.Recommendation) string {
	var settings []string
	for label, value := range r.GetLabels() {
		if _, _, ok := labelname.CutTeamSetting(label); ok {
			settings = append(settings, label+"="+value)
		}
	}
	slices.Sort(settings)
	return strings.Join(settings, "\n")
}

func newResources(requests *tidemarkv1.Size, limits *tidemarkv1.Limits) resources {
	return resources{
		Requests: newAmounts(int64(requests.GetCpuMillis()), requests.GetMemoryBytes()),
		Limits:   newAmounts(int64(limits.GetCpuMillis()), limits.GetMemoryBytes()),
		Replicas: requests.GetReplicas(),
	}
}

func newAmounts(cpuMillis, memoryBytes int64) (amounts perResource) {
	if cpuMillis > 0 {
		amounts.CPU = resource.NewMilliQuantity(cpuMillis, resource.DecimalSI).String()
	}
	if memoryBytes > 0 {
		amounts.Memory = size.FormatMemory(memoryBytes)
	}
	return amounts
}

// amountInText matches the quantities of a sentence, but not its dates and times.
var amountInText = regexp.MustCompile(`\b[\d.]+ ?((m|[KMGT]iB?|cores?)\b|%)`)

// differsNoticeably reports whether the container differs so much from what its Sizing shows that a reader would miss something. Smaller
// differences wait for the Sizing's next routine write, some hours later.
func (c *container) differsNoticeably(shown containerStatus) bool {
	switch {
	case c.Name != shown.Name, c.Service != shown.Service, c.Mode != shown.Mode:
		return true
	case c.Current != shown.Current && !c.hasOnlyDrifted(shown):
		return true
	case c.RescueBlocked != shown.RescueBlocked:
		return true
	case !slices.EqualFunc(c.Advice, shown.Advice, func(a, b advice) bool { return hasSameWords(a.Message, b.Message) }):
		return true
	case !c.Recommended.isNear(shown.Recommended), !c.Estimate.isNear(shown.Estimate):
		return true
	// The cases above compare sizes and settings. Those below compare the state and its message, which change with each small resize.
	case c.isInRoutineStep:
		return false
	case c.State != shown.State:
		return true
	case c.State == sentence.Resizing:
		return !reflect.DeepEqual(c.containerStatus, shown) // The pods get exactly these amounts.
	case c.hasTemporaryCPU && (c.State == sentence.Sized || c.State == sentence.Observing):
		return false // The message and the last change differ after each step of temporary CPU.
	case c.Reason != shown.Reason, c.LastChange != shown.LastChange:
		return true
	default: // The usage that a sentence names is a little different in each evaluation.
		return !hasSameWords(c.Message, shown.Message)
	}
}

// hasSameWords reports whether two sentences are equal apart from their quantities.
func hasSameWords(a, b string) bool {
	return amountInText.ReplaceAllString(a, "") == amountInText.ReplaceAllString(b, "")
}

// hasOnlyDrifted reports whether the current size differs from what is shown only by the small, frequent resizes of a request that follows
// the usage.
func (c *container) hasOnlyDrifted(shown containerStatus) bool {
	return c.followsUsage && c.LastChange == shown.LastChange && c.Current.isNear(shown.Current)
}

func (r resources) isNear(other resources) bool {
	return r.Replicas == other.Replicas && r.Requests.isNear(other.Requests) && r.Limits.isNear(other.Limits)
}

func (p perResource) isNear(other perResource) bool {
	const negligibleCores, negligibleBytes = 0.01, 16 << 20
	return isNear(p.CPU, other.CPU, negligibleCores) && isNear(p.Memory, other.Memory, negligibleBytes)
}

// isNear reports whether two quantities differ by at most a tenth, or by an amount that is negligible at any size.
func isNear(a, b string, negligible float64) bool {
	x, errA := quantity.Parse(a)
	y, errB := quantity.Parse(b)
	if errA != nil || errB != nil {
		return a == b
	}
	larger := max(x.AsApproximateFloat64(), y.AsApproximateFloat64())
	x.Sub(y)
	difference := x.AsApproximateFloat64()
	return max(difference, -difference) <= max(larger/10, negligible)
}

// attentionRank ranks a container by how much it needs its team's attention. A Sizing shows the state and the message of the container with
// the highest rank.
func (c *container) attentionRank() int {
	switch {
	case c.RescueBlocked:
		return 3
	case c.State == sentence.Failed, c.State == sentence.Degraded, c.State == sentence.Blocked:
		return 2
	case c.State == sentence.Resizing:
		return 1
	case c.Reason == reason.SizedElsewhere:
		// A DaemonSet has items for all its pods and for each node pool. This item is not the one that sizes the pods.
		return -1
	default:
		return 0
	}
}

func aboutContainer(name, message string) string { return "Container " + name + ": " + message }
