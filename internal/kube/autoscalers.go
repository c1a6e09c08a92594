package kube

import (
	"cmp"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// The recommender has to know of a workload's HorizontalPodAutoscaler. If that aims at 70 % of the CPU request, a lower request makes it
// add replicas. This file passes that knowledge on in two steps:
//  1. ReadAutoscaler reduces a HorizontalPodAutoscaler to an Autoscaler. Its metrics for CPU and memory become Targets.
//  2. AutoscalerLabels describes the Autoscaler in the labels of a service, which is Tidemark's record of one container of a workload. The
//     recommender reads those labels.
//
// KEDA is a tool that makes a HorizontalPodAutoscaler from a ScaledObject, with one metric for each of that object's triggers. One such
// trigger can ask Tidemark for the number of replicas.

const (
	// Recommender is the name in spec.recommenders of a VerticalPodAutoscaler that takes its sizes from Tidemark.
	Recommender = "tidemark"
	// ReplicasMetric is the metric that KEDA gets from Tidemark.
	ReplicasMetric = "tidemark-replicas"
)

// replicasMetric matches ReplicasMetric in the HorizontalPodAutoscaler that KEDA makes. KEDA puts the index of the trigger before the name,
// as in "s0-tidemark-replicas".
var replicasMetric = regexp.MustCompile(`^s\d+-` + ReplicasMetric + `$`)

// IsReplicasMetric reports whether a metric of a HorizontalPodAutoscaler is ReplicasMetric.
func IsReplicasMetric(name string) bool { return replicasMetric.MatchString(name) }

// Autoscaler is what Tidemark needs to know of a HorizontalPodAutoscaler.
type Autoscaler struct {
	Name    string
	Follows bool // it has ReplicasMetric among its metrics, so it takes the replicas from Tidemark

	MinReplicas, MaxReplicas int32
	NeededReplicas           int32   // the fewest that disruption budgets and zones allow; 0 if that is unknown
	Tolerance                float64 // for scale-ups; 0 if it has none of its own

	Targets      []Target
	OtherMetrics []string // the names of its metrics that are not in Targets
	ScaledObject string   // the name of the KEDA ScaledObject that owns it, or ""
}

// Target is the usage of CPU or memory that an autoscaler aims at.
type Target struct {
	Resource  corev1.ResourceName
	Container string // empty for the whole pod
	Index     int    // among the autoscaler's metrics; 0 if that is unknown

	IsPercent bool  // Amount is a percentage of the request
	Amount    int64 // the percentage, millicores or bytes; 0 if it is unknown
}

// counts reports whether the usage of a container counts toward the target.
func (t Target) counts(container string) bool { return t.Container == "" || t.Container == container }

// KEDAPrefix begins the default name of the HorizontalPodAutoscaler that KEDA makes: the ScaledObject "web" gets "keda-hpa-web".
const KEDAPrefix = "keda-hpa-"

// ReadAutoscaler reads a HorizontalPodAutoscaler. The object must come from the API server, which adds the default metric for CPU
// utilization if the manifest has no metrics.
func ReadAutoscaler(hpa *autoscalingv2.HorizontalPodAutoscaler) Autoscaler {
	a := Autoscaler{Name: hpa.Name, MinReplicas: ptr.Deref(hpa.Spec.MinReplicas, 1), MaxReplicas: hpa.Spec.MaxReplicas}
	if owner := metav1.GetControllerOf(hpa); owner != nil && owner.Kind == "ScaledObject" {
		a.ScaledObject = owner.Name
	}
	for i, metric := range hpa.Spec.Metrics {
		switch ofContainer := metric.ContainerResource; {
		case metric.Resource != nil:
			a.addTarget(Target{Resource: metric.Resource.Name, Index: i}, metric.Resource.Target)
		case ofContainer != nil:
			a.addTarget(Target{Resource: ofContainer.Name, Container: ofContainer.Container, Index: i}, ofContainer.Target)
		case metric.External != nil:
			a.AddOtherMetric(metric.External.Metric.Name)
		default:
			a.AddOtherMetric(string(metric.Type))
		}
	}
	if behavior := hpa.Spec.Behavior; behavior != nil {
		a.addBehavior(behavior)
	}
	return a
}

// AddOtherMetric notes a metric that is neither CPU nor memory.
func (a *Autoscaler) AddOtherMetric(name string) {
	a.OtherMetrics, a.Follows = append(a.OtherMetrics, name), a.Follows || IsReplicasMetric(name)
}

// addTarget adds a target with the amount in spec. If spec has both averageValue and averageUtilization, the first counts, as it does for
// Kubernetes' controller.
func (a *Autoscaler) addTarget(t Target, spec autoscalingv2.MetricTarget) {
	switch {
	case spec.AverageValue == nil:
		t.IsPercent, t.Amount = true, int64(ptr.Deref(spec.AverageUtilization, 0))
	case t.Resource == corev1.ResourceCPU:
		t.Amount = spec.AverageValue.MilliValue()
	default:
		t.Amount = spec.AverageValue.Value()
	}
	a.Targets = append(a.Targets, t)
}

func (a *Autoscaler) addBehavior(behavior *autoscalingv2.HorizontalPodAutoscalerBehavior) {
	if up := behavior.ScaleUp; up != nil && up.Tolerance != nil {
		a.Tolerance = up.Tolerance.AsApproximateFloat64()
	}
	// With one direction turned off, the targets no longer say how many replicas there would be. So their amounts are marked as unknown.
	for _, rules := range []*autoscalingv2.HPAScalingRules{behavior.ScaleUp, behavior.ScaleDown} {
		if rules != nil && ptr.Deref(rules.SelectPolicy, "") == autoscalingv2.DisabledPolicySelect {
			for i := range a.Targets {
				a.Targets[i].Amount = 0
			}
		}
	}
}

// ScalesBy reports whether the autoscaler compares usage with a container's request of a resource. If that request changes, so does
// the number of replicas.
func (a Autoscaler) ScalesBy(resource corev1.ResourceName, container string) bool {
	return slices.ContainsFunc(a.Targets, func(t Target) bool { return t.IsPercent && t.Resource == resource && t.counts(container) })
}

// ReadsMemory reports whether any of some autoscalers scales by a container's memory usage as a percentage of its request.
func ReadsMemory(autoscalers []Autoscaler, container string) bool {
	return slices.ContainsFunc(autoscalers, func(a Autoscaler) bool { return a.ScalesBy(corev1.ResourceMemory, container) })
}

// targetsFor returns the targets that depend on the usage of one container. Any other target counts as another metric. Of several targets
// of the same kind it returns the lowest, because that one adds replicas first.
func (a Autoscaler) targetsFor(container string) *recommender.Autoscaler {
	seen := &recommender.Autoscaler{HasOtherMetrics: len(a.OtherMetrics) > 0, TolerancePercent: int64(math.Round(100 * a.Tolerance))}
	for _, t := range a.Targets {
		targets := map[corev1.ResourceName]*recommender.AutoscalerTargets{corev1.ResourceCPU: &seen.CPU, corev1.ResourceMemory: &seen.Memory}[t.Resource]
		if targets == nil || !t.counts(container) {
			seen.HasOtherMetrics = true
			continue
		}
		// Point value at the field for this kind of target. Percent and Value are for the whole pod, and OwnPercent and OwnValue are for
		// this container alone. The field keeps the lowest amount, and 0 means that it has none yet.
		percent, value := &targets.Percent, &targets.Value
		if t.Container != "" {
			percent, value = &targets.OwnPercent, &targets.OwnValue
		}
		if t.IsPercent {
			value = percent
		}
		*value = min(cmp.Or(*value, t.Amount), t.Amount)
	}
	return seen
}

// cpuIndex returns the index of a container's CPU target in the object that a person edits: among the metrics of the
// HorizontalPodAutoscaler, or among the triggers of KEDA's ScaledObject.
func (a Autoscaler) cpuIndex(container string) int {
	nth := slices.IndexFunc(a.Targets, func(t Target) bool { return t.Resource == corev1.ResourceCPU && t.counts(container) })
	if nth < 0 {
		return 0
	}
	if a.ScaledObject == "" {
		return a.Targets[nth].Index
	}
	// KEDA sorts the metrics by type, so their order is not that of the triggers. But the name of each metric in OtherMetrics begins with
	// the index of its trigger. The targets for CPU and memory have the remaining indexes, in their order. For example, if OtherMetrics has
	// "s0-queue" and "s2-cron", the first target is trigger 1, and the second is trigger 3.
	for index := 0; ; index++ {
		prefix := "s" + strconv.Itoa(index) + "-"
		if slices.ContainsFunc(a.OtherMetrics, func(name string) bool { return strings.HasPrefix(name, prefix) }) {
			continue
		}
		// This index belongs to one of a.Targets. Return it once the nth targets before ours have been passed.
		if nth--; nth < 0 {
			return index
		}
	}
}

// deletedAutoscalerLifetime is how long an autoscaler still counts after it has been deleted. KEDA deletes the autoscaler while a
// ScaledObject is paused, and a pause may last a week.
const deletedAutoscalerLifetime = 8 * 24 * time.Hour

// AutoscalerLabels returns the labels that describe the autoscalers of a container, given the service's previous labels.
//
// If there are several autoscalers, the labels have the name that sorts first, and the resources by which any of them scales. Targets and
// bounds are then left out, because it is unknown whose apply.
func AutoscalerLabels(autoscalers []Autoscaler, container string, previous map[string]string) map[string]string {
	if len(autoscalers) == 0 {
		return labelsOfDeletedAutoscaler(previous)
	}
	first := slices.MinFunc(autoscalers, func(a, b Autoscaler) int { return strings.Compare(a.Name, b.Name) })
	var by []string
	for _, resource := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if slices.ContainsFunc(autoscalers, func(a Autoscaler) bool { return a.ScalesBy(resource, container) }) {
			by = append(by, string(resource))
		}
	}
	labels := map[string]string{labelname.Autoscaler: first.Name, labelname.AutoscaledBy: strings.Join(by, ",")}
	if !slices.ContainsFunc(autoscalers, func(a Autoscaler) bool { return !a.Follows }) { // All of them follow Tidemark.
		labels[labelname.AutoscalerFollows] = "true"
	}
	if len(autoscalers) == 1 {
		labels[labelname.AutoscalerTargets] = labelname.FormatTargets(first.targetsFor(container))
		labels[labelname.AutoscalerOwner], labels[labelname.AutoscalerCPUIndex] = first.ScaledObject, strconv.Itoa(first.cpuIndex(container))
		labels[labelname.AutoscalerMin], labels[labelname.AutoscalerMax] = strconv.Itoa(int(first.MinReplicas)), strconv.Itoa(int(first.MaxReplicas))
		labels[labelname.AutoscalerNeeds] = strconv.Itoa(int(min(first.NeededReplicas, first.MinReplicas)))
	}
	maps.DeleteFunc(labels, func(_, value string) bool { return value == "" || value == "0" })
	return labels
}

// PreviousAutoscalerLabels returns those of a service's labels that tell of its autoscaler.
func PreviousAutoscalerLabels(previous map[string]string) map[string]string {
	labels := maps.Clone(previous)
	maps.DeleteFunc(labels, func(name, _ string) bool { return !slices.Contains(labelname.OfAutoscaler, name) })
	return labels
}

// labelsOfDeletedAutoscaler returns the labels for a service that has no autoscaler. If it had one whose targets depend on the size, the
// previous labels stay for deletedAutoscalerLifetime, so that the requests still suit the autoscaler if that comes back.
func labelsOfDeletedAutoscaler(previous map[string]string) map[string]string {
	if was := labelname.ReadAutoscaler(previous); !was.DependsOnSize() {
		return nil
	}
	until, err := time.Parse(time.DateOnly, previous[labelname.AutoscalerGoneUntil])
	if err != nil {
		until = time.Now().Add(deletedAutoscalerLifetime)
	}
	if time.Now().After(until) {
		return nil
	}
	labels := PreviousAutoscalerLabels(previous)
	labels[labelname.AutoscalerGoneUntil] = until.UTC().Format(time.DateOnly)
	return labels
}
