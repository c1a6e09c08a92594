package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file turns the alerts of services into the lines that `tidemark status` prints. An alert is a reason in a service's latest
// recommendation that needs a person, such as a crash loop.

const (
	// maxAlerts is how many services the status describes for each kind of alert.
	maxAlerts = 10
	// maxExamples is how many services are named as examples in a line that is about many services.
	maxExamples = 3
)

// describeAlerts returns a line for each of the first maxAlerts alerts of each reason code, and one line that counts the rest. It skips the
// codes for which titleOf returns "", which is how the caller selects either problems or warnings.
func describeAlerts(alerts []state.Alert, titleOf func(code string) string) (lines []string) {
	counts := map[string]int{}
	for _, alert := range alerts {
		title := titleOf(alert.Code)
		if title == "" {
			continue
		}
		counts[alert.Code]++
		if counts[alert.Code] <= maxAlerts {
			lines = append(lines, fmt.Sprintf("%s: %s: %s", alert.Service, title, alert.Message))
		}
	}
	for _, code := range slices.Sorted(maps.Keys(counts)) {
		if more := counts[code] - maxAlerts; more > 0 {
			lines = append(lines, fmt.Sprintf("%s: %d more, with the reason %s in `tidemark list`", titleOf(code), more, code))
		}
	}
	return lines
}

// withPolicyDetails adds details to the alerts which say that a service may be meant to have another policy. The stored reason does not
// name that policy, because the team that owns the service can read the reason, but may not be allowed to read the policy file. So call
// this only for a caller who may read that file. Only the alerts that the status lists are changed.
func (s *Server) withPolicyDetails(alerts []state.Alert) []state.Alert {
	listed := 0
	for i, alert := range alerts {
		if alert.Code != reason.PolicyUncertain || listed == maxAlerts {
			continue
		}
		listed++
		r, err := s.state.Get(alert.Service)
		if err != nil {
			continue // It has just been deleted.
		}
		if err := evaluation.CheckPolicy(s.policies.Load(), alert.Service, r.GetWorkload(), r.GetLabels()); err != nil {
			alerts[i].Message = err.Error()
		}
	}
	return alerts
}

// describeHeldRaises describes the services that lack CPU or memory and whose scale-up is held back, in one line for each cause (HoldCode).
// Where Tidemark may only observe, there are many such services, and a person has to do the same thing for all of them.
func describeHeldRaises(alerts []state.Alert) (lines []string) {
	byCause := map[string][]state.Alert{}
	for _, alert := range alerts {
		isListedAsProblem := reason.ProblemTitle(alert.Code) != ""
		if alert.HoldCode != "" && !isListedAsProblem {
			byCause[alert.HoldCode] = append(byCause[alert.HoldCode], alert)
		}
	}
	for _, code := range slices.Sorted(maps.Keys(byCause)) {
		held := byCause[code]
		if len(held) == 1 {
			lines = append(lines, fmt.Sprintf("%s: its raise is held: %s", held[0].Service, held[0].Message))
			continue
		}
		var examples []string
		for _, alert := range held[:min(len(held), maxExamples)] {
			examples = append(examples, alert.Service)
		}
		lines = append(lines, fmt.Sprintf("%d services lack CPU or memory, but their raises are held (%s), such as %s: %s",
			len(held), code, strings.Join(examples, ", "), held[0].HoldMessage))
	}
	return lines
}

// evictors are the node autoscalers, each with the annotation that keeps it from evicting a pod.
var evictors = []struct{ label, name, protection string }{
	{labelname.Karpenter, "Karpenter", `karpenter.sh/do-not-disrupt: "true"`},
	{labelname.ClusterAutoscaler, "the Cluster Autoscaler", `cluster-autoscaler.kubernetes.io/safe-to-evict: "false"`},
}

// describeEvictable returns one line for each node autoscaler that may evict services whose policy allows no disruption.
func describeEvictable(services []*summary.Summary) (lines []string) {
	for _, evictor := range evictors {
		var names []string
		for _, s := range services {
			if s.Evictor == evictor.label {
				names = append(names, s.Service)
			}
		}
		if len(names) == 0 {
			continue
		}
		slices.Sort(names)
		named := phrase.List(names, maxExamples)
		lines = append(lines, fmt.Sprintf("%s may evict %s despite a policy that allows no restart, while a replica that outgrows its node stays down: "+
			"set `disruption: rolling`, or annotate the pods with `%s`", evictor.name, named, evictor.protection))
	}
	return lines
}
