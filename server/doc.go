// Package server is the Tidemark server: it loads its state from ClickHouse, evaluates services and answers calls. A service is what
// Tidemark sizes, such as a container of a Deployment. To evaluate it is to compute its recommendation, which an agent then applies.
//
// Begin with [New] (server.go), which puts the parts together, and [Server.Run] (serve.go). A request to evaluate a service then takes
// this path:
//
//  1. The package api adds the service to the queue, at most once. Signals such as OOM kills go first, and routine evaluations last.
//  2. The package worker takes a batch of services, reads their histories from the tables, and calls recommender.Decide.
//  3. The package state saves the changed recommendations before anybody sees them, and gives each watcher the newest.
//
// Those packages are in server/internal. The others there are:
//
//	ingest, history, overview, pools, search    the other gRPC services
//	override, overrideapi                       holds, which stop all changes of a service, and pins, which give it a chosen size
//	auth, scope                                 who may call what, and for which services
//	gateway, console, sniff, page               the HTTP port, and the limit on the size of a response
//	leader, turn                                several servers on the same tables
//	coverage, summary                           which services have an agent, and what searches need to know of each
//	memtables                                   tables in memory, for servertest
//
// Beside server/internal, servertest runs a server for the tests of other programs, tokens reads the file that says who may call, and whatif
// applies other policies to the stored history.
package server
