package ingest

import (
	"cmp"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// This file validates the items of a write request. An invalid item is rejected alone, and the other items of the request are stored.
//
// The items are samples, slots (ten minutes of summarized usage), memory settings (such as Redis' maxmemory) and allocations (the size of a
// service). The scope is the set of tenants whose services the caller's token may write.

const (
	maxConflictLength = 2000
	maxSlotAge        = 600 * 24 * time.Hour // ClickHouse lets one insert write to 100 partitions, and each holds a week
)

// split returns the items that pass a check and are in the scope, and a rejection for each of the others.
func split[T interface{ GetService() string }](
	tenants *scope.Scope, items []T, check func(T) error,
) (valid []T, rejections []*tidemarkv1.Rejection) {
	valid = make([]T, 0, len(items))
	for i, item := range items {
		if err := cmp.Or(check(item), tenants.Check(item.GetService())); err != nil {
			rejections = append(rejections, newRejection(i, len(items), err))
		} else {
			valid = append(valid, item)
		}
	}
	return valid, rejections
}

// newRejection returns the rejection of the item at an index. items is the length of the request: the message is shortened so that a
// response can hold a rejection for every item.
func newRejection(index, items int, err error) *tidemarkv1.Rejection {
	return &tidemarkv1.Rejection{Index: int32(index), Message: phrase.Shorten(err.Error(), page.MaxBytes/items)}
}

func checkSample(s *tidemarkv1.Sample) error {
	if s.GetMetric() == "" {
		return fmt.Errorf("metric is missing: write one such as memory_resident_bytes")
	}
	return cmp.Or(
		checkService(s.GetService()), checkText("replica", s.GetReplica(), model.MaxNameLength), checkText("metric", s.GetMetric(), model.MaxNameLength),
		checkTime("sample_time", s.GetSampleTime()), checkRange("value", s.GetValue(), size.MaxMemoryBytes),
	)
}

func checkSlot(s *tidemarkv1.UsageSlot) error {
	start := s.GetStartTime().AsTime()
	if age := time.Since(start); age > maxSlotAge || age < -recommender.SlotLength || !start.Truncate(recommender.SlotLength).Equal(start) {
		return fmt.Errorf("start_time is %s: write a multiple of ten minutes within the last 600 days", start.Format(time.RFC3339))
	}
	return cmp.Or(
		checkService(s.GetService()),
		checkRange("cpu_millis", s.GetCpuMillis(), size.MaxCPUMillis),
		checkRange("cpu_peak_millis", s.GetCpuPeakMillis(), size.MaxCPUMillis),
		checkRange("cpu_total_millis", s.GetCpuTotalMillis(), size.MaxCPUMillis*math.MaxUint16),
		checkRange("cpu_replicas", s.GetCpuReplicas(), math.MaxUint16),
		checkRange("cpu_throttled_seconds", s.GetCpuThrottledSeconds(), math.MaxUint16),
		checkRange("memory_bytes", s.GetMemoryBytes(), size.MaxMemoryBytes),
		checkRange("memory_replicas", s.GetMemoryReplicas(), math.MaxUint16),
		checkRange("page_cache_bytes", s.GetPageCacheBytes(), size.MaxMemoryBytes),
	)
}

func checkSetting(s *tidemarkv1.MemorySetting) error {
	if s.GetEngine() == "" || s.GetName() == "" {
		return fmt.Errorf("engine or name is missing: write both, such as Redis and maxmemory")
	}
	return cmp.Or(
		checkService(s.GetService()), checkTime("change_time", s.GetChangeTime()),
		checkText("engine", s.GetEngine(), model.MaxNameLength), checkText("name", s.GetName(), model.MaxNameLength),
		checkRange("bytes", s.GetBytes(), size.MaxMemoryBytes), checkBytes("bytes", s.GetBytes()),
		checkRange("floor_bytes", s.GetFloorBytes(), size.MaxMemoryBytes), checkBytes("floor_bytes", s.GetFloorBytes()),
		checkRange("limit_bytes", s.GetLimitBytes(), size.MaxMemoryBytes), checkBytes("limit_bytes", s.GetLimitBytes()),
		checkRange("beside_bytes", s.GetBesideBytes(), size.MaxMemoryBytes), checkRange("base_bytes", s.GetBaseBytes(), size.MaxMemoryBytes),
	)
}

func checkAllocation(tenants *scope.Scope, a *tidemarkv1.Allocation) error {
	if replicas := a.GetSize().GetReplicas(); a.GetAsleep() && replicas != 0 {
		return fmt.Errorf("asleep is set, but size.replicas is %d: write 0 replicas, or leave asleep out", replicas)
	}
	w := a.GetWorkload()
	return cmp.Or(
		checkService(a.GetService()), CheckSize(a.GetSize(), a.GetLimits()), checkTime("change_time", a.GetChangeTime()),
		checkWorkload(tenants, w), tenants.CheckName(a.GetSource()),
		checkText("source", a.GetSource(), model.MaxNameLength), checkText("conflict", a.GetConflict(), maxConflictLength),
		checkText("conflict_reporter", a.GetConflictReporter(), model.MaxNameLength),
		checkText("workload.cluster", w.GetCluster(), model.MaxNameLength), checkText("workload.namespace", w.GetNamespace(), model.MaxNameLength),
		checkText("workload.kind", w.GetKind(), model.MaxNameLength), checkText("workload.name", w.GetName(), model.MaxNameLength),
		checkText("workload.container", w.GetContainer(), model.MaxNameLength), checkText("workload.uid", w.GetUid(), model.MaxNameLength),
	)
}

// CheckSize returns an error if an amount is out of range, or a limit is below its request.
func CheckSize(s *tidemarkv1.Size, l *tidemarkv1.Limits) error {
	return cmp.Or(
		checkRange("size.cpu_millis", s.GetCpuMillis(), size.MaxCPUMillis),
		checkRange("size.memory_bytes", s.GetMemoryBytes(), size.MaxMemoryBytes),
		checkRange("size.replicas", s.GetReplicas(), size.MaxReplicas),
		checkLimit("limits.cpu_millis", int64(l.GetCpuMillis()), int64(s.GetCpuMillis()), size.MaxCPUMillis),
		checkLimit("limits.memory_bytes", l.GetMemoryBytes(), s.GetMemoryBytes(), size.MaxMemoryBytes),
		checkBytes("size.memory_bytes", s.GetMemoryBytes()), checkBytes("limits.memory_bytes", l.GetMemoryBytes()),
	)
}

func checkLimit(field string, limit, request, most int64) error {
	if limit > 0 && limit < request {
		return fmt.Errorf("%s is %d, below the request of %d: write at least that, or 0 for no limit", field, limit, request)
	}
	return checkRange(field, limit, most)
}

// checkBytes refuses an amount of memory that is so small that its writer probably meant MiB or GiB.
func checkBytes(field string, bytes int64) error {
	if bytes > 0 && bytes < 1<<20 {
		return fmt.Errorf("%s is %d, below 1 MiB: write it in bytes", field, bytes)
	}
	return nil
}

func checkService(name string) error {
	if name == "" {
		return fmt.Errorf("service is missing: write tenant/name, such as prod/orders-db")
	}
	return checkText("service", name, model.MaxNameLength)
}

func checkText(field, text string, most int) error {
	isTooLong := len(text) > most && utf8.RuneCountInString(text) > most // Counting runes is slower, and rarely needed.
	if isTooLong || model.HasControl(text) {
		return fmt.Errorf("%s is %.40q: write at most %d characters, without control characters", field, text, most)
	}
	return nil
}

func checkRange[N int32 | int64 | float64](field string, value N, most int64) error {
	if value >= 0 && float64(value) <= float64(most) { // false for NaN
		return nil
	}
	return fmt.Errorf("%s is %v: write a number from 0 to %d", field, value, most)
}

func checkTime(field string, t *timestamppb.Timestamp) error {
	if year := t.AsTime().Year(); t != nil && (year < 2000 || year > 2100) {
		return fmt.Errorf("%s is in the year %d: write the actual time, or leave it out for now", field, year)
	}
	return nil
}
