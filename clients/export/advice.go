package export

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// PrintAdvice prints the advice for autoscalers, which is a better minimum of replicas or a better CPU target. The output is a Kustomize
// component, with a JSON patch for each HorizontalPodAutoscaler or ScaledObject. A merge patch would replace the whole list of metrics.
func (e *Export) PrintAdvice(ctx context.Context, server Server) error {
	recommendations, err := e.read(ctx, server)
	if err != nil {
		return err
	}
	// Drop the services without an evaluation or with an ambiguous name. The selection in which usable records them is not needed here.
	if recommendations, err = e.usable(&selection{}, recommendations); err != nil {
		return err
	}
	recommendations = slices.DeleteFunc(recommendations, func(r *tidemarkv1.Recommendation) bool { return !hasAutoscalerAdvice(r) })
	if len(recommendations) == 0 {
		e.note("There is no advice for an autoscaler.")
		return nil
	}
	// A patch cannot name its cluster, so all services have to be in the same one.
	if err := e.checkOnePlace(manifest.NewEntries(recommendations)); err != nil {
		return err
	}
	var comments []string
	var patches []any
	for _, r := range recommendations {
		scaler := scalerOf(r)
		var operations []operation
		for _, advice := range r.GetAdvice() {
			if more := scaler.operationsFor(advice); len(more) > 0 {
				operations, comments = append(operations, more...), append(comments, r.GetService()+": "+advice.GetSentence())
			}
		}
		patch, _ := json.Marshal(operations) // Strings and numbers cannot fail.
		target := map[string]any{"kind": scaler.kind, "name": scaler.name}
		if !e.OmitNamespace {
			target["namespace"] = r.GetWorkload().GetNamespace()
		}
		patches = append(patches, map[string]any{"target": target, "patch": string(patch)})
	}
	component := map[string]any{"apiVersion": "kustomize.config.k8s.io/v1alpha1", "kind": "Component", "patches": patches}
	if err := manifest.Print(e.Stdout, []manifest.Document{{Comments: comments, Object: component}}); err != nil {
		return err
	}
	// With --check, the export fails if there is anything to do.
	if e.Check {
		return fmt.Errorf("there is advice for %s of the autoscalers", phrase.Number(len(patches)))
	}
	return nil
}

func hasAutoscalerAdvice(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetAdvice(), func(advice *tidemarkv1.Advice) bool { return len(scalerOf(r).operationsFor(advice)) > 0 })
}

// noteAdvice names the services whose autoscaler has advice. Only PrintAdvice exports advice, so the user would otherwise miss it.
func (e *Export) noteAdvice(all []*tidemarkv1.Recommendation) {
	var services []string
	for _, r := range all {
		if hasAutoscalerAdvice(r) {
			services = append(services, r.GetService())
		}
	}
	e.noteServices("A change of the autoscaler of %s would free more. --format advice prints it as a patch.", services)
}

// operation is one step of a JSON patch.
type operation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

// scaler is the object that a person edits to change an autoscaler: a HorizontalPodAutoscaler, or the ScaledObject from which KEDA makes
// one.
type scaler struct {
	kind, name  string
	cpuIndex    int64 // the index of CPU among its metrics or triggers
	ofContainer bool  // the CPU metric is that of one container (containerResource), and not of the pod
}

const scaledObject = "ScaledObject"

// scalerOf returns the autoscaler of a service, as the labels of its recommendation describe it.
func scalerOf(r *tidemarkv1.Recommendation) scaler {
	labels := r.GetLabels()
	s := scaler{
		kind: "HorizontalPodAutoscaler", name: labels[labelname.Autoscaler],
		cpuIndex: labelname.Amount(labels[labelname.AutoscalerCPUIndex]), ofContainer: labelname.ReadAutoscaler(labels).CPU.OwnPercent > 0,
	}
	if owner := labels[labelname.AutoscalerOwner]; owner != "" { // KEDA would undo an edit of its HorizontalPodAutoscaler.
		s.kind, s.name = scaledObject, owner
	}
	return s
}

// operationsFor returns the patch for a piece of advice, or nil if that is not about an autoscaler.
func (s scaler) operationsFor(advice *tidemarkv1.Advice) []operation {
	switch kind := recommender.AdviceKind(advice.GetKind()); {
	case kind == recommender.AdviceMinimum && s.kind == scaledObject:
		return []operation{{"add", "/spec/minReplicaCount", advice.GetAdvised()}}
	case kind == recommender.AdviceMinimum:
		return []operation{{"add", "/spec/minReplicas", advice.GetAdvised()}}
	case kind == recommender.AdviceTarget:
		return s.setCPUTarget("Utilization", "averageUtilization", advice.GetAdvised())
	case kind == recommender.AdviceValue:
		return s.setCPUTarget("AverageValue", "averageValue", strconv.FormatInt(advice.GetAdvised(), 10)+"m")
	default:
		return nil
	}
}

// setCPUTarget returns the operations that set the target of the autoscaler's CPU metric.
//
// A JSON patch addresses a metric by its index. That index may be wrong, because Prometheus does not show the order of the metrics, and the
// manifest may have changed since. So the first operation tests that the metric is CPU, which makes the patch fail instead of changing
// another metric.
func (s scaler) setCPUTarget(targetType, field string, value any) []operation {
	if s.kind == scaledObject {
		trigger := fmt.Sprintf("/spec/triggers/%d", s.cpuIndex)
		return []operation{
			{"test", trigger + "/type", "cpu"}, {"add", trigger + "/metricType", targetType}, {"add", trigger + "/metadata/value", fmt.Sprint(value)},
		}
	}
	metric := fmt.Sprintf("/spec/metrics/%d/resource", s.cpuIndex)
	if s.ofContainer {
		metric = fmt.Sprintf("/spec/metrics/%d/containerResource", s.cpuIndex)
	}
	return []operation{{"test", metric + "/name", "cpu"}, {"add", metric + "/target", map[string]any{"type": targetType, field: value}}}
}
