package follow

import (
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// Amount is the request and the limit of one resource. A limit of 0 is none, or unknown.
type Amount = sizing.Amount

// AmountOf returns the amount of a resource in a size.
func AmountOf(r size.Resource, s size.Size, limits size.Limits) Amount {
	if r == size.Replicas {
		return Amount{Request: s.Replicas}
	}
	return Amount{Request: s.Get(r), Limit: limits.Get(r)}
}

// same reports whether two amounts of the matcher's resource are equal, apart from rounding. An unknown request (0) equals nothing. Limits
// are compared only if both amounts have one.
func (m *Matcher) same(a, b Amount) bool {
	if min(a.Request, b.Request) <= 0 || !m.isClose(a.Request, b.Request) {
		return false
	}
	return min(a.Limit, b.Limit) == 0 || m.isClose(a.Limit, b.Limit)
}

func (m *Matcher) isClose(a, b int64) bool { return max(a-b, b-a) <= m.slack() }

// slack returns by how much two reports of one amount may differ: 1 millicore, or 64 KiB. CPU may have been converted from cores or from a
// cgroup's shares. The kernel rounds memory to pages, and Tidemark's Kubernetes agent sometimes moves a memory limit by a few pages on
// purpose.
func (m *Matcher) slack() int64 {
	return [...]int64{size.CPU: 1, size.Memory: 64 << 10, size.Replicas: 0}[m.Resource]
}

// roundedUp returns the highest amount to which a platform may round an amount up: the next whole core, or a quarter more memory for the
// next size that the platform has.
func (m *Matcher) roundedUp(amount int64) int64 {
	return [...]int64{size.CPU: (amount + 999) / 1000 * 1000, size.Memory: amount + amount/4, size.Replicas: amount}[m.Resource]
}
