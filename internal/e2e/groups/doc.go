// Package groups tests groups from usage to the cluster: with the real server, source and agent as processes, the real engine,
// and a real API server. `make test-groups` runs it.
package groups
