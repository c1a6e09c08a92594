// Package room knows what is free on nodes and under quotas. It reads neither the cluster nor a clock.
//
// A Budget is one amount that pods draw on: the CPU or the memory of a node, or an entry of a ResourceQuota. The Ledger adds up what
// pods take of each budget, and no other code does. The planner of a service asks a Placer where a successor of a pod could run, and
// asks the service's Account whether a raise fits where its pods are.
//
// Each service has a Stake in that room: the CPU that it has on loan, and its claims on CPU that it lacks. From all of them follow the
// Rests, which tell the planners where loans have to return.
package room
