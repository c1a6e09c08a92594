package clickhouse

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file puts the names of services into queries.
//
// A service is one container of one workload, and its name is the column service of most tables. A name is valid if it is UTF-8 without
// control characters, and neither empty nor too long.

// namesPerQuery bounds the memory of a query.
const namesPerQuery = 500

// hasValidName is the SQL condition that the column service holds a valid name. It has to agree with model.ValidName.
var hasValidName = fmt.Sprintf(`isValidUTF8(service) AND lengthUTF8(service) BETWEEN 1 AND %d AND NOT match(service, '\\p{Cc}')`, model.MaxNameLength)

// validNames returns the valid names, sorted and each once. An invalid one may be too long for a query.
func validNames(names []string) []string {
	valid := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !model.ValidName(name) })
	slices.Sort(valid)
	return slices.Compact(valid)
}

// nameBatches splits the valid names into lists that each fit into a query, also if every character has to be escaped.
func nameBatches(names []string) [][]string {
	var batches [][]string
	for rest := validNames(names); len(rest) > 0; {
		count, bytes := 0, 0
		for count < min(len(rest), namesPerQuery) && bytes < maxListBytes {
			bytes += len(quoteText(rest[count])) + len(", ")
			count++
		}
		batches, rest = append(batches, rest[:count:count]), rest[count:]
	}
	return batches
}

// nameList returns SQL for the right side of IN. The names must be valid, and so have no line breaks. They are sent as one string that
// ClickHouse splits, because it takes about 4 ms to analyse 500 separate literals in each query.
func nameList(names []string) string {
	if len(names) == 1 {
		return "[" + quoteText(names[0]) + "]"
	}
	return `splitByChar('\n', ` + quoteText(strings.Join(names, "\n")) + ")"
}

// selectPosition returns the beginning of a query: "WITH [...] AS names SELECT position". The rest of the query can refer to the list as
// names. The first column is the index of the row's service in that list. With half a million rows, sending the index is cheaper than
// sending the name.
func selectPosition(names []string) string {
	return "WITH " + nameList(names) + " AS names SELECT " + positionAmong(names)
}

// positionAmong returns the SQL for the index of a row's service in names. The query has to define the list names, as selectPosition does.
// For a single service the index is a constant. Such a query often follows an OOM kill, so it has to be fast, and each SQL function adds to
// the time that ClickHouse needs to analyse it.
func positionAmong(names []string) string {
	if len(names) == 1 {
		return "toUInt32(0)"
	}
	return "CAST(transform(service, names, range(length(names)), 0), 'UInt32')"
}

// maxListBytes lets a list of names fit twice into ClickHouse's default max_query_size of 256 KiB.
const maxListBytes = 120 << 10

// oneOf returns the SQL condition that a row belongs to one of the services. Without services, it is true for all rows. If the names do not
// fit into a query, it selects the whole range from the first name to the last, and the caller filters with keepOnly.
func oneOf(services []string) string {
	if len(services) == 0 {
		return "true"
	}
	if list := quoteTexts(services); len(list) <= maxListBytes {
		return "service IN (" + list + ")"
	}
	return "service BETWEEN " + quoteText(slices.Min(services)) + " AND " + quoteText(slices.Max(services))
}

// keepOnly returns the entries of the given services, or all entries if none is given. It removes what oneOf has selected in excess.
func keepOnly[V any](services []string, found map[string]V) map[string]V {
	if len(services) == 0 {
		return found
	}
	kept := make(map[string]V, len(services))
	for _, service := range services {
		if value, ok := found[service]; ok {
			kept[service] = value
		}
	}
	return kept
}
