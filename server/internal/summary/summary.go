// Package summary holds what searches, sums and the status need to know of a service, so that they decode no recommendations. A service is
// one container of a workload, with all its replicas.
//
// A recommendation has three sizes: the current one, the recommended one, and the target, which an agent is to apply to the pods now. The
// target differs from the recommended size while a change is held back. Coded reasons explain the recommendation, and the service's policy
// says which changes are allowed.
//
// New copies what is needed from a recommendation into a Summary. A Summary says in several ways that something is wrong:
//
//   - Alert is the most important reason that needs a person, with its message. If the service is short of CPU or memory and its scale-up
//     is held back, Hold is the reason for that.
//   - Attention is only a category, such as crash loop or misconfigured, by which services are sorted and counted. It is computed on each
//     call, because an OOM kill counts for one day.
//   - OpenAttention is the same, but ignores an OOM kill if the service has been given enough memory since (IsRescued).
//
// For example, a service is OOM-killed at 1 GiB and raised to 2 GiB. For a day its Attention is OUT_OF_MEMORY, but its OpenAttention is
// UNSPECIFIED, which means none.
package summary

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
	"unique"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// outOfMemoryAttention is how long a service needs attention after it has run out of memory.
const outOfMemoryAttention = 24 * time.Hour

// Summary describes one service. Once shared it never changes, so readers need no lock.
type Summary struct {
	Service         string
	State           tidemarkv1.RecommendationState
	Evictor         string // the node autoscaler that may evict its pods, if its policy lets no agent do that
	HasGroups       bool   // it is scaled by adding sets of replicas (groups)
	HasInPlaceAgent bool   // an agent keeps its memory request up to date in place
	// A DaemonSet may be sized for each node pool. IsPool marks the service of one pool, and IsSplit the service of all its pods.
	IsPool, IsSplit      bool
	attention            tidemarkv1.Attention  // apart from OUT_OF_MEMORY, which depends on the time
	codes                unique.Handle[string] // of the reasons, separated by spaces
	Alert                *tidemarkv1.Reason    // the reason that needs a person, if any
	Hold                 *tidemarkv1.Reason    // what holds back the raise that would end the alert, if anything does
	Failure              string                // why an agent could not apply this revision, if it has tried
	mainLength           int                   // length of the main container's name: "shop/web" in the sidecar "shop/web:proxy"
	Revision             int64
	Current, Recommended size.Size // without what is only temporary, such as CPU for a surge of load
	Change               float64   // the largest relative change from the current size to the target
	RecommendedChange    float64   // the same, including changes that are held back
	shownState           unique.Handle[string]
	policy               unique.Handle[string]
	isAtRisk             bool    // a reason names a shortage or a failure, such as an OOM kill
	initFollows          bool    // an init container was declared with the same size
	lacksMemory          bool    // it needs more memory than it has
	withheld             [3]bool // for CPU, memory and replicas: the change is forbidden, or its data in doubt
	encoded              []byte  // the recommendation, as protobuf
	Evaluation
}

// New summarizes a recommendation. It keeps the encoded form, and not the message.
func New(r *tidemarkv1.Recommendation, encoded []byte, latest Evaluation) *Summary {
	reasons := model.Reasons(r)
	codes := make([]string, len(reasons))
	for i, why := range reasons {
		codes[i] = why.GetCode()
	}
	main, _ := model.MainService(r.GetService(), r.GetWorkload())
	s := &Summary{
		Service: r.GetService(), Revision: r.GetRevision(), State: r.GetState(), Change: LargestChange(r), Evaluation: latest,
		encoded: encoded, mainLength: len(main), codes: unique.Make(strings.Join(codes, " ")), attention: attentionOf(r, codes),
	}
	s.Current, s.Recommended = savings.Sizes(r)
	s.RecommendedChange, s.policy, s.isAtRisk = LargestRecommendedChange(r), unique.Make(r.GetPolicy()), len(model.Risks(r)) > 0
	s.shownState, s.HasInPlaceAgent = unique.Make(r.GetSummary().GetState()), r.GetHasInPlaceAgent()
	s.HasGroups, s.meanReplicas, s.initFollows = len(r.GetGroups()) > 0, r.GetMeanReplicas(), savings.InitFollows(r)
	s.lacksMemory, s.replicaGrowth = lacksMemory(r), r.GetReplicaGrowth()
	s.IsPool, s.IsSplit, s.withheld = model.IsPool(r.GetLabels()), model.IsSplit(r.GetLabels()), savings.WithheldOf(r)
	if slices.Contains(codes, reason.SizedElsewhere) { // Another service sizes its pods, and has the alerts about them.
		s.attention = tidemarkv1.Attention_ATTENTION_UNSPECIFIED
		return s
	}
	// reason.Alerts lists the codes that need a person, with causes before their consequences.
	for _, code := range reason.Alerts {
		if i := slices.Index(codes, code); i >= 0 {
			s.Alert = proto.CloneOf(reasons[i])
			break
		}
	}
	// A shortage whose scale-up is held back is an alert too. The first reason says what holds it back, and is added to the message.
	hasNoWorseAlert := s.Alert == nil || s.Alert.GetCode() == reason.CPUShortage
	if short := heldShortage(r); short != nil && hasNoWorseAlert {
		s.Alert, s.Hold = cmp.Or(s.Alert, proto.CloneOf(short)), proto.CloneOf(reasons[0])
		if hold := s.Hold.GetMessage(); !strings.Contains(s.Alert.GetMessage(), hold) {
			s.Alert.Message += "; " + hold
		}
	}
	s.addRefusal(r)
	s.Evictor = unwantedEvictor(r)
	if outcomeOf(r) == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED {
		s.Failure = cmp.Or(r.GetScalingReport().GetMessage(), "no reason was given")
	}
	return s
}

// lacksMemory reports whether a service needs more memory than it has. A scale-up does not show that if it only follows a configured
// minimum, or a size that a person has chosen (a pin).
func lacksMemory(r *tidemarkv1.Recommendation) bool {
	isOverride := slices.ContainsFunc(r.GetCauses(), func(cause *tidemarkv1.Cause) bool {
		return cause.GetResource() == model.ResourceKey(size.Memory) && reason.IsOverride(cause.GetReason().GetCode())
	})
	return !isOverride && r.GetRecommended().GetMemoryBytes() > r.GetCurrent().GetMemoryBytes()
}

// unwantedEvictor returns the node autoscaler that may evict the pods of a service whose policy allows no disruption, or "".
func unwantedEvictor(r *tidemarkv1.Recommendation) string {
	if r.GetPolicyDisruption() != tidemarkv1.Disruption_DISRUPTION_NONE || r.GetCurrent().GetReplicas() == 0 {
		return ""
	}
	if mode := r.GetModes().GetMemory(); mode == tidemarkv1.Mode_MODE_OFF || mode == tidemarkv1.Mode_MODE_OBSERVE_ONLY {
		return "" // Tidemark does not change its memory, so allowing disruption would not get it a larger node.
	}
	return r.GetLabels()[labelname.EvictableBy]
}

// addRefusal appends an agent's refusal of the change to the service's alert, if that is about something else. The refusal may be why OOM
// kills go on.
func (s *Summary) addRefusal(r *tidemarkv1.Recommendation) {
	refusal := model.Refusal(r)
	switch {
	case s.Alert == nil, refusal == nil:
	case s.Alert.GetCode() == refusal.GetCode():
	case refusal.GetCode() == reason.ReplicasNotAtSize:
		s.Alert.Message += "; its agent says: " + refusal.GetMessage()
	case refusal.GetCode() == reason.Constrained:
		s.Alert.Message += "; it is constrained (" + model.Constraint(r) + "): " + refusal.GetMessage()
	default:
		s.Alert.Message += "; an agent refuses the change: " + refusal.GetMessage()
	}
}

// heldShortage returns the reason which says that a service lacks CPU or memory, if the raise that would end the shortage is held back.
func heldShortage(r *tidemarkv1.Recommendation) *tidemarkv1.Reason {
	for _, why := range r.GetReasons() {
		if !reason.IsShortage(why.GetCode()) {
			continue
		}
		resource := size.Memory
		if reason.Resource(why.GetCode()) == model.ResourceKey(size.CPU) {
			resource = size.CPU
		}
		raises := func(s *tidemarkv1.Size, limits *tidemarkv1.Limits) bool {
			return model.SizeFromAPI(s).Get(resource) > model.SizeFromAPI(r.GetCurrent()).Get(resource) ||
				model.LimitsFromAPI(limits).Get(resource) > model.LimitsFromAPI(r.GetCurrentLimits()).Get(resource)
		}
		if raises(r.GetRecommended(), r.GetRecommendedLimits()) && !raises(r.GetTarget(), r.GetTargetLimits()) {
			return why
		}
	}
	return nil
}

// outcomeOf returns what an agent did with this revision.
func outcomeOf(r *tidemarkv1.Recommendation) tidemarkv1.ScalingOutcome {
	if r.GetScalingReport().GetRevision() != r.GetRevision() {
		return tidemarkv1.ScalingOutcome_SCALING_OUTCOME_UNSPECIFIED
	}
	return r.GetScalingReport().GetOutcome()
}

// attentionOf returns the category of attention that follows from a recommendation and the codes of its reasons. The first match wins.
func attentionOf(r *tidemarkv1.Recommendation, codes []string) tidemarkv1.Attention {
	has := func(code string) bool { return slices.Contains(codes, code) }
	switch {
	case slices.ContainsFunc(codes, reason.IsCrashLoop):
		return tidemarkv1.Attention_ATTENTION_CRASH_LOOP
	case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED:
		return tidemarkv1.Attention_ATTENTION_FAILED
	// An agent that only leaves a scale-down to the pods of the next rollout has not failed.
	case model.IsRejection(outcomeOf(r)) && !model.AwaitsRelease(r), has(reason.ChangeNotApplied), has(reason.ReplicasNotAtSize):
		return tidemarkv1.Attention_ATTENTION_NOT_APPLIED
	case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_LIMITED:
		return tidemarkv1.Attention_ATTENTION_LIMITED
	case slices.ContainsFunc(codes, reason.IsMisconfigured):
		return tidemarkv1.Attention_ATTENTION_MISCONFIGURED
	case has(reason.CPUShortage), heldShortage(r) != nil:
		return tidemarkv1.Attention_ATTENTION_LIMITED
	default:
		return tidemarkv1.Attention_ATTENTION_UNSPECIFIED
	}
}

// LargestChange returns by how much the target changes the resource that it changes most, as a share of the current amount.
func LargestChange(r *tidemarkv1.Recommendation) float64 {
	limit := math.Abs(float64(model.CPULimitChange(r))) / float64(max(r.GetCurrentLimits().GetCpuMillis(), 1))
	return max(model.LargestChange(model.SizeWithGroups(r), model.TargetWithGroups(r)), limit)
}

// LargestRecommendedChange is like LargestChange, but it also counts the recommended size, and the provisional one. That is an estimate for
// a service that cannot be scaled down yet, for example because it is too new.
func LargestRecommendedChange(r *tidemarkv1.Recommendation) float64 {
	recommended := model.SizeFromAPI(r.GetRecommended())
	for _, g := range r.GetGroups() {
		recommended.Replicas += int64(g.GetRecommended().GetReplicas())
	}
	provisional := model.LargestChange(model.SizeFromAPI(model.Lasting(r).GetCurrent()), model.SizeFromAPI(r.GetProvisional()))
	return max(LargestChange(r), model.LargestChange(model.SizeWithGroups(r), recommended), provisional)
}

// Totals returns what the replicas request on average, at the current and at the recommended size. It is zero for a DaemonSet that also has
// a service for each node pool, because its pods are counted there.
func (s *Summary) Totals() savings.Totals {
	if s.IsSplit {
		return savings.Totals{}
	}
	return savings.Resize{
		Current: s.Current, Recommended: s.Recommended, MeanReplicas: s.meanReplicas, ReplicaGrowth: s.replicaGrowth,
		InitFollows: s.initFollows, Withheld: s.withheld,
	}.Totals()
}

// MeanOfReplica returns what one replica uses on average.
func (s *Summary) MeanOfReplica() size.Size {
	replicas := cmp.Or(s.meanReplicas, float64(s.Current.Replicas))
	if replicas == 0 {
		return size.Size{}
	}
	return size.Size{
		CPUMillis:   min(int64(math.Ceil(s.Mean.CPUMillis/replicas)), int64(s.PeakCPUMillis)),
		MemoryBytes: min(int64(s.Mean.MemoryBytes/replicas), s.PeakMemoryBytes),
	}
}

// Policy returns the name of the service's policy.
func (s *Summary) Policy() string { return s.policy.Value() }

// ShownState returns the state in the summary for people, which a Sizing resource shows in its status.
func (s *Summary) ShownState() string { return s.shownState.Value() }

// Attention returns why somebody should look at the service. A crash loop comes first, and then having run out of memory within the last
// day. But once the service has the memory that it lacked, any other cause comes before that.
func (s *Summary) Attention(now time.Time) tidemarkv1.Attention {
	if s.attention == tidemarkv1.Attention_ATTENTION_CRASH_LOOP {
		return s.attention
	}
	if s.attention != tidemarkv1.Attention_ATTENTION_UNSPECIFIED && s.hasGotMemory() {
		return s.attention
	}
	if now.UnixMilli()-s.OutOfMemory < outOfMemoryAttention.Milliseconds() {
		return tidemarkv1.Attention_ATTENTION_OUT_OF_MEMORY
	}
	return s.attention
}

// IsRescued reports whether the service has recently run out of memory, has got the memory that it needs since, and needs no attention for
// another cause.
func (s *Summary) IsRescued(now time.Time) bool {
	return s.Attention(now) == tidemarkv1.Attention_ATTENTION_OUT_OF_MEMORY && s.hasGotMemory()
}

// hasGotMemory reports whether the service has more memory than when it last ran out (HasOutgrown), and needs no more.
func (s *Summary) hasGotMemory() bool { return s.HasOutgrown && !s.lacksMemory }

// OpenAttention is like Attention, but a service that has been rescued needs none.
func (s *Summary) OpenAttention(now time.Time) tidemarkv1.Attention {
	if s.IsRescued(now) {
		return tidemarkv1.Attention_ATTENTION_UNSPECIFIED
	}
	return s.Attention(now)
}

// IsAtRisk reports whether the service suffers from its size, and should have more of something.
func (s *Summary) IsAtRisk() bool { return s.isAtRisk && s.Recommended.Exceeds(s.Current) }

// Direction compares the recommended size with the current one.
func (s *Summary) Direction() tidemarkv1.Direction {
	switch {
	case s.Recommended == s.Current:
		return tidemarkv1.Direction_DIRECTION_UNCHANGED
	case s.Recommended.Exceeds(s.Current):
		return tidemarkv1.Direction_DIRECTION_UP
	default:
		return tidemarkv1.Direction_DIRECTION_DOWN
	}
}

// Main returns the service of the workload's main container, and whether this one is a sidecar.
func (s *Summary) Main() (main string, isSidecar bool) {
	return s.Service[:s.mainLength], s.mainLength < len(s.Service)
}

// HasReason reports whether one of the reasons has the code.
func (s *Summary) HasReason(code string) bool {
	for own := range strings.SplitSeq(s.codes.Value(), " ") {
		if own == code {
			return true
		}
	}
	return false
}

// HeldBy returns the code of the first reason if the service is held, and else "".
func (s *Summary) HeldBy() string {
	if s.State != tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD {
		return ""
	}
	first, _, _ := strings.Cut(s.codes.Value(), " ")
	return first
}

// Recommendation decodes the recommendation, with the times of the latest evaluation.
func (s *Summary) Recommendation() (*tidemarkv1.Recommendation, error) {
	r := new(tidemarkv1.Recommendation)
	err := proto.Unmarshal(s.encoded, r)
	r.MeanReplicas, r.ReplicaGrowth = s.meanReplicas, s.replicaGrowth
	if s.evaluateTime != 0 {
		r.EvaluateTime, r.DataTime = timestamppb.New(time.Unix(0, s.evaluateTime)), nil
		if s.dataTime != 0 {
			r.DataTime = timestamppb.New(time.Unix(0, s.dataTime))
		}
	}
	return r, err
}
