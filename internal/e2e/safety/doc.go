// Package safety tests the promises of docs/concepts/safety.md on the whole server with a real agent. Tests that need hours run on a
// simulated clock and the in-memory tables; the others run on the ClickHouse engine.
package safety
