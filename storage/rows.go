package storage

import (
	"github.com/tidemark-project/tidemark/internal/model"
)

// These are the rows that Tidemark's server reads and writes. A service is one container of a workload, and its size is its requests and
// replicas. An evaluation computes a recommended size from the service's history. A signal is an event, such as an OOM kill, that causes an
// evaluation at once.

// Service is a size that a service got. Name and Size are required, and 0 replicas mean that the service is deleted, unless it
// is Asleep, which means scaled to zero. Labels, Limits, Workload, Origin (who set the size), Source (who reports it), Conflict (set if
// several workloads have the name) and ConflictReporter are optional, and mean the same as in tidemarkv1.Allocation.
//
// In a write, Time is when the service got the size, by default now. In a read, it is when the row was stored.
type Service = model.Service

// Sample is the Value of a Metric, such as "memory_resident_bytes", for one Replica of a Service at a Time.
type Sample = model.Sample

// Setting is a recommender.Setting, which it embeds, for a Service. It says how much memory the program in the container, such as a JVM, is
// configured to use.
type Setting = model.Setting

// Advice is a recommender.Advice, which it embeds, for a Service. It is the size that an external recommender proposes.
type Advice = model.Advice

// History is the input of an evaluation. It embeds recommender.History, and adds the Labels, Workload and Conflict of the newest
// [Service] row. SizeArrival and SignalArrival are when the newest size and signal were stored.
//
// Its method AddChange takes the sizes, oldest first, and sets Changes, Current and Limits.
type History = model.History

// Arrival is the Time at which the newest signal of a Service was stored.
type Arrival = model.Arrival

// Change is a Recommendation to store, also Encoded as protobuf. Deleted marks the deletion of its service.
type Change = model.Change

// Record is the latest stored [Change] of a Service: its Revision, Encoded and Deleted. Encoded is valid only until the function
// that receives the record returns.
type Record = model.Record

// Past is the Current and the Recommended size of a service from a Time until its next recommendation. A Recommended size without
// replicas means that the service was deleted.
type Past = model.Past

// Health tells whether usage is up to date. UsageTime is the time of the newest usage, and zero without any. ViewError is why the
// last aggregation of samples failed, if it did.
type Health = model.Health
