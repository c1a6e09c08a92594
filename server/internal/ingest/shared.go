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
	// callsPerInsert is how many waiting calls start the insert early. An agent has at most that many changes under way, so no more calls
	// would come.
	callsPerInsert = 8
	// maxSharedSizes is the number of sizes from which a request does not wait, as its source probably has more to send.
	maxSharedSizes = 50
	// hurryTimeout is how long a signal, such as an OOM kill, waits until a pending size of its service is stored.
	hurryTimeout = time.Second
)

func (s *Service) newSizeWriter() *gather.Writer[model.Service] {
	// After an insert with fewer than Enough rows, the writer stops waiting for a while, so that a lone caller is not slowed down.
	return &gather.Writer[model.Service]{
		Tick: gather.NewTick(sizesInterval, promptSizes), Store: s.saveSizes, Full: callsPerInsert, Enough: 3, IsOutage: clickhouse.IsOutage,
	}
}

// saveShared stores the rows of a request and enqueues their services. If the rows only say that agents have applied ordinary changes, it
// waits for other calls to share the insert. It stops waiting when another call needs the lock of its services.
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
		return false // More than the size may have changed, such as a label that stops all changes.
	}
	latest, err := s.worker.State.Get(row.Name)
	if err != nil {
		return false
	}
	if model.IsRescue(latest) {
		// After an OOM kill, the next one may follow within seconds, and must be judged by the new size. Temporary CPU can wait,
		// because it takes further scrapes to see that CPU is still short.
		return false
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
