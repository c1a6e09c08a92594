package ingest

import (
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// By default an agent makes one change every second, and a source then reports the new size. To insert each of those rows alone would be
// costly, and nobody waits for them. So this file lets such calls wait a few seconds and share one insert. All other sizes are stored at
// once, and so are those of a request that says it is urgent.

const (
	// sizesInterval is the time between two shared inserts. It leaves time for the insert within the ten seconds after which agents give
	// up. It must not get shorter: the API promises that a call with a deadline of eight seconds does not wait.
	sizesInterval = 6 * time.Second
	// promptSizes is how many inserts after a quiet time are made without a wait.
	promptSizes = 5
	// callsPerInsert is the number of changes that an agent can have under way, each of which may wait for its own call.
	callsPerInsert = 8
	// maxSharedSizes is the size of a request from which it does not wait, as its source probably has more to send.
	maxSharedSizes = 50
	// hurryTimeout is how long a signal waits for the size of its service that is being stored.
	hurryTimeout = time.Second
)

func (s *Service) newSizeWriter() *gather.Writer[model.Service] {
	return &gather.Writer[model.Service]{
		Tick: gather.NewTick(sizesInterval, promptSizes), Store: s.saveSizes, Full: callsPerInsert, Enough: 3, IsOutage: clickhouse.IsOutage,
	}
}

// saveShared stores the rows of a request like saveSizes. If they only confirm routine targets, it waits for other calls to share the
// insert. It stops waiting when another call needs the lock of its services.
func (s *Service) saveShared(ctx context.Context, rows []model.Service, request *tidemarkv1.WriteSizesRequest, lock *serviceLock) error {
	if len(rows) == 0 {
		return nil
	}
	hasNews := slices.ContainsFunc(rows, func(row model.Service) bool { return !s.confirmsRoutineTarget(row) })
	if request.GetUrgent() || hasNews || len(request.GetAllocations()) >= maxSharedSizes {
		return s.saveSizes(ctx, rows)
	}
	return s.sizeWriter.Write(ctx, gather.Call[model.Service]{Items: rows, Weight: 1, Hurry: lock.wanted})
}

// confirmsRoutineTarget reports whether a row says only that a service has reached its published target, and that target was not an urgent
// raise (a rescue).
func (s *Service) confirmsRoutineTarget(row model.Service) bool {
	if _, isOnlyResized := s.repeats.recall(row); !isOnlyResized {
		return false // Its labels may have changed, and may set a hold.
	}
	latest, err := s.worker.State.Get(row.Name)
	if err != nil {
		return false
	}
	if model.IsRescue(latest) {
		return false // The next kill may follow within seconds, whereas it takes further scrapes to see that CPU is still short.
	}
	return model.SizeFromAPI(latest.GetTarget()) == row.Size && model.LimitsFromAPI(latest.GetTargetLimits()) == row.Limits
}

// flushWaitingSizes makes the calls that wait with sizes of these services store them now, so that their signals are evaluated with the new
// sizes. Asking for the lock of the services is what ends that wait.
func (s *Service) flushWaitingSizes(ctx context.Context, services []string) {
	ctx, cancel := context.WithTimeout(ctx, hurryTimeout)
	defer cancel()
	if lock, err := s.locks.lock(ctx, services...); err == nil {
		lock.unlock()
	}
}
