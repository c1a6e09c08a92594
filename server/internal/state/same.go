package state

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The server regularly evaluates all services (containers of workloads), and most results differ from the stored recommendation only in
// times and in numbers that drift. This file decides whether a result is the same, so that it need not be saved or sent to watchers, such
// as the agents that resize pods.

// comparedFields are all fields of a recommendation but those that are known to drift. A field that is added to the proto is therefore
// compared by default.
var comparedFields = fieldsExcept(
	"revision", "scaling_report", "brake_end_time", "summary", // The state sets these.
	"triggers", "evaluate_time", "data_time", "need", "mean_replicas", "replica_growth", // These move with every evaluation.
	"reasons", "causes", // The numbers in their messages drift, so only their codes are compared.
	"advice",         // Its estimated savings drift, so only the advised settings are compared.
	"followed_usage", // This recent usage is compared only while an agent reports a full node.
	"last_change",    // It changes with the current size, so only its presence is compared.
)

func fieldsExcept(names ...protoreflect.Name) (fields []protoreflect.FieldDescriptor) {
	all := new(tidemarkv1.Recommendation).ProtoReflect().Descriptor().Fields()
	for i := range all.Len() {
		if !slices.Contains(names, all.Get(i).Name()) {
			fields = append(fields, all.Get(i))
		}
	}
	return fields
}

// sameAnswer reports whether a stored recommendation and the next one agree in all that people and agents act on.
func sameAnswer(a, b *tidemarkv1.Recommendation) bool {
	x, y := a.ProtoReflect(), b.ProtoReflect()
	for _, field := range comparedFields {
		if x.Has(field) != y.Has(field) {
			return false
		}
		if x.Has(field) && !x.Get(field).Equal(y.Get(field)) {
			return false
		}
	}
	if model.IsOnFullNode(a.GetScalingReport()) && !proto.Equal(a.GetFollowedUsage(), b.GetFollowedUsage()) {
		return false // The agent needs the latest usage to decide whether to move a pod off the full node.
	}
	if (a.GetLastChange() == nil) != (b.GetLastChange() == nil) {
		return false
	}
	if !slices.EqualFunc(a.GetAdvice(), b.GetAdvice(), sameAdvice) {
		return false
	}
	return slices.EqualFunc(a.GetReasons(), b.GetReasons(), sameReason) && slices.EqualFunc(a.GetCauses(), b.GetCauses(), sameCause)
}

// sameReason compares the codes of two reasons. It also compares the messages if a person has stopped all changes (a hold) or chosen a size
// (a pin). Those messages do not drift, and they name an author and an end, which change when the hold or pin is replaced.
func sameReason(a, b *tidemarkv1.Reason) bool {
	if a.GetCode() == reason.Hold || a.GetCode() == reason.Pinned {
		return proto.Equal(a, b)
	}
	return a.GetCode() == b.GetCode()
}

// sameAdvice compares two pieces of advice, such as to lower -Xmx. It ignores the present value of the setting, because the maximum heap
// that a runtime reports varies a little with its garbage collector.
func sameAdvice(a, b *tidemarkv1.Advice) bool {
	return a.GetKind() == b.GetKind() && a.GetSetting() == b.GetSetting() && a.GetAdvised() == b.GetAdvised()
}

func sameCause(a, b *tidemarkv1.Cause) bool {
	if a.GetResource() != b.GetResource() || a.GetUrgent() != b.GetUrgent() {
		return false
	}
	return sameReason(a.GetReason(), b.GetReason()) && sameReason(a.GetObstacle(), b.GetObstacle())
}

// endedTargets reports, for CPU, memory and replicas, whether the previous recommendation asked for a change that was never applied. CPU
// also counts if some of it was only temporary, which is when LastingCpu is set.
//
// Tidemark recognizes its own changes by comparing new sizes with its stored targets, the sizes that it has asked for. So the tables have
// to record that such a target has ended. Otherwise, if a person later set the same amount, that change would be taken for Tidemark's.
func endedTargets(before, next *tidemarkv1.Recommendation) (ended [3]bool) {
	for _, r := range size.Resources {
		isMade := model.SizeFromAPI(before.GetTarget()).Get(r) == model.SizeFromAPI(next.GetCurrent()).Get(r)
		ended[r] = model.Adjustment(before, r) != nil && !isMade
	}
	ended[size.CPU] = ended[size.CPU] || before.GetLastingCpu() != nil
	return ended
}
