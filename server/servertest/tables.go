package servertest

import "github.com/tidemark-project/tidemark/server/internal/memtables"

// Tables hold in memory what a server reads and writes. They outlive a server, as ClickHouse does. Unlike ClickHouse, they have no
// retention and do not merge OOM kills of the same minute.
//
// Besides the methods of server.Tables, they have these for tests: SetSize and SetUsage describe a service, which is one container of a
// workload. Kill reports an OOM kill, Surge reports a shortage of CPU, and Fail simulates an outage.
type Tables = memtables.Tables

// NewTables returns empty tables.
func NewTables() *Tables { return memtables.New() }
