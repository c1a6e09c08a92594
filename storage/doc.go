// Package storage opens Tidemark's tables in ClickHouse, for programs that embed the server or a source. It also names the rows
// that another implementation of server.Tables has to handle.
//
// Begin with [Open]. The work is done in these folders:
//
//   - clickhouse has all SQL: the migrations that create the tables, and every query on them.
//   - engine runs ClickHouse inside the process, behind its usual protocol, so that the same driver serves both kinds.
//   - [github.com/tidemark-project/tidemark/storage/embedded] starts that engine for other programs.
package storage
