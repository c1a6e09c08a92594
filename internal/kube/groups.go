package kube

import (
	"strings"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// Tidemark can scale a workload by adding groups: further sets of replicas, each with its own size. Its agent creates a workload for each
// group, such as "db-tmgroup-large" beside the base workload "db". This file makes and recognizes those names.

// groupInfix is in the name of each workload of a group. Groups are recognized by name and not by a label, because Prometheus may not
// export the labels of workloads, and an operator does not copy Tidemark's labels to its StatefulSets.
const groupInfix = "-tmgroup-"

// GroupName returns the name of the object that the agent creates for a group of a workload.
func GroupName(workload, group string) string { return workload + groupInfix + group }

// cutGroup splits the name of a group's workload into the name of the base workload and that of the group. For any other workload it
// returns the workload's own name and "".
func (w *Workload) cutGroup() (base, group string) {
	base, group, ok := strings.Cut(w.Name, groupInfix)
	if !ok || base == "" || group == "" {
		return w.Name, ""
	}
	// The TiDB operator appends the component to the name of the group's TidbCluster, as it does to that of the base. For the base
	// "db-tikv", the TidbCluster "db-tikv-tmgroup-large" gets the StatefulSet "db-tikv-tmgroup-large-tikv", whose group is "large". The
	// operator's Deployment that ends in "-discovery" is a helper, and no group.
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

// serviceLabels returns the labels with which each of the workload's containers is reported to the server. They are the workload's labels,
// without those that Tidemark reserves for node pools, and with the name of the group if the workload is one.
func (w *Workload) serviceLabels() map[string]string {
	_, group := w.cutGroup()
	if group == "" {
		return withoutPoolLabels(w.Labels)
	}
	return withLabels(withoutPoolLabels(w.Labels), map[string]string{labelname.Group: group})
}
