package prometheus

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// Past usage says little without the replicas and the sizes (requests and limits) of its time. So the first run of this source also imports
// those from Prometheus for every service (one container of a workload), just as `tidemark scan` does.
//
// A second source, the Kubernetes source, watches the API server and knows only the present. If it reports a service, the imported sizes
// end where that source's sizes begin.
//
// An import has four steps:
//  1. beginImportIfNeeded sets importUntil, which marks the import as running.
//  2. The usual reads (sizes.go) go through the past and collect rows. pendingSizes gets the rows of the services that this source reports.
//     pendingPast gets those of the services that another source reports.
//  3. endImport stores pendingPast, and lists all imported services in unannounced.
//  4. announceImport asks the server to evaluate those services, that is, to compute their recommendations anew. It waits until a separate
//     reader has imported their usage too, which that reader shows by setting usageEnd.

const (
	// servicesForImport is how many services the source samples to find out when the stored sizes begin.
	servicesForImport = 10
	// sampleDelay is how long it takes until the views in ClickHouse have turned new samples into usage that an evaluation sees.
	sampleDelay = 70 * time.Second
)

// isFromKubernetesSource reports whether a stored size is from the Kubernetes source. Only that source knows the UIDs of workloads.
func isFromKubernetesSource(stored model.Service) bool { return stored.Workload.GetUid() != "" }

func (r *stateReader) isImporting() bool { return !r.importUntil.IsZero() }

// beginImportIfNeeded begins an import in two cases: nothing is stored, or only the Kubernetes source has stored sizes, and those do not
// reach back to begin.
func (r *stateReader) beginImportIfNeeded(ctx context.Context, begin time.Time) error {
	isEmpty := !r.catalog.anyStored(func(s model.Service) bool { return s.Name != "" })
	// isOwn matches the sizes that this source has stored.
	isOnlyWatched := r.catalog.anyStored(isFromKubernetesSource) && !r.catalog.anyStored(r.catalog.isOwn)
	if !isEmpty && !isOnlyWatched {
		return nil
	}
	var stored []*service
	for name, s := range r.catalog.getPresent().services {
		if isFromKubernetesSource(r.catalog.size(name)) {
			stored = append(stored, s)
		}
	}
	// Sample the services with the oldest pods, as their stored sizes are the most likely to reach back far.
	slices.SortFunc(stored, func(a, b *service) int {
		return cmp.Or(a.workload.oldestPod.Compare(b.workload.oldestPod), cmp.Compare(a.Name, b.Name))
	})
	var names []string
	for _, s := range stored[:min(len(stored), servicesForImport)] {
		names = append(names, s.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	until, err := r.store.sizesBegin(ctx, names, begin)
	if err == nil && until.After(begin) {
		r.importUntil = until
		r.catalog.beginImport()
	}
	return err
}

// endImport ends an import, and stores pendingPast, the past sizes of the services that another source reports. The sizes of this source's
// own services stay in pendingSizes, which the caller stores next.
func (r *stateReader) endImport(ctx context.Context) error {
	if !r.isImporting() {
		return nil
	}
	var own []model.Service
	for _, row := range r.pendingSizes {
		// When both sources start together, the Kubernetes source may begin to report a service (isForeign) while its history is being
		// read. The rows that this source has collected for the service so far then count as past sizes.
		if row.Source == r.catalog.source && r.catalog.isForeign(r.catalog.size(row.Name)) {
			r.pendingPast = append(r.pendingPast, row)
		} else {
			own = append(own, row)
		}
	}
	r.pendingSizes = own
	r.pendingPast = slices.DeleteFunc(r.pendingPast, func(row model.Service) bool {
		stored := r.catalog.size(row.Name) // The Kubernetes source may not report this container, and it must not appear now.
		return !stored.Exists() || !isFromKubernetesSource(stored) || !model.SameWorkload(stored.Workload, row.Workload)
	})
	r.unannounced = oldestOfEach(slices.Concat(r.pendingPast, r.pendingSizes))
	// Storing sizes makes the server evaluate their services. If the usage has been read by now (usageCaughtUp is set), that is already the
	// first of the two evaluations of announceImport.
	r.isAnnounced = r.usageCaughtUp.Load() != nil
	if len(r.pendingPast) > 0 {
		ctx, cancel := context.WithTimeout(ctx, maxHistoryWait)
		defer cancel()
		if err := r.store.savePast(ctx, r.pendingPast); err != nil {
			return err
		}
	}
	r.pendingPast, r.importUntil = nil, time.Time{}
	r.catalog.endImport()
	return nil
}

// announceImport has the server evaluate the imported services twice: when their usage has been read, and again after sampleDelay. The last
// minutes of usage are written as raw samples, which an evaluation sees only after that delay.
func (r *stateReader) announceImport(ctx context.Context) error {
	usageCaughtUp := r.usageCaughtUp.Load()
	if len(r.unannounced) == 0 || usageCaughtUp == nil {
		return nil
	}
	isComplete := time.Since(*usageCaughtUp) > sampleDelay
	if r.isAnnounced && !isComplete {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := r.store.announce(ctx, r.unannounced); err != nil {
		return err
	}
	r.isAnnounced = true
	if isComplete {
		r.unannounced = nil
	}
	return nil
}

func oldestOfEach(rows []model.Service) []model.Service {
	oldest := map[string]model.Service{}
	for _, row := range rows {
		if other, ok := oldest[row.Name]; !ok || row.Time.Before(other.Time) {
			oldest[row.Name] = row
		}
	}
	return slices.Collect(maps.Values(oldest))
}

func namesOf(rows []model.Service) []string {
	names := map[string]bool{}
	for _, row := range rows {
		names[row.Name] = true
	}
	return slices.Sorted(maps.Keys(names))
}

func byTime(a, b model.Service) int { return a.Time.Compare(b.Time) }
