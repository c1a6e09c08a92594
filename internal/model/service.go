package model

import (
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Service is one stored size of a service, with its labels and its workload. A service is one container of a workload, with all its
// replicas. Each value is a row in the database, written for a source: the component that reports the workload. The API calls such a row an
// allocation.
type Service struct {
	Name   string
	Size   size.Size // without replicas the service is gone, unless it is Asleep
	Labels map[string]string
	// Time is when the service got the size. In a write, zero means now. In a row that storage's method Services returns, it is instead
	// when the size became known.
	Time time.Time
	// DatedAhead says that the size was stored while ClickHouse's clock was ahead, so that its time is in the future. Until the size is
	// stored again, it always seems brand new, and the wait that follows each change never ends. Storage's methods Services and NewestSizes
	// set it.
	DatedAhead bool

	Limits   size.Limits
	Workload *tidemarkv1.Workload // nil if no source has reported it
	Origin   recommender.Origin   // whether the owner has set the size, or new pods fell back to their template; empty otherwise
	Source   string               // the component that reports the service's sizes
	Conflict string               // names the workloads if several map to this service
	Asleep   bool                 // it has no replicas but still exists

	// ConflictReporter is who has found the Conflict, if that is between two sources. Some stored rows have it only in the text of the
	// Conflict, so read it with the method Reporter.
	ConflictReporter string
}

// Exists reports whether the service has replicas or is asleep.
func (s *Service) Exists() bool { return s.Size.Replicas > 0 || s.Asleep }

// HasDetails reports whether the service has anything that the table service_allocations has no column for.
func (s *Service) HasDetails() bool {
	return s.Limits.Known || s.Workload != nil || s.Origin != "" || s.Source != "" || s.Conflict != "" || s.Asleep
}

// Equal reports whether two rows say the same about a service, whatever their Time and Origin. All rows of a deleted service do.
func (s *Service) Equal(other Service) bool {
	if !s.Exists() && !other.Exists() {
		return true
	}
	hasSameSize := s.Size == other.Size && s.Limits == other.Limits && s.Asleep == other.Asleep
	hasSameWorkload := maps.Equal(s.Labels, other.Labels) && proto.Equal(s.Workload, other.Workload)
	hasSameSource := s.Source == other.Source && s.Reporter() == other.Reporter() && s.Conflict == other.Conflict
	return hasSameSize && hasSameWorkload && hasSameSource && s.DatedAhead == other.DatedAhead
}

// Precedes reports whether a row is dated before the first of some stored sizes, which are oldest first. It is false without any.
func Precedes(row Service, stored []recommender.Change) bool {
	return len(stored) > 0 && !row.Time.IsZero() && row.Time.UnixMilli() < stored[0].Time.UnixMilli()
}

var origins = map[tidemarkv1.SizeOrigin]recommender.Origin{
	tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER:    recommender.OriginOwner,
	tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE: recommender.OriginTemplate,
}

// ServiceFromAPI returns the row for an allocation. It cuts long labels and texts just as storage does when it reads a row, so that the
// result can be compared with a stored row.
func ServiceFromAPI(a *tidemarkv1.Allocation) Service {
	return Service{
		Name: a.GetService(), Size: SizeFromAPI(a.GetSize()), Limits: LimitsFromAPI(a.GetLimits()),
		Labels: UsableLabels(maps.Clone(a.GetLabels())), Workload: a.GetWorkload(), Origin: origins[a.GetOrigin()], Source: a.GetSource(),
		Conflict: ValidText(a.GetConflict(), MaxProblemLength), ConflictReporter: a.GetConflictReporter(), Asleep: a.GetAsleep(),
		Time: TimeFromAPI(a.GetChangeTime(), time.Time{}),
	}
}

// ServiceToAPI returns the allocation for a row.
func ServiceToAPI(s Service) *tidemarkv1.Allocation {
	return &tidemarkv1.Allocation{
		Service: s.Name, Size: SizeToAPI(s.Size), Limits: LimitsToAPI(s.Limits),
		Labels: s.Labels, Workload: s.Workload, Source: s.Source, Conflict: s.Conflict, ConflictReporter: s.ConflictReporter, Asleep: s.Asleep,
		Origin: OriginToAPI(s.Origin), ChangeTime: TimeToAPI(s.Time),
	}
}

// OriginToAPI returns the origin as the API has it.
func OriginToAPI(origin recommender.Origin) tidemarkv1.SizeOrigin {
	for converted, other := range origins {
		if other == origin {
			return converted
		}
	}
	return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
}

// MinMemoryBytes is the smallest memory request or limit. Lower values are probably not in bytes.
const MinMemoryBytes = 1 << 20

// AllocatedSize returns the size in a row of service_allocations. Requests that are out of range become 0, which means unknown.
func AllocatedSize(cpuMillis uint32, memoryBytes uint64, replicas uint32) size.Size {
	s := ValidSize(cpuMillis, memoryBytes, replicas)
	if s.MemoryBytes < MinMemoryBytes {
		s.MemoryBytes = 0
	}
	return s
}

// ValidSize returns the size for numbers from a table, which nothing has checked. Requests that are too large become 0, which means
// unknown, and the replicas are capped.
func ValidSize(cpuMillis uint32, memoryBytes uint64, replicas uint32) size.Size {
	s := size.Size{CPUMillis: int64(cpuMillis), Replicas: min(int64(replicas), size.MaxReplicas)}
	if s.CPUMillis > size.MaxCPUMillis {
		s.CPUMillis = 0
	}
	if memoryBytes <= uint64(size.MaxMemoryBytes) {
		s.MemoryBytes = int64(memoryBytes)
	}
	return s
}
