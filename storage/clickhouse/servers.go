package clickhouse

import (
	"context"
	"fmt"

	chgo "github.com/ClickHouse/clickhouse-go/v2"

	"github.com/tidemark-project/tidemark/internal/model"
)

// Several Tidemark servers may use the same tables, but only one of them may scale services down. They find each other through the table
// "servers", in which each says whether it claims to be that one.

const (
	serversTable  = "servers"
	serverColumns = "id, name, lease, active, revision"

	// maxServers is how many servers are read, those with the newest rows first. Rows are kept for a day, and each start of a server uses a
	// new ID.
	maxServers = 1000
)

// Server is a row of the table "servers". A server writes a new row to change its claim.
type Server struct {
	// ID is random, and new at each start. Name is the host and the address. Lease names the Kubernetes Lease of the leader election, and
	// is empty without --leader-elect.
	ID, Name, Lease string
	Active          bool   // the server claims to be the one that scales down
	Revision        uint64 // one more than the highest revision that the server has seen
}

// SaveServers stores rows with one insert.
func (db *DB) SaveServers(ctx context.Context, servers []Server) error {
	rows := make([][]any, len(servers))
	for i, s := range servers {
		rows[i] = []any{s.ID, s.Name, s.Lease, s.Active, s.Revision}
	}
	ctx, err := db.onFirstReplica(ctx)
	if err != nil {
		return err
	}
	return db.insertRows(ctx, serversTable, serverColumns, rows)
}

// onFirstReplica returns a context whose statements on sharded tables use the first ClickHouse replica that answers. By default, ClickHouse
// prefers the replica that the client is connected to, so two Tidemark servers might each see only their own rows.
func (db *DB) onFirstReplica(ctx context.Context) (context.Context, error) {
	if sharded, err := db.isSharded(ctx); !sharded {
		return ctx, err
	}
	return overrideSettings(ctx, chgo.Settings{"prefer_localhost_replica": 0}), nil
}

// Servers returns the newest row of each server, those with the highest revision first. On replicated tables it waits for the rows
// that were written to other replicas, and fails with ErrUnavailable if they do not come.
//
// The embedded ClickHouse of `tidemark up` usually runs in the same process as the Tidemark server, and ends with it. Rows from before its
// start are therefore left over from a crash or come from a backup, and Servers leaves them out.
func (db *DB) Servers(ctx context.Context) ([]Server, error) {
	ctx, err := db.onFirstReplica(ctx)
	if err != nil {
		return nil, err
	}
	if err := db.awaitOtherReplicas(ctx, serversTable); err != nil {
		return nil, err
	}
	condition := "true"
	if r := db.replica.Load(); r != nil && r.name == embeddedName {
		condition = "written_at >= now64(3) - toIntervalSecond(uptime() + 1)" // The uptime is rounded down.
	}
	sql := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY revision DESC, active DESC, id LIMIT 1 BY id LIMIT %d",
		serverColumns, db.table(serversTable), condition, maxServers)
	var servers []Server
	var s Server
	err = db.scan(ctx, sql, func() {
		s.Name = model.ValidText(s.Name, model.MaxProblemLength)
		servers = append(servers, s)
	}, &s.ID, &s.Name, &s.Lease, &s.Active, &s.Revision)
	return servers, err
}
