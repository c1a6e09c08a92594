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

// A size is the requests and replicas of a service, which is one container of a workload. An agent resizes the pods to the target that the
// server has published. A source watches the cluster, and reports each new size to the server, which stores it as a row in ClickHouse.
//
// By default an agent makes one change every second, and to insert each of those rows alone would be costly. A row that only confirms a
// routine change is not needed at once. So the call that reports it blocks for a few seconds, and shares one insert with other such calls.
// All other sizes are stored at once, and so are those of a request that says it is urgent.

const (
	// sizesInterval is the time between two shared inserts. A call waits only if its deadline leaves this time plus three seconds for the
	// insert, which makes nine seconds. That sum has to be below the ten seconds after which agents give up, or their calls would never
	// wait. It has to be above eight seconds, as the API promises that a call with such a deadline does not wait.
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
	// Each call has the Weight 1, so Full is the number of waiting calls that start the insert early. An insert with fewer than Enough rows
	// was not worth the wait. The writer then stops waiting for a while, so that a lone caller is not slowed down.
	return &gather.Writer[model.Service]{
		Tick: gather.NewTick(sizesInterval, promptSizes), Store: s.saveSizes, Full: callsPerInsert, Enough: 3, IsOutage: clickhouse.IsOutage,
	}
}

// saveShared stores the rows of a request and enqueues their services for an evaluation. If the rows only say that agents have applied
// ordinary changes, it waits for other calls to share the insert. The caller holds the lock of these services meanwhile, so the wait ends
// when another call asks for that lock (lock.wanted).
func (s *Service) saveShared(ctx context.Context, rows []model.Service, request *tidemarkv1.WriteSizesRequest, lock *serviceLock) error {
	if len(rows) == 0 {
		return nil
	}
	hasUnexpectedRow := slices.ContainsFunc(rows, func(row model.Service) bool { return !s.confirmsRoutineTarget(row) })
	if request.GetUrgent() || hasUnexpectedRow || len(request.GetAllocations()) >= maxSharedSizes {
		return s.saveSizes(ctx, rows)
	}
	return s.sizeWriter.Write(ctx, gather.Call[model.Service]{Items: rows, Weight: 1, Hurry: lock.wanted})
}

// confirmsRoutineTarget reports whether a row says only that a service has reached its published target, and that target was not an urgent
// raise (a rescue).
func (s *Service) confirmsRoutineTarget(row model.Service) bool {
	// s.repeats caches the last stored row of each service. recall succeeds if the new row differs from that only in size and limits.
	if _, isOnlyResized := s.repeats.recall(row); !isOnlyResized {
		return false // More than the size may have changed, such as a label that stops all changes.
	}
	latest, err := s.worker.State.Get(row.Name)
	if err != nil {
		return false
	}
	if model.IsRescue(latest) {
		// After an OOM kill, the next one may follow within seconds, and must be judged by the new size. A raise of CPU for sudden load is
		// urgent too, but is no rescue, and its row may wait: it takes further scrapes anyway to see that CPU is still short.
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
