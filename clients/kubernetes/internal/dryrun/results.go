package dryrun

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// This file caches the results of dry runs, so that the replicas of a workload and the agent's repeated decisions do not each ask the API
// server. A probe is the pod that is sent in a dry run. The bound of a policy is the furthest size that it admits. After a refusal, a
// search tries some sizes to find that bound.

const (
	// maxSearchRuns is how many sizes the search for a bound may try with one probe, until the probe's results expire. The dry runs of the
	// wanted size and of the present size do not count.
	maxSearchRuns = 5
	// maxBounds is how many bounds are kept for the pods of one controller, such as a ReplicaSet.
	maxBounds = 2
	// lateRetryDelay is how long a probe is not sent again after its dry run has timed out. One decision of the agent asks about several
	// sizes, and an urgent scale-up would otherwise wait for the timeout of each.
	lateRetryDelay = 2 * time.Second
)

// result is the outcome of one dry run.
type result struct {
	asked pods.Size
	// admittedSize is the size in the pod that would be created. It differs from asked if a mutating webhook changes the size.
	admittedSize pods.Size
	isAdmitted   bool
	isNameTaken  bool   // the pod is admitted, but its name is taken, so no returned pod shows its size
	isLate       bool   // the API server has not answered
	refusal      string // the API server's message; also that of a quota, whose refusal counts as admitted
	time         time.Time
}

// results are the cached results of one probe. They are safe for concurrent use.
type results struct {
	began time.Time // when this cache entry was created

	mu          sync.Mutex
	all         []result
	searched    []pods.Size // the sizes that searches have tried; see maxSearchRuns
	hasSearched bool
	late        result      // the last dry run that got no answer
	createdSpec fingerprint // of a pod that would be created; zero if none is known
}

// find returns an earlier result for a size, and whether there is one. As long as no size has been refused, a size also counts as admitted
// if it was admitted with 1Mi more memory. WithNudges adds that margin for the tiny resizes by which the agent makes a kubelet update a
// cgroup.
//
// Refusals may be cached for long. Admissions expire after resultsLifetime, because the policy may have become stricter.
func (rs *results) find(size pods.Size, now time.Time) (result, bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.all = slices.DeleteFunc(rs.all, func(r result) bool { return r.isAdmitted && now.Sub(r.time) >= resultsLifetime })
	for _, earlier := range rs.all {
		if earlier.asked == size {
			return earlier, true
		}
	}
	hasRefusal := slices.ContainsFunc(rs.all, func(r result) bool { return !r.isAdmitted })
	for _, earlier := range rs.all {
		coversWithMargin := earlier.admittedSize == WithNudges(size) && !hasRefusal
		if earlier.isAdmitted && (earlier.admittedSize == size || coversWithMargin) {
			return result{asked: size, admittedSize: size, isAdmitted: true, refusal: earlier.refusal}, true
		}
	}
	// If a dry run has just timed out, that timeout is the result for every size, so that the caller does not wait again.
	return rs.late, now.Sub(rs.late.time) < lateRetryDelay
}

func (rs *results) add(r result, createdSpec fingerprint) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r.isLate {
		rs.late = r
		return
	}
	rs.all, rs.createdSpec = append(rs.all, r), cmp.Or(createdSpec, rs.createdSpec)
}

// reserveSearchRun reports whether the search for a bound may try a size, and counts the size towards maxSearchRuns. A size that has been
// tried before is not counted again.
func (rs *results) reserveSearchRun(size pods.Size) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if len(rs.searched) < maxSearchRuns && !slices.Contains(rs.searched, size) {
		rs.searched = append(rs.searched, size)
	}
	return slices.Contains(rs.searched, size)
}

// beginSearch records that a search for a bound begins, and reports whether it is the first with these results.
func (rs *results) beginSearch() (isFirst bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	isFirst, rs.hasSearched = !rs.hasSearched, true
	return isFirst
}

// wouldCreate reports whether the dry runs have shown that the probe, after all webhooks, becomes a pod whose spec has that hash.
func (rs *results) wouldCreate(spec fingerprint) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.createdSpec == spec
}

// bounds are the sizes at which earlier searches have ended, for the pods of one controller. A policy may treat those pods differently, so
// a bound is only a size that is worth a dry run, and not an answer. They are safe for concurrent use.
type bounds struct {
	mu    sync.Mutex
	sizes []pods.Size
}

func (b *bounds) add(size pods.Size) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Contains(b.sizes, size) {
		b.sizes = append([]pods.Size{size}, b.sizes[:min(len(b.sizes), maxBounds-1)]...)
	}
}

// latestFirst returns the bounds. The slice is never changed afterwards, so the caller needs no lock.
func (b *bounds) latestFirst() []pods.Size {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sizes
}
