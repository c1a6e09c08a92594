package pools

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// A source is a program that reports a cluster's workloads and nodes to the server. Several sources may report the same cluster, for
// example one from the API server and one from Prometheus, and they need not name the cluster. This file groups their reports by cluster,
// so that no node is counted twice. The nodes are taken from the best report: a recent one, preferably from the API server.

// maxReportAge is the age from which a report is stale: it no longer tells which nodes exist.
const maxReportAge = 30 * time.Minute

// reporter is a source, and its name for a cluster.
type reporter struct{ cluster, source string }

// cluster is what one or more sources have reported of the same nodes.
type cluster struct {
	name        string
	report      clickhouse.NodeReport // the best one
	isStale     bool
	hasNode     map[string]bool
	hourlyCosts map[string]float64 // by node, from the best report that has costs
	// history is the source whose hourly records of nodes and costs are shown for the cluster. The records of two sources are never joined:
	// they may differ in prices and node pools, and the step from one to the other would look like a change of the bill.
	history reporter
}

// findClusters returns each cluster once, ordered by name.
//
// It makes a candidate of each report, and goes through them with the best first (rank). A candidate that describes a cluster which is
// already in the result (repeats) only fills in that cluster's missing name and prices (complete). Any other candidate is a new cluster.
//
// For example, an unnamed report from the API server and a report named "prod" from Prometheus list the same nodes. The result is one
// cluster "prod", with the nodes from the API server.
func findClusters(reports []clickhouse.NodeReport, now time.Time) (clusters []*cluster) {
	candidates := make([]*cluster, len(reports))
	for i, report := range reports {
		candidates[i] = newCluster(report, now)
	}
	slices.SortFunc(candidates, func(a, b *cluster) int {
		return cmp.Or(cmp.Compare(a.rank(now), b.rank(now)), cmp.Compare(a.history.source, b.history.source))
	})
	for _, c := range candidates {
		if i := slices.IndexFunc(clusters, c.repeats); i >= 0 {
			clusters[i].complete(c)
		} else {
			clusters = append(clusters, c)
		}
	}
	// Several clusters have to be told apart, so name the unnamed ones after their source.
	if len(clusters) > 1 {
		for _, c := range clusters {
			c.name = cmp.Or(c.name, c.report.GetSource())
		}
	}
	slices.SortFunc(clusters, func(a, b *cluster) int { return cmp.Compare(a.name, b.name) })
	return clusters
}

func newCluster(report clickhouse.NodeReport, now time.Time) *cluster {
	c := &cluster{
		name: report.GetCluster(), report: report, isStale: now.Sub(report.Time) > maxReportAge,
		history: reporter{report.GetCluster(), report.GetSource()}, hasNode: map[string]bool{}, hourlyCosts: map[string]float64{},
	}
	for _, node := range report.GetNodes() {
		c.hasNode[node.GetName()] = true
		if node.GetHourlyCost() > 0 {
			c.hourlyCosts[node.GetName()] = node.GetHourlyCost()
		}
	}
	return c
}

// rank orders reports, the best first: current ones from the API server, other current ones, and then stale ones by age. It ignores the age
// of current reports, so that the choice does not alternate between two sources.
func (c *cluster) rank(now time.Time) int64 {
	switch {
	case c.isStale:
		return int64(now.Sub(c.report.Time)) // in nanoseconds, so far above 1
	case c.report.GetFromApiServer():
		return 0
	default:
		return 1
	}
}

// repeats reports whether c describes the same cluster as a better report. If a name is missing, they are the same when they share more
// than half of the nodes of the smaller one.
func (c *cluster) repeats(better *cluster) bool {
	if c.name != "" && better.name != "" {
		return c.name == better.name // The names of nodes may be the same in two clusters.
	}
	if c.isStale && c.name == better.name {
		return true // Both are unnamed. The stale source has probably been replaced, and its nodes may all be gone.
	}
	shared := 0
	for node := range c.hasNode {
		if better.hasNode[node] {
			shared++
		}
	}
	return 2*shared > min(len(c.hasNode), len(better.hasNode))
}

// complete adds the name and the prices from another report of the same cluster, where c lacks them. Prometheus may have OpenCost's prices,
// which the API server does not. The history comes from the same source as the prices.
func (c *cluster) complete(other *cluster) {
	if other.isStale {
		return
	}
	c.name = cmp.Or(c.name, other.name)
	if len(c.hourlyCosts) == 0 && len(other.hourlyCosts) > 0 {
		c.hourlyCosts, c.history = other.hourlyCosts, other.history
	}
}

// presentNodes returns the nodes, or none if they have not been reported for a while.
func (c *cluster) presentNodes() []nodepool.Node {
	if c.isStale {
		return nil
	}
	nodes := poolapi.DecodeNodes(c.report.WriteNodesRequest)
	for i := range nodes {
		nodes[i].Cluster, nodes[i].HourlyCost = c.name, c.hourlyCosts[nodes[i].Name]
	}
	return nodes
}

// notes returns remarks about the report, for the person who reads the estimate of how many nodes the cluster needs.
func (c *cluster) notes() []string {
	if c.isStale {
		return []string{fmt.Sprintf("The nodes were last reported on %s, by %s. They are left out of the estimate, and do not count as saved.",
			recommender.Date(c.report.Time), c.report.GetSource())}
	}
	return c.report.GetNotes()
}

// prefix puts the name of the cluster, if it has one, before each sentence.
func (c *cluster) prefix(sentences []string) (prefixed []string) {
	if c.name == "" {
		return sentences
	}
	for _, sentence := range sentences {
		prefixed = append(prefixed, c.name+": "+sentence)
	}
	return prefixed
}
