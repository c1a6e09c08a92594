package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// presence says which services of a batch have rows in the tables where most have none.
type presence struct {
	signals, trouble, settings, advice, discards []string
}

// readPresence asks all these tables in one query. The queries that summarize their rows cost ClickHouse more to plan than that,
// even when there is nothing to summarize.
//
// If a table is missing or forbidden, all services count as present everywhere, so that the read of each table meets its own error.
func (db *DB) readPresence(ctx context.Context, services []string) (presence, error) {
	var p presence
	tables := []struct {
		name     string
		services *[]string
	}{
		{"recommendation_signals", &p.signals},
		{"service_trouble", &p.trouble},
		{"service_settings", &p.settings},
		{"service_advice", &p.advice},
		{"service_group_advice", &p.advice},
		{"signal_discards", &p.discards},
	}
	selects := make([]string, len(tables))
	for i, table := range tables {
		selects[i] = fmt.Sprintf("SELECT DISTINCT %d, service FROM %s WHERE service IN names", i, db.table(table.name))
	}
	var (
		table   uint8
		service string
	)
	sql := "WITH " + nameList(services) + " AS names " + strings.Join(selects, " UNION ALL ")
	err := db.scan(ctx, sql, func() { *tables[table].services = append(*tables[table].services, service) }, &table, &service)
	if errors.Is(err, ErrSetup) {
		return presence{services, services, services, services, services}, nil
	} else if err != nil {
		return presence{}, err
	}
	p.advice = validNames(p.advice) // each once, or the list may not fit into a query
	return p, nil
}
