package clickhouse

import (
	"context"
	"fmt"

	"github.com/tidemark-project/tidemark/internal/model"
)

const (
	serversTable  = "servers"
	serverColumns = "id, name, lease, active, revision"

	// maxServers is how many servers are read. Each start within a day adds one, and those with the newest rows come first.
	maxServers = 1000
)

// Server is a row of the table servers, whose migration describes the columns.
type Server struct {
	ID, Name, Lease string
	Active          bool
	Revision        uint64
}

// SaveServers stores rows with one insert.
func (db *DB) SaveServers(ctx context.Context, servers []Server) error {
	rows := make([][]any, len(servers))
	for i, s := range servers {
		rows[i] = []any{s.ID, s.Name, s.Lease, s.Active, s.Revision}
	}
	return db.insertRows(ctx, serversTable, serverColumns, rows)
}

// Servers returns the newest row of each server, those with the highest revision first.
//
// The embedded ClickHouse usually runs in the process of its server, and ends with it. So it leaves out the rows from before its start,
// which are left over from a crash or come from a backup.
func (db *DB) Servers(ctx context.Context) ([]Server, error) {
	condition := "true"
	if r := db.replica.Load(); r != nil && r.name == embeddedName {
		condition = "written_at >= now64(3) - toIntervalSecond(uptime() + 1)" // The uptime is rounded down.
	}
	sql := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY revision DESC, active DESC, id LIMIT 1 BY id LIMIT %d",
		serverColumns, db.table(serversTable), condition, maxServers)
	var servers []Server
	var s Server
	err := db.scan(ctx, sql, func() {
		s.Name = model.ValidText(s.Name, model.MaxProblemLength)
		servers = append(servers, s)
	}, &s.ID, &s.Name, &s.Lease, &s.Active, &s.Revision)
	return servers, err
}
