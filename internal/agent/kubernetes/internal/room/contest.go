package room

import (
	"cmp"
	"slices"
)

// contest is a node or an entry of a quota, with the claims on it and the CPU that is lent from it.
type contest struct {
	*Budget

	free    int64 // before any loan is reclaimed
	claims  []*claim
	holders []*holder
	// hidesClaims says that a pod may wait for this room without the agent seeing it.
	hidesClaims bool
}

// holder is a loan within one contest, in the amount that the contest counts: the request or the limit.
type holder struct {
	*loan

	unused, used int64 // the two parts of what it has beyond its lasting size
	isShort      bool  // it uses all that it has, or nobody knows and it does not rest
}

// division is the outcome of a contest.
type division struct {
	granted map[*claim]int64 // the room that is kept for each claim that can be met, or for a part of a divisible one
	lacking []*claim         // those that the free room alone does not meet
	given   map[*holder]int64
	givenTo map[*holder]*claim
	usedCPU int64 // how much of all that is given was in use
	free    int64 // what is left
}

// divide decides who yields to whom, on nodes and under quotas alike. The claims take their turns by rank. Each gets what is free,
// then lent CPU that is unused, and last lent CPU that is in use. Nobody gives up CPU that it uses unless that meets the claim.
func (c *contest) divide() division {
	d := division{granted: map[*claim]int64{}, given: map[*holder]int64{}, givenTo: map[*holder]*claim{}, free: c.free}
	for _, claim := range slices.SortedStableFunc(slices.Values(c.claims), compareClaims) {
		amount := c.of(claim.needs)
		unused := func(h *holder) int64 { return max(0, h.unused-d.given[h]) }
		used := func(h *holder) int64 {
			if !h.yieldsUsedCPUTo(claim) {
				return 0
			}
			return min(h.used, h.unused+h.used-d.given[h])
		}
		if amount > d.free {
			d.lacking = append(d.lacking, claim)
		}
		switch missing := amount - d.free; {
		case missing <= c.sum(unused)+c.sum(used):
			d.take(c.holders, unused, missing, claim)
			d.usedCPU += d.take(c.holders, used, amount-d.free, claim)
		case claim.isDivisible:
			d.take(c.holders, unused, missing, claim)
		default:
			continue // It cannot be met, so it must not keep room from others.
		}
		d.granted[claim] = min(amount, max(0, d.free))
		d.free -= d.granted[claim]
	}
	return d
}

// yieldsUsedCPUTo reports whether a loan is reclaimed for a claim even though its pod will then be throttled.
func (l *loan) yieldsUsedCPUTo(c *claim) bool {
	if c.rank == RankLent {
		return false // Two surges would take the CPU from each other in turns.
	}
	if c.isJob {
		return false // A Job can wait until the surge is over.
	}
	return c.priority >= l.priority
}

func compareClaims(a, b *claim) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(b.priority, a.priority), cmp.Compare(a.id, b.id))
}

func (c *contest) sum(part func(*holder) int64) (sum int64) {
	for _, h := range c.holders {
		sum += part(h)
	}
	return sum
}

// take frees up to an amount for a claim, from one part of the holders' loans, and returns how much that was. Each holder gives in
// proportion to its part, so the replicas of a service stay alike.
func (d *division) take(holders []*holder, part func(*holder) int64, amount int64, to *claim) (taken int64) {
	var all int64
	for _, h := range holders {
		all += part(h)
	}
	amount = min(amount, all)
	for _, h := range holders {
		has := part(h)
		if has == 0 || taken >= amount {
			continue
		}
		gives := ((amount-taken)*has + all - 1) / all
		all -= has
		taken += gives
		d.given[h] += gives
		d.givenTo[h] = to
	}
	d.free += taken
	return taken
}

// isNearlyFull reports whether so little is left that the next pod may not fit: less than a fifth, or less than is lent and unused.
func (c *contest) isNearlyFull(free int64) bool {
	const spareShare = 5
	return free < c.hard/spareShare || free < c.sum(func(h *holder) int64 { return h.unused })
}
