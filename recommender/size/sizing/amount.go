// Package sizing has the one type for the request and the limit of a resource. The recommender, the sources, the export and the agent
// all use it, so it knows only numbers.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package sizing

import "math"

// Amount is the request and the limit of one resource, in millicores or bytes. In a container, 0 means that it has none or that it is
// unknown. In a target, 0 means that it stays as it is. A target is the amount that Tidemark wants a container to have.
type Amount struct{ Request, Limit int64 }

// Exceeds reports whether the request or the limit is higher than that of another amount.
func (a Amount) Exceeds(other Amount) bool { return a.Request > other.Request || a.Limit > other.Limit }

// AtLeast returns the higher request and the higher limit of two amounts.
func (a Amount) AtLeast(other Amount) Amount {
	return Amount{Request: max(a.Request, other.Request), Limit: max(a.Limit, other.Limit)}
}

// AtMost returns the lower request and the lower limit of two amounts.
func (a Amount) AtMost(other Amount) Amount {
	return Amount{Request: min(a.Request, other.Request), Limit: min(a.Limit, other.Limit)}
}

// Plus adds the requests, and the limits.
func (a Amount) Plus(other Amount) Amount {
	return Amount{Request: a.Request + other.Request, Limit: a.Limit + other.Limit}
}

// Beyond returns by how much the request and the limit exceed those of another amount. Neither is negative.
func (a Amount) Beyond(other Amount) Amount {
	return Amount{Request: max(0, a.Request-other.Request), Limit: max(0, a.Limit-other.Limit)}
}

// Capacity returns the most that a container can count on: its limit, or its request if it has no limit.
func (a Amount) Capacity() int64 { return max(a.Request, a.Limit) }

// IsGuaranteed reports whether there is a limit, and the request equals it.
func (a Amount) IsGuaranteed() bool { return a.Limit > 0 && a.Request == a.Limit }

// Resized returns the amount that a container has after a target is applied to it. The limit changes only if the request does, and falls
// only if the request falls. If the target has no limit, the limit keeps its ratio to the request. No limit is added or removed.
func (a Amount) Resized(target Amount) Amount {
	if target.Request == 0 || target.Request == a.Request {
		return a
	}
	resized := Amount{Request: target.Request, Limit: a.Limit}
	switch {
	case a.Limit == 0: // The container stays without a limit.
	case target.Limit >= target.Request: // The target has a limit.
		if target.Limit > a.Limit || target.Request < a.Request {
			resized.Limit = target.Limit
		}
	case a.Request == 0: // There is no ratio to keep, so the limit only has to cover the request.
		resized.Limit = max(a.Limit, target.Request)
	default:
		resized.Limit = int64(math.Ceil(float64(target.Request) * (float64(a.Limit) / float64(a.Request))))
	}
	return resized
}

// MovedTo is like Resized, but the limit may move without the request.
func (a Amount) MovedTo(target Amount) Amount {
	if a.Limit > 0 && target.Request > 0 && target.Limit >= target.Request {
		return target
	}
	return a.Resized(target)
}
