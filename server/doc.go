// Package server is the Tidemark server: it loads its state from ClickHouse, evaluates services and answers calls.
//
// Begin with [New] (server.go), which puts the parts together, and [Server.Run] (serve.go). A request to evaluate a service then takes
// this path:
//
//  1. internal/api adds the service to internal/queue, at most once. Signals and manual requests go first, then surges, then the sweep.
//  2. internal/worker takes a batch of services, reads their histories from the tables, and calls recommender.Decide.
//  3. internal/state saves the changed recommendations before anybody sees them, and gives each watcher the newest.
//
// The other folders of internal have the remaining gRPC services, such as ingest for sources, and what lies around them: auth, the HTTP
// gateway, and the election of a leader. Beside internal, servertest runs a server for the tests of other programs, tokens reads the file
// that says who may call, and whatif applies other policies to the stored history.
package server
