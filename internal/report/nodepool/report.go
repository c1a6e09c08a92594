package nodepool

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// Report is the estimate of what all node pools would cost with the recommended sizes. Each pool has its present nodes and cost, and four
// outcomes of packing its pods into as few nodes as possible. Packed has today's sizes, and SameTypes the recommended ones, both on the
// present types of node. PackedAnyType and AnyType are the same with a free choice of types.
type Report struct {
	Pools   []Pool // the most expensive first
	LeftOut []LeftOut
	Pins    []PinnedNode // a few of the nodes that no autoscaler can remove, the most expensive first
	// Reserved is the part of the lowered requests that is not freed, because the pods still reserve it for their init containers.
	Reserved Resources
	// Caveats say in sentences what the figures leave out.
	Caveats []string
}

// LeftOut counts the nodes that are in no pool for one reason.
type LeftOut struct {
	Why   Exclusion
	Nodes int
}

// Total adds up the pools.
func (r Report) Total() (total Pool) {
	for _, pool := range r.Pools {
		total.add(pool.Usage)
		total.Packed = total.Packed.plus(pool.Packed)
		total.PackedAnyType = total.PackedAnyType.plus(pool.PackedAnyType)
		total.SameTypes = total.SameTypes.plus(pool.SameTypes)
		total.AnyType = total.AnyType.plus(pool.AnyType)
		total.Pinned += pool.Pinned
	}
	return total
}

// Summary describes the estimate, apart from Pins. A report begins with its first paragraph. The currency is empty without prices.
func (r Report) Summary(currency string) (paragraphs []string) {
	total := r.Total()
	if currency != "" && total.Cost > 0 {
		paragraphs = total.describeCosts(currency)
		unpriced := Report{Pools: slices.DeleteFunc(slices.Clone(r.Pools), func(pool Pool) bool { return pool.Cost > 0 })}
		if len(unpriced.Pools) > 0 {
			paragraphs = append(paragraphs, "Pools without a price are missing from these amounts: give --cpu-price and --memory-price. "+
				"Their nodes: "+unpriced.Total().describeNodes())
		}
	} else if total.Nodes > 0 {
		paragraphs = append(paragraphs, "Nodes: "+total.describeNodes())
	}
	if total.Nodes > 0 {
		paragraphs = append(paragraphs, "The estimate counts the nodes and pods of this moment, so under autoscalers it varies with the time of day.")
	}
	if total.SameTypes.Nodes < total.Nodes || isNotable(total.Cost-total.AnyType.Cost) {
		paragraphs = append(paragraphs, "The bill falls only if a node autoscaler, or you, move pods and remove nodes.")
	}
	if r.Reserved != (Resources{}) {
		paragraphs = append(paragraphs, fmt.Sprintf("Init containers keep %.2f cores and %.2f GiB reserved, which the estimate does not count as freed.",
			r.Reserved.cores(), r.Reserved.gib()))
	}
	var leftOut []string
	for _, nodes := range r.LeftOut {
		leftOut = append(leftOut, fmt.Sprintf("%s (%d)", nodes.Why, nodes.Nodes))
	}
	if len(leftOut) > 0 {
		paragraphs = append(paragraphs, "Nodes that are left out: "+strings.Join(leftOut, ", ")+".")
	}
	return paragraphs
}

func (p Pool) describeNodes() string {
	return fmt.Sprintf("%d now, an estimated %d if today's pods were packed, and %d with the recommended sizes.", p.Nodes, p.Packed.Nodes, p.SameTypes.Nodes)
}

// describeCosts says what the nodes cost and could cost, first on the same types of node and then on any.
func (p Pool) describeCosts(currency string) []string {
	paragraphs := []string{fmt.Sprintf("The nodes cost %s %s a month, and could cost about %s: packing today's pods %s, and the recommended sizes %s.",
		FormatCost(p.Cost), currency, FormatCost(p.SameTypes.Cost),
		describeEffect(p.Cost-p.Packed.Cost), describeEffect(p.Packed.Cost-p.SameTypes.Cost))}
	if isNotable(p.SameTypes.Cost - p.AnyType.Cost) {
		paragraphs = append(paragraphs, fmt.Sprintf("With other types of node, they could cost about %s %s.", FormatCost(p.AnyType.Cost), currency))
	}
	return paragraphs
}

func describeEffect(saved float64) string {
	switch {
	case isNotable(saved):
		return "would save " + FormatCost(saved)
	case isNotable(-saved):
		return "would add " + FormatCost(-saved)
	default:
		return "would save nothing"
	}
}

// isNotable reports whether an amount of money rounds to at least a cent. Less may be only the rounding error of a sum.
func isNotable(cost float64) bool { return cost >= 0.005 }

// FormatCost returns an amount of money as "1,680". Only an amount below 10 has cents.
func FormatCost(cost float64) string {
	switch {
	case !isNotable(math.Abs(cost)):
		return "0"
	case math.Abs(cost) < 10:
		return fmt.Sprintf("%.2f", cost)
	default:
		return message.NewPrinter(language.English).Sprintf("%.0f", cost)
	}
}
