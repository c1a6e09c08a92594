package main

import (
	"slices"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

// row is how well one contender did on one recording.
type row struct {
	backtest.Result

	Name        string     `json:"name"` // tells apart the settings of VPA
	Ours        bool       `json:"ours"`
	DominatedBy *dominance `json:"dominated_by,omitempty"`
	// Differences has, for our profiles, how much more they have than each of the peers, by its kind and by measure.
	Differences map[string]map[string]interval `json:"differences,omitempty"`
}

// rowOf returns the first row of a kind. For VPA, that has its defaults.
func rowOf(rows []*row, kind string) *row {
	if i := slices.IndexFunc(rows, func(r *row) bool { return r.Recommender == kind }); i >= 0 {
		return rows[i]
	}
	return nil
}

// peers returns the settings of VPA that our profiles are measured against, as far as they were played.
func peers(rows []*row) (found []*row) {
	for _, kind := range []string{vpaKind, inPlaceKind, equalTimeKind} {
		if r := rowOf(rows, kind); r != nil {
			found = append(found, r)
		}
	}
	return found
}

// dominance says which contenders of the other side are at least as good in all numbers that count, and better in one.
type dominance struct {
	CPU        []string `json:"cpu"` // idle share and time with too little
	Memory     []string `json:"memory"`
	CPUCalm    []string `json:"cpu_fewer_resizes"` // those of CPU that also change sizes less often, of either resource
	MemoryCalm []string `json:"mem_fewer_resizes"`
	All        []string `json:"all"` // both resources and how often sizes change
}

// compare fills in by which of our profiles each of the others is dominated, and the reverse, and how our profiles differ from the peers.
func compare(rows []*row) {
	for _, r := range rows {
		d := &dominance{CPU: []string{}, Memory: []string{}, CPUCalm: []string{}, MemoryCalm: []string{}, All: []string{}}
		r.DominatedBy = d
		if r.Ours {
			r.Differences = map[string]map[string]interval{}
			for _, peer := range peers(rows) {
				r.Differences[peer.Recommender] = differences(r, peer)
			}
		}
		for _, rival := range rows {
			if rival.Ours == r.Ours {
				continue
			}
			cpu, memory := dominates(rival.cpu(), r.cpu()), dominates(rival.memory(), r.memory())
			calm := rival.Resizes < r.Resizes
			for _, verdict := range []struct {
				holds bool
				by    *[]string
			}{
				{cpu, &d.CPU},
				{memory, &d.Memory},
				{cpu && calm, &d.CPUCalm},
				{memory && calm, &d.MemoryCalm},
				{dominates(rival.all(), r.all()), &d.All},
			} {
				if verdict.holds {
					*verdict.by = append(*verdict.by, rival.Name)
				}
			}
		}
	}
}

// dominates compares costs. Without any, nothing is better.
func dominates(costs, other []float64) bool {
	better := false
	for i, cost := range costs {
		if cost > other[i] {
			return false
		}
		better = better || cost < other[i]
	}
	return better
}

func (r *row) cpu() []float64    { return known(r.CPUSlack, r.CPUShortMinutes) }
func (r *row) memory() []float64 { return known(r.MemorySlack, r.MemoryShortMinutes) }
func (r *row) all() []float64    { return append(append(r.cpu(), r.memory()...), r.Resizes) }

// known leaves out numbers of a resource that was not recorded.
func known(numbers ...*float64) []float64 {
	var all []float64
	for _, number := range numbers {
		if number != nil {
			all = append(all, *number)
		}
	}
	return all
}
