// Package clickhouse holds the tables that Tidemark keeps in ClickHouse, and every query on them.
//
// Sources (programs that collect data) write samples of replicas, and sizes: the requests and replicas that a service got. A service is one
// container of one workload. Materialized views turn the samples into usage, in slots of ten minutes, and into signals, which are events
// such as an OOM kill that cause an evaluation at once. To evaluate a service, the server reads its history from these tables, and
// stores the resulting recommendation.
//
// # Where to begin
//
// Read schema.sql for the tables and their columns, and tables.go for their properties. Then read db.go, which has the type [DB], and
// history.go, where [DB.Histories] does the reads of an evaluation.
//
// # Connections
//
//   - db.go: the configuration, and the path that every query takes.
//   - driver.go, bulk.go: the two client libraries, for ordinary queries and for those with very many rows.
//   - replica.go, lag.go: which ClickHouse server is used, and what happens while it lacks rows that others have.
//   - layout.go: the settings that queries need on replicated or sharded tables.
//   - errors.go: the kinds of errors, and their remedies.
//   - optional.go: what happens while a table is missing or forbidden.
//   - names.go: lists of service names in SQL.
//   - poll.go: finding out cheaply whether a table has changed.
//
// # Creating and checking the tables
//
//   - schema.go, and the folder migrations: the statements that create the tables.
//   - migrate.go, pending.go, alter.go: `tidemark schema apply`.
//   - shards.go, replication.go: the same on a cluster.
//   - grants.go: the roles and their rights.
//   - check.go, skipped.go, damage.go: `tidemark schema check`, invalid rows, and broken parts.
//   - freeze.go, restores.go: backups, and noticing a restore.
//
// # Storing the input
//
//   - samples.go, kills.go, sharedinserts.go: samples, repeated reports of an OOM kill, and inserts that callers share.
//   - services.go, details.go, conflicts.go, future.go: sizes, their limits and workloads, and rows from a clock that was ahead.
//   - settings.go: the memory settings of programs such as a JVM.
//   - discards.go: input that a person has declared wrong.
//
// # Reading a history
//
//   - history.go, presence.go: which queries run for a batch of services, and in which order.
//   - usage.go, slots.go, throttling.go, pagecache.go, peaks.go, prefetch.go: usage.
//   - sizes.go, sizerows.go: past sizes.
//   - adjustments.go, ownerchanges.go, targetlimits.go: past recommendations, which explain the changes of size and confirm signals.
//   - signals.go, incidents.go, signalrows.go: signals, and incidents such as crashes.
//   - condensed.go: the cache of old sizes and signals.
//
// # The server's own data
//
//   - recommendations.go, rescues.go, revisions.go: current and past recommendations, and urgent raises of memory (rescues).
//   - overrides.go: what people set by hand to stop changes (holds) or to fix a size (pins).
//   - runs.go: the runs of schedules, which start a job at fixed times.
//   - components.go, servers.go: the status of sources, of agents (which resize pods), and of Tidemark's servers.
//
// # Reports and tools
//
//   - timeline.go, resizes.go: the past of one service, and the recent resizes of all.
//   - savings.go, totals.go, pools.go: savings, the totals of tenants, and node pools.
//   - session.go, script.go: `tidemark sql`.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package clickhouse
