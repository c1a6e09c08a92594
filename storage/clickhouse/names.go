package clickhouse

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file puts the names of services into queries.

// namesPerQuery bounds the memory of a query.
const namesPerQuery = 500

// hasValidName is ValidName in SQL.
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

// nameList returns valid names, which have no line breaks, as the right side of IN. ClickHouse takes about 4 ms to analyse 500
// literals in each query, so the names are one string.
func nameList(names []string) string {
	if len(names) == 1 {
		return "[" + quoteText(names[0]) + "]"
	}
	return `splitByChar('\n', ` + quoteText(strings.Join(names, "\n")) + ")"
}

// selectPlace begins a query about valid names, which it calls names. Its first column is the place of a row's service among them,
// which is cheaper than the name to send with each of half a million rows.
func selectPlace(names []string) string {
	return "WITH " + nameList(names) + " AS names SELECT " + placeAmong(names)
}

// placeAmong returns the SQL for that place. A single service is often one that somebody waits for, and each function takes time to plan.
func placeAmong(names []string) string {
	if len(names) == 1 {
		return "toUInt32(0)"
	}
	return "CAST(transform(service, names, range(length(names)), 0), 'UInt32')"
}

// maxListBytes lets a list of names fit twice into ClickHouse's default max_query_size of 256 KiB.
const maxListBytes = 120 << 10

// oneOf is the condition that a row is about one of the services, or about any if none is named. If the names do not fit into a
// query, it also selects the services between them.
func oneOf(services []string) string {
	if len(services) == 0 {
		return "true"
	}
	if list := quoteTexts(services); len(list) <= maxListBytes {
		return "service IN (" + list + ")"
	}
	return "service BETWEEN " + quoteText(slices.Min(services)) + " AND " + quoteText(slices.Max(services))
}

// only drops what oneOf has selected beyond the services.
func only[V any](services []string, found map[string]V) map[string]V {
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
