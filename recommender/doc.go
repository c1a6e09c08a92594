// Package recommender decides how big a service should be. It is a pure function of numbers: it reads no clock, no file and
// no network, so that a server, a backtest and a person with a calculator come to the same answer.
//
// [Decide] has five stages, in this order:
//
//  1. The policy's [Rule] computes a need from usage (rule.go).
//  2. The corrections raise or cap that need, one after the other. The result is Decision.Need.
//  3. The smallest size of the policy that covers it is Decision.Recommended (recommend.go, fit.go).
//  4. The guardrails hold back what may not change now. What is left is Decision.Target (guardrails.go).
//  5. Limits are derived from both sizes (capacity.go).
//
// Signals that the policy only observes are left out beforehand (signals.go). Afterwards the server applies its holds and the brake
// (hold.go). decide.go lists the corrections and the guardrails, and each lives in the file of its subject:
//
//	oom.go       OOM kills and raises before them, within the caps of budget.go
//	trouble.go   crashes and evictions
//	thrashing.go raises for a page cache that is too small
//	probation.go scale-downs that have hurt
//	memory.go    the floor under memory
//	cache.go     the page cache as part of that floor
//	setting.go   the size that an engine is configured to use
//	cpu.go       throttling and short peaks under a CPU limit
//	feedback.go  usage that depends on the size, and other controllers that answer a change
//	missing.go   usage that is missing, too short, or in the wrong unit
//
// Under a policy with groups the service keeps its size, and a [Planner] says how many replicas there are beside it (groups.go).
package recommender
