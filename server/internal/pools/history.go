package pools

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/text/language"
	"golang.org/x/text/message"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Smaller requests save money only if the cluster then runs fewer nodes. This file reads the hourly history of the node pools, and says
// whether nodes and costs have followed the requests.

const (
	trendPeriod = 30 * 24 * time.Hour
	// A pool has kept its nodes if its requests fell by at least the share minRequestsFall, but its capacity by less than maxCapacityFall.
	minRequestsFall = 0.1
	maxCapacityFall = 0.02
	// maxKeptPools is how many such pools of a cluster are named.
	maxKeptPools = 3
)

// history is the pools of one cluster in the hours that were reported. A pool that is missing from such an hour had no nodes.
type history struct {
	hours    [][]clickhouse.PoolHour // oldest first; each hour has a row for each pool
	prices   savings.Prices          // the server's prices for CPU and memory, for nodes that have no price of their own
	currency string
}

// sums has the totals of one or all pools, averaged over some hours.
type sums struct {
	nodes, cost, requestsWorth float64 // cost is for a month; requestsWorth is the part of it that pods have requested
	capacity, requests         savings.Amount
	hasOwnPrices               bool // the nodes were reported with prices, as from OpenCost
}

// mean returns the totals of a pool, averaged over the hours. An empty name stands for all pools together.
func (h history) mean(hours [][]clickhouse.PoolHour, pool string) (s sums) {
	count := float64(len(hours))
	share := func(r nodepool.Resources) savings.Amount {
		return savings.Amount{CPUMillis: float64(r.CPUMillis) / count, MemoryBytes: float64(r.MemoryBytes) / count}
	}
	for _, rows := range hours {
		for _, row := range rows {
			if pool != "" && row.Pool != pool {
				continue
			}
			capacity, requests := share(row.Capacity), share(row.Requests)
			cost := cmp.Or(row.OwnCost/count, h.prices.Cost(capacity))
			s.nodes += float64(row.Nodes) / count
			s.cost += cost
			s.capacity, s.requests = s.capacity.Plus(capacity), s.requests.Plus(requests)
			s.requestsWorth += cost * h.ratio(requests, capacity)
			s.hasOwnPrices = s.hasOwnPrices || row.OwnCost > 0
		}
	}
	return s
}

// ratio returns a divided by b, weighing CPU and memory by their prices. It is 1 if b is zero.
func (h history) ratio(a, b savings.Amount) float64 {
	if h.prices.Weight(b) == 0 {
		return 1
	}
	return h.prices.Weight(a) / h.prices.Weight(b)
}

func (h history) toAPI(pool string) (hours []*tidemarkv1.PoolHour) {
	resources := func(a savings.Amount) *tidemarkv1.NodeResources {
		return &tidemarkv1.NodeResources{CpuMillis: int64(a.CPUMillis), MemoryBytes: int64(a.MemoryBytes)}
	}
	for i, rows := range h.hours {
		s := h.mean(h.hours[i:i+1], pool)
		hours = append(hours, &tidemarkv1.PoolHour{
			StartTime: timestamppb.New(rows[0].Hour), Nodes: int32(s.nodes), Capacity: resources(s.capacity), Requests: resources(s.requests),
			MonthlyCost: s.cost, RequestsMonthlyWorth: s.requestsWorth,
		})
	}
	return hours
}

// trends compares the beginning of the history with its end, and names the pools whose requests fell while their nodes did not. If there
// are at least two days, it compares whole days, so that a quiet night is not taken for a saving.
func (h history) trends() []string {
	if len(h.hours) < 2 {
		return nil
	}
	length, unit := 1, "hour"
	if len(h.hours) >= 48 {
		length, unit = 24, "day"
	}
	first, last := h.hours[:length], h.hours[len(h.hours)-length:]
	before, after := h.mean(first, ""), h.mean(last, "")
	sentence := fmt.Sprintf("From the first recorded %s (%s) to the last, requests %s, and the nodes %s.", unit, first[0][0].Hour.Format("2 Jan"),
		describeRatio(h.ratio(after.requests, before.requests)), describeChange(before.nodes, after.nodes))
	if before.cost > 0 && before.hasOwnPrices == after.hasOwnPrices { // Otherwise OpenCost has come or gone, and the costs do not compare.
		sentence += fmt.Sprintf(" Their cost %s %s a month.", describeChange(before.cost, after.cost), h.currency)
	}
	return append([]string{sentence}, h.describeKeptPools(first, last)...)
}

// describeKeptPools names the largest pools whose requests fell between the first and the last hours, while their capacity did not.
func (h history) describeKeptPools(first, last [][]clickhouse.PoolHour) (sentences []string) {
	largestFirst := func(a, b clickhouse.PoolHour) int { return cmp.Compare(b.Capacity.CPUMillis, a.Capacity.CPUMillis) }
	for _, row := range slices.SortedStableFunc(slices.Values(last[len(last)-1]), largestFirst) {
		before, after := h.mean(first, row.Pool), h.mean(last, row.Pool)
		requests := h.ratio(after.requests, before.requests)
		if requests > 1-minRequestsFall || h.ratio(after.capacity, before.capacity) <= 1-maxCapacityFall {
			continue
		}
		sentences = append(sentences, fmt.Sprintf("In the pool %s, requests %s and the nodes did not, so its bill has not fallen. "+
			"Check what binds or pins the pool, and whether an autoscaler consolidates it.", row.Pool, describeRatio(requests)))
	}
	return sentences[:min(len(sentences), maxKeptPools)]
}

func describeRatio(ratio float64) string {
	switch percent := math.Round(100 * (ratio - 1)); {
	case percent < 0:
		return fmt.Sprintf("fell by %.0f %%", -percent)
	case percent > 0:
		return fmt.Sprintf("rose by %.0f %%", percent)
	default:
		return "stayed the same"
	}
}

func describeChange(before, after float64) string {
	printer := message.NewPrinter(language.English)
	if math.Round(before) == math.Round(after) {
		return printer.Sprintf("stayed at %.0f", after)
	}
	return printer.Sprintf("went from %.0f to %.0f", before, after)
}
