package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// presence lists which services of a batch have rows in the tables that are empty for most services. Only those services are then read from
// each table.
type presence struct {
	// Each field names the services that have such rows. Signals are events such as OOM kills, and incidents are events such as crashes.
	// Settings are the memory settings of programs such as a JVM. Advice comes from external recommenders. Discards are periods whose input
	// a person has declared wrong.
	signals, incidents, settings, advice, discards []string
	// oldRows is each service's number of signals and incidents before signalsCutoff, about nine days ago. Rows that old are cached, and a
	// different number shows that the cache is outdated.
	oldRows map[string]int
}

// readPresence asks all these tables in one query. That is cheaper than the queries that read and summarize their rows, which take
// ClickHouse longer to plan even if they find nothing.
//
// If a table is missing or forbidden, all services count as present in all tables. The read of each table then handles its own error.
func (db *DB) readPresence(ctx context.Context, services []string, now time.Time) (presence, error) {
	p := presence{oldRows: map[string]int{}}
	countOld := "countIf(ts < " + timeSQL(signalsCutoff(now)) + ")"
	tables := []struct {
		name, count string    // count is the SQL for the number that is added to oldRows
		services    *[]string // the field of p to fill
	}{
		{"recommendation_signals", countOld, &p.signals},
		{"service_trouble", countOld, &p.incidents}, // the table of incidents
		{"service_settings", "0", &p.settings},
		{"service_advice", "0", &p.advice},
		{"service_group_advice", "0", &p.advice},
		{"signal_discards", "0", &p.discards},
	}
	selects := make([]string, len(tables))
	for i, table := range tables {
		selects[i] = fmt.Sprintf("SELECT %d, service, toInt64(%s) FROM %s WHERE service IN names GROUP BY service", i, table.count, db.table(table.name))
	}
	var (
		table   uint8 // an index into tables
		service string
		rows    int64
	)
	sql := "WITH " + nameList(services) + " AS names " + strings.Join(selects, " UNION ALL ")
	err := db.scan(ctx, sql, func() {
		*tables[table].services = append(*tables[table].services, service)
		if rows > 0 {
			p.oldRows[service] += int(rows)
		}
	}, &table, &service, &rows)
	if errors.Is(err, ErrSetup) {
		return presence{services, services, services, services, services, nil}, nil
	} else if err != nil {
		return presence{}, err
	}
	p.advice = validNames(p.advice) // Remove duplicates: both tables of advice add to this list, which has to fit into a query.
	return p, nil
}
