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

// An agent makes a change every second by default, and a source then reports the new size. Nobody waits for that news, so such sizes
// share their inserts. All other sizes are stored at once, and so are those of a request that says it is urgent.

const (
	// sizesInterval leaves time for the insert within the ten seconds after which agents give up. It must not get shorter: the API
	// promises that a call with a deadline of eight seconds does not wait.
	sizesInterval = 6 * time.Second
	promptSizes   = 5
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

// saveShared is saveSizes for the rows of a request. It may wait for others until somebody wants the lock of its services.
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

// confirmsRoutineTarget reports whether a row says nothing but that a service has got a target which was no rescue.
func (s *Service) confirmsRoutineTarget(row model.Service) bool {
	if _, isOnlyResized := s.repeats.recall(row); !isOnlyResized {
		return false // It may bring a hold.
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

// hurrySizes has the waiting sizes of some services stored now, so that their signals are evaluated with them.
func (s *Service) hurrySizes(ctx context.Context, services []string) {
	ctx, cancel := context.WithTimeout(ctx, hurryTimeout)
	defer cancel()
	if lock, err := s.locks.lock(ctx, services...); err == nil {
		lock.unlock()
	}
}
