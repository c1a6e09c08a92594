package clickhouse

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Any program may write to service_allocations, the table of the services' requests and replicas, so a row can have an invalid name or an
// impossible size. Reads skip such services, or treat the amount as unknown. This file finds those rows, so that the server and `tidemark
// schema check` can tell the user.

// renameService is the remedy for an invalid name. A row with 0 replicas deletes a service.
const renameService = "write it under a valid name, and a row with 0 replicas for this one"

// allocationFaults are what can be wrong with the newest row of a service. Only the first that applies is reported.
var allocationFaults = []struct{ condition, text string }{
	{"service = ''", "is skipped because its name is empty: " + renameService},
	{"NOT isValidUTF8(service)", "is skipped because its name is not valid UTF-8: " + renameService},
	{
		fmt.Sprint("lengthUTF8(service) > ", model.MaxNameLength),
		fmt.Sprintf("is skipped because its name is longer than %d characters: %s", model.MaxNameLength, renameService),
	},
	{`match(service, '\\p{Cc}')`, "is skipped because its name has control characters: " + renameService},
	{
		fmt.Sprintf("memory_bytes != 0 AND memory_bytes NOT BETWEEN %d AND %d", model.MinMemoryBytes, size.MaxMemoryBytes),
		"has a memory request that is out of range and counts as unknown: write memory_bytes in bytes, at least 1 MiB",
	},
	{
		fmt.Sprint("cpu_millis > ", size.MaxCPUMillis),
		fmt.Sprint("has a CPU request that is out of range and counts as unknown: write cpu_millis in millicores, at most ", size.MaxCPUMillis),
	},
	{
		fmt.Sprint("replicas > ", size.MaxReplicas),
		fmt.Sprint("has a replica count that is out of range: write at most ", size.MaxReplicas),
	},
}

// Skipped returns a sentence for each reason why services are skipped or their sizes cannot be used, with an example and a count.
// It reads no labels, so it is cheap enough to call every minute.
func (db *DB) Skipped(ctx context.Context) ([]string, error) {
	// fault is the SQL for the number of a row's first fault in allocationFaults, counted from 1, or 0 if the row has none.
	var cases strings.Builder
	for i, fault := range allocationFaults {
		fmt.Fprintf(&cases, "%s, %d, ", fault.condition, i+1)
	}
	fault := "multiIf(" + cases.String() + "0)"
	// ClickHouse keeps the lowest and highest amounts of each service in a projection, which is cheap to read. The subquery gives these
	// extremes the names of the real columns, so that fault applies to them. That rules out the services that have never had a fault, and
	// the newest row is read only of the others.
	suspects := fmt.Sprintf(`service IN (SELECT service FROM (
			SELECT service, cpu AS cpu_millis, most AS replicas, arrayJoin([high, low]) AS memory_bytes FROM (
				SELECT service, max(cpu_millis) AS cpu, max(replicas) AS most, max(memory_bytes) AS high, minIf(memory_bytes, memory_bytes > 0) AS low
				FROM %s GROUP BY service))
		WHERE %s > 0)`, db.table("service_allocations"), fault)
	sql := fmt.Sprintf("SELECT %s AS fault, count(), substring(min(service), 1, 1024) FROM (%s) WHERE replicas > 0 AND fault > 0 GROUP BY fault ORDER BY fault",
		fault, db.newestRows("service, cpu_millis, memory_bytes, replicas", suspects, "true"))
	var (
		sentences []string
		kind      uint8
		count     uint64
		example   string
	)
	err := db.scan(ctx, sql, func() {
		sentences = append(sentences, describeServices(example, int(count))+" in service_allocations "+allocationFaults[kind-1].text)
	}, &kind, &count, &example)
	// Rows that were stored while ClickHouse's clock was ahead hide later ones. DB.Services tries to repair that, and leaves its error
	// here.
	if failure := db.supersedeFailure.Load(); failure != nil && *failure != nil {
		sentences = append(sentences, "sizes in service_allocations are dated in the future and hide those that are written after them, "+
			"because the server cannot replace them: "+(*failure).Error())
	}
	return sentences, err
}

// describeServices names one of several services in a message. Anybody may have written the name, so it is quoted and shortened.
func describeServices(example string, count int) string {
	text := "service " + strconv.Quote(example)
	if len(example) > model.MaxNameLength {
		text = fmt.Sprintf("service %.60q...", example)
	}
	if count > 1 {
		text += fmt.Sprintf(" (and %d more)", count-1)
	}
	return text
}

// SignalKinds returns the metrics whose samples count as signals, which cause an evaluation at once. It returns none if the user may not
// see the view that names them.
func (db *DB) SignalKinds(ctx context.Context) (kinds []string, err error) {
	found, err := db.inspect(ctx)
	for kind := range strings.SplitSeq(found.signalKinds(), ", ") {
		kinds = append(kinds, strings.Trim(kind, "'"))
	}
	return kinds, err
}
