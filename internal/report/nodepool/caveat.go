package nodepool

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the sentences that warn a reader of what the estimate of node pools cannot see or leaves out.

// Notes are sentences about what could not be read of a cluster's nodes and pods, by the name of the cluster.
type Notes map[string][]string

// Add gives a cluster a note, unless it has that already.
func (n Notes) Add(cluster, note string) {
	if !slices.Contains(n[cluster], note) {
		n[cluster] = append(n[cluster], note)
	}
}

// Sentences returns each note once, after the names of the clusters that have it. The names are left out if one of those clusters has no
// name.
func (n Notes) Sentences() (sentences []string) {
	clusters := map[string][]string{}
	for _, cluster := range slices.Sorted(maps.Keys(n)) {
		for _, note := range n[cluster] {
			if clusters[note] == nil {
				sentences = append(sentences, note)
			}
			clusters[note] = append(clusters[note], cluster)
		}
	}
	for i, note := range sentences {
		if !slices.Contains(clusters[note], "") {
			sentences[i] = strings.Join(clusters[note], ", ") + ": " + note
		}
	}
	return sentences
}

// UnusedLabelNote says that no node has the label by which the user wants to name pools.
func UnusedLabelNote(label string) string {
	return fmt.Sprintf("No node has the label %q of --pool-label: see `kubectl get nodes --show-labels`.", label)
}

// ClusterAutoscalerNote warns of the pods outside Karpenter's pools for which the Cluster Autoscaler keeps a node by default. The estimate
// does not keep their nodes, because nearly every chart has an emptyDir, and many installations have turned those rules off.
func ClusterAutoscalerNote(pods int) string {
	return fmt.Sprintf("Fewer nodes may go: the Cluster Autoscaler keeps a node for a pod with an emptyDir or a hostPath, or of kube-system without a "+
		"PodDisruptionBudget (%d seen). Give it --skip-nodes-with-local-storage=false and --skip-nodes-with-system-pods=false.", pods)
}

func findCaveats(pools []*pricedPool, sizes Sizes, prices Prices) []string {
	if len(pools) == 0 {
		return nil
	}
	nodes := nodesOf(pools)
	return slices.Concat(describeUnplaced(nodes, sizes), describeUnrequested(nodes), describeWrongPrices(nodes), describeMissingPrice(nodes, prices))
}

// describeUnplaced warns of the recommended changes whose container is in no pod of these nodes. Their effect on the nodes is unknown, and
// without the warning they would seem to save nothing. sizes has the change of each service, which is one container of a workload.
func describeUnplaced(nodes []*pricedNode, sizes Sizes) []string {
	unplaced := maps.Clone(sizes)
	maps.DeleteFunc(unplaced, func(_ string, change size.Size) bool { return change == size.Size{} })
	changes := len(unplaced)
	for _, node := range nodes {
		for _, pod := range node.pods {
			for _, c := range pod.Containers {
				delete(unplaced, c.Service)
			}
		}
	}
	if len(unplaced) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("The estimate leaves out %d of %d resizes, whose services have no pod in these pools, such as %s.",
		len(unplaced), changes, slices.Min(slices.Collect(maps.Keys(unplaced))))}
}

// describeUnrequested warns of the pods without a CPU or memory request, which the estimate packs as if they used none. The pods of
// DaemonSets do not count, because the estimate never moves them.
func describeUnrequested(nodes []*pricedNode) []string {
	var pods []*Pod
	for _, node := range nodes {
		for _, pod := range node.pods {
			if reserved, _ := pod.requests(nil); !pod.IsDaemon && min(reserved.CPUMillis, reserved.MemoryBytes) == 0 {
				pods = append(pods, pod)
			}
		}
	}
	if len(pods) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("Less may be idle than it seems: pods that request no CPU or no memory count as needing none "+
		"(%d, such as %s in the namespace %s).", len(pods), pods[0].Name, pods[0].Namespace)}
}

// describeWrongPrices warns of the nodes whose price from OpenCost was rejected as implausible. Such a node has an HourlyCost, but hasPrice
// is false.
func describeWrongPrices(nodes []*pricedNode) []string {
	wrong := slices.DeleteFunc(slices.Clone(nodes), func(n *pricedNode) bool { return n.hasPrice || n.HourlyCost == 0 })
	if len(wrong) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("Prices of nodes that differ more than %d-fold from the other prices do not count (%d, such as %g an hour for %s). "+
		"Check node_total_hourly_cost.", mostPriceRatio, len(wrong), wrong[0].HourlyCost, wrong[0].Name)}
}

// describeMissingPrice warns if some nodes are priced from the user's flags, and only one of the two prices was given.
func describeMissingPrice(nodes []*pricedNode, prices Prices) []string {
	switch {
	case !slices.ContainsFunc(nodes, func(n *pricedNode) bool { return !n.hasPrice }):
		return nil // OpenCost prices them all.
	case prices.Core > 0 && prices.GiB == 0:
		return []string{"The costs leave out the nodes' memory: give --memory-price too."}
	case prices.GiB > 0 && prices.Core == 0:
		return []string{"The costs leave out the nodes' CPU: give --cpu-price too."}
	default:
		return nil
	}
}
