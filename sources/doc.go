// Package sources has the sources that a program needs beside an embedded server, and the loop for a source of its own. A source
// requests evaluations from the server or collects data for it. It may start before the server and ClickHouse, and recovers by itself
// from outages of either.
//
// Begin with [Cron], the simplest source, and with [Repeat] for one of your own. [ClickHouse] requests an evaluation for each new signal in
// the tables. All sources know the server only by its API. Those for Prometheus and outside recommenders can also be given the tables,
// and then write to them directly. The larger sources have folders of their own:
//
//   - kubernetes reads sizes and OOM kills from an API server, and usage from the kubelets.
//   - prometheus reads the same from Prometheus.
//   - cron has the schedules behind [Cron], with the semantics of Jobs and CronJobs.
//   - external fetches advice from an outside recommender.
//   - ingest is the client by which sources send their data to the server.
//
// Of those folders, other programs can rely on [github.com/tidemark-project/tidemark/sources/kubernetes].
package sources
