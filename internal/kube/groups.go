package kube

import (
	"strings"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// groupInfix marks the workloads of groups. Sources go by the name, because Prometheus may have no labels, and an operator gives
// its StatefulSets none of ours.
const groupInfix = "-tmgroup-"

// GroupName returns the name of the object that the agent creates for a group of a workload.
func GroupName(workload, group string) string { return workload + groupInfix + group }

// cutGroup returns the name of the workload whose group this one is, and the group's. Any other workload is its own base.
func (w *Workload) cutGroup() (base, group string) {
	base, group, ok := strings.Cut(w.Name, groupInfix)
	if !ok || base == "" || group == "" {
		return w.Name, ""
	}
	// The TiDB operator appends the component to the name of the group's TidbCluster, as it does to that of the base.
	for _, component := range []string{"-tikv", "-tidb"} {
		if !strings.HasSuffix(base, component) {
			continue
		}
		if w.Kind == "Deployment" && strings.HasSuffix(group, "-discovery") {
			return w.Name, ""
		}
		if w.Kind != "Deployment" {
			group = strings.TrimSuffix(group, component)
		}
	}
	return base, group
}

// serviceLabels returns the labels of the workload's services.
func (w *Workload) serviceLabels() map[string]string {
	_, group := w.cutGroup()
	if group == "" {
		return withoutPoolLabels(w.Labels)
	}
	return withLabels(withoutPoolLabels(w.Labels), map[string]string{labelname.Group: group})
}
