// Package room knows what is free on nodes and under quotas, and settles what services take from each other there. It reads neither
// the cluster nor a clock.
//
// A Budget is one amount that pods draw on: the CPU or the memory of a node, or an entry of a ResourceQuota. The Ledger adds up what
// pods take of each budget, and no other code does. It has two users:
//
//   - The planner of one service asks a Placer where a successor of a pod could run, and asks the service's Account whether a raise
//     fits where its pods are.
//   - Share looks at all services at once. Each has a Stake: the CPU that it has on loan, and its claims on room that it lacks. For each
//     budget, a contest meets the claims by Rank, first from what is free and then from loans.
//
// The result of Share goes back to the planners as Shares. Its ceilings tell a service to return lent CPU, and its reservations keep
// the Account of one service from taking the room that was made for another.
package room
