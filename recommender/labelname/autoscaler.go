package labelname

import (
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
)

// OfAutoscaler lists the labels that describe a service's HorizontalPodAutoscaler. The program that watches the cluster sets them, and that
// is how the autoscaler's settings reach the recommender.
var OfAutoscaler = []string{
	Autoscaler, AutoscaledBy, AutoscalerFollows, AutoscalerTargets, AutoscalerMin, AutoscalerMax, AutoscalerNeeds, AutoscalerGoneUntil, AutoscalerOwner,
	AutoscalerCPUIndex,
}

// target is one entry of the label AutoscalerTargets: its name, and the field of an Autoscaler that holds its value.
type target struct {
	name  string
	value *int64
}

func targetsOf(a *recommender.Autoscaler) [9]target {
	return [...]target{
		{"cpu-percent", &a.CPU.Percent},
		{"cpu", &a.CPU.Value},
		{"own-cpu-percent", &a.CPU.OwnPercent},
		{"own-cpu", &a.CPU.OwnValue},
		{"memory-percent", &a.Memory.Percent},
		{"memory", &a.Memory.Value},
		{"own-memory-percent", &a.Memory.OwnPercent},
		{"own-memory", &a.Memory.OwnValue},
		{"tolerance", &a.TolerancePercent},
	}
}

// otherMetrics is the entry that says that the autoscaler also scales on metrics other than CPU and memory.
const otherMetrics = "other"

// FormatTargets returns the value of the label AutoscalerTargets, such as "cpu-percent=70,own-memory=536870912,other". Amounts are
// millicores and bytes. "own" marks a ContainerResource metric for the service's container, as opposed to a metric for the whole pod.
func FormatTargets(a *recommender.Autoscaler) string {
	var entries []string
	for _, t := range targetsOf(a) {
		if *t.value > 0 {
			entries = append(entries, t.name+"="+strconv.FormatInt(*t.value, 10))
		}
	}
	if a.HasOtherMetrics {
		entries = append(entries, otherMetrics)
	}
	return strings.Join(entries, ",")
}

// ReadAutoscaler returns the autoscaler that some labels tell of, or the zero value.
func ReadAutoscaler(labels map[string]string) recommender.Autoscaler {
	by := strings.ToLower(labels[AutoscaledBy])
	named := recommender.Autoscaler{
		Name: labels[Autoscaler], ByCPU: strings.Contains(by, "cpu"), ByMemory: strings.Contains(by, "memory"), Follows: labels[AutoscalerFollows] == "true",
	}
	if named == (recommender.Autoscaler{}) {
		return named // The service has no autoscaler.
	}
	a := new(named)
	a.MinReplicas, a.MaxReplicas, a.NeededReplicas = number(labels[AutoscalerMin]), number(labels[AutoscalerMax]), number(labels[AutoscalerNeeds])
	a.Gone = labels[AutoscalerGoneUntil] != ""
	for entry := range strings.SplitSeq(labels[AutoscalerTargets], ",") {
		name, amount, _ := strings.Cut(entry, "=")
		a.HasOtherMetrics = a.HasOtherMetrics || name == otherMetrics
		for _, t := range targetsOf(a) {
			if t.name == name {
				*t.value = Amount(amount)
			}
		}
	}
	return *a
}
