package poolapi

import (
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// EncodeReport converts an estimate of what node pools would cost to the API's message, field by field. currency is empty if there are no
// prices.
func EncodeReport(report nodepool.Report, currency string) *tidemarkv1.ListPoolsResponse {
	outcome := func(o nodepool.Outcome) *tidemarkv1.PoolEstimate {
		return &tidemarkv1.PoolEstimate{Nodes: int32(o.Nodes), MonthlyCost: o.Cost}
	}
	response := &tidemarkv1.ListPoolsResponse{
		Currency: currency, Summary: report.Summary(currency), Notes: report.Caveats, Reserved: EncodeResources(report.Reserved),
	}
	for _, p := range report.Pools {
		response.Pools = append(response.Pools, &tidemarkv1.Pool{
			Cluster: p.Cluster, Name: p.Name, Nodes: int32(p.Nodes), Pods: int32(p.Pods), MonthlyCost: p.Cost,
			Capacity: EncodeResources(p.Capacity), Allocatable: EncodeResources(p.Allocatable), Requests: EncodeResources(p.Requests),
			Packed: outcome(p.Packed), PackedAnyType: outcome(p.PackedAnyType), SameTypes: outcome(p.SameTypes), AnyType: outcome(p.AnyType),
			Binds: string(p.Binds), PinnedNodes: int32(p.Pinned),
		})
	}
	for _, p := range report.Pins {
		response.Pins = append(response.Pins, &tidemarkv1.PinnedNode{
			Cluster: p.Cluster, Pool: p.Pool, Node: p.Node, Pod: p.Pod, Pin: string(p.Pin), MonthlyCost: p.Cost, Message: p.Sentence(currency),
		})
	}
	for _, l := range report.LeftOut {
		response.LeftOut = append(response.LeftOut, &tidemarkv1.LeftOutNodes{Reason: string(l.Why), Nodes: int32(l.Nodes)})
	}
	return response
}
