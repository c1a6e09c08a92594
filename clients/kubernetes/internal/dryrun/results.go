package dryrun

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

const (
	// maxSearchRuns is how many dry runs of a probe look for the bound of a policy while its results are kept. The wanted size and the
	// present one do not count.
	maxSearchRuns = 5
	// maxBounds is how many bounds of one revision are kept.
	maxBounds = 2
	// lateMemory is how long a probe whose dry run was late is not sent again. A step has several questions, and a rescue waits for each.
	lateMemory = 2 * time.Second
)

// result is the outcome of one dry run.
type result struct {
	asked pods.Size
	// gets is the size in the pod that would be created. It differs from the one that was asked for if a webhook changes that.
	gets        pods.Size
	isAdmitted  bool
	isNameTaken bool   // it is admitted, but nothing shows its size
	isLate      bool   // the API server has not answered
	refusal     string // also that of a quota, which counts as admitted
	time        time.Time
}

// results are those of one probe. They are safe for concurrent use.
type results struct {
	began time.Time

	mu          sync.Mutex
	all         []result
	searched    []pods.Size
	hasSearched bool
	late        result
	createdSpec fingerprint // of a pod that would be created; zero if none is known
}

// find returns an earlier result for a size. While no size is refused, a pod that was admitted with the margin counts too. Refusals may be
// kept for long, but no size is given for an old answer, as the policy may have become stricter.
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
		coversWithMargin := earlier.gets == WithNudges(size) && !hasRefusal
		if earlier.isAdmitted && (earlier.gets == size || coversWithMargin) {
			return result{asked: size, gets: size, isAdmitted: true, refusal: earlier.refusal}, true
		}
	}
	return rs.late, now.Sub(rs.late.time) < lateMemory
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

// maySearch reports whether the search for a bound may try a size, and counts that. One that it has tried before costs no further share.
func (rs *results) maySearch(size pods.Size) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if len(rs.searched) < maxSearchRuns && !slices.Contains(rs.searched, size) {
		rs.searched = append(rs.searched, size)
	}
	return slices.Contains(rs.searched, size)
}

// beginSearch reports whether a search for a bound is the first.
func (rs *results) beginSearch() (isFirst bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	isFirst, rs.hasSearched = !rs.hasSearched, true
	return isFirst
}

func (rs *results) wouldCreate(spec fingerprint) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.createdSpec == spec
}

// bounds are the sizes at which the searches for the pods of one revision have ended. A policy may treat those pods differently, so a bound
// is only worth a try. They are safe for concurrent use.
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

// latestFirst returns a slice that is never changed.
func (b *bounds) latestFirst() []pods.Size {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sizes
}
