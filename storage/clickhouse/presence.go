package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// presence says which services of a batch have rows in the tables where most have none.
type presence struct {
	signals, trouble, settings, advice, discards []string
	// settledRows counts the signals and the trouble before signalsSettledAt.
	settledRows map[string]int
}

// readPresence asks all these tables in one query. The queries that summarize their rows cost ClickHouse more to plan than that,
// even when there is nothing to summarize.
//
// If a table is missing or forbidden, all services count as present everywhere, so that the read of each table meets its own error.
func (db *DB) readPresence(ctx context.Context, services []string, now time.Time) (presence, error) {
	p := presence{settledRows: map[string]int{}}
	settled := "countIf(ts < " + instant(signalsSettledAt(now)) + ")"
	tables := []struct {
		name, count string
		services    *[]string
	}{
		{"recommendation_signals", settled, &p.signals},
		{"service_trouble", settled, &p.trouble},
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
		table   uint8
		service string
		rows    int64
	)
	sql := "WITH " + nameList(services) + " AS names " + strings.Join(selects, " UNION ALL ")
	err := db.scan(ctx, sql, func() {
		*tables[table].services = append(*tables[table].services, service)
		if rows > 0 {
			p.settledRows[service] += int(rows)
		}
	}, &table, &service, &rows)
	if errors.Is(err, ErrSetup) {
		return presence{services, services, services, services, services, nil}, nil
	} else if err != nil {
		return presence{}, err
	}
	p.advice = validNames(p.advice) // each once, or the list may not fit into a query
	return p, nil
}
