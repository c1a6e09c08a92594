// Package sources is for Go programs that embed Tidemark's server. It has the sources that such a program needs, and the loop for writing
// another one. A source collects data for the server, or asks it for evaluations. An evaluation computes the recommended size of a service,
// which is one container of a workload. A source may start before the server and ClickHouse, and recovers by itself from outages of either.
//
// Begin with [Cron], the simplest source, and with [Repeat] for one of your own. [ClickHouse] requests an evaluation for each new signal,
// such as an OOM kill, in Tidemark's ClickHouse tables. All sources know the server only by its API. The sources for Prometheus and for
// outside recommenders can also be given the tables, and then write to them directly. The larger sources have folders of their own:
//
//   - kubernetes reads sizes and OOM kills from an API server, and usage from the kubelets.
//   - prometheus reads the same from Prometheus.
//   - cron requests evaluations on the schedules in a file, with the semantics of Jobs and CronJobs.
//   - external fetches advice from an outside recommender.
//   - ingest is the client by which sources send their data to the server.
//
// Of those folders, other programs can rely on [github.com/tidemark-project/tidemark/sources/kubernetes].
package sources
