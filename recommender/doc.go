// Package recommender decides how big a service should be. It is a pure function of numbers: it reads no clock, no file and
// no network, so that a server, a backtest and a person with a calculator come to the same answer.
//
// [Decide] has five stages, in this order:
//
//  1. The policy's [Rule] computes a need from usage (input_rule.go), within the caps on memory (floor_memory.go).
//  2. All other evidence gives a [Floor]. The highest of need and floors, within the caps, is Decision.Need (floor.go).
//  3. The smallest size of the policy that covers it is Decision.Recommended (recommend.go, fit.go).
//  4. The guardrails hold back what may not change now. What is left is Decision.Target (guardrails.go).
//  5. Limits are derived from both sizes (capacity.go).
//
// Signals that the policy only observes are left out beforehand (input_signals.go). Afterwards the server applies its holds and the brake
// (hold.go). The caps come from past_budget.go, which asks past_cause.go who made each past change. Of all the reasons, explain_verdict.go picks the
// one that decides each resource. What only the owner can change is advice (explain_advice.go).
//
// A floor sees only the policy and the history (facts.go), and lives in the file of its subject:
//
//	floor_memory_oom.go        OOM kills and raises before them
//	floor_incidents.go    crashes and evictions
//	floor_memory_thrashing.go  a page cache that is too small
//	floor_probation.go  scale-downs that have hurt
//	floor_memory.go     memory that was used
//	floor_memory_burst.go      a memory limit that stays above rare peaks, while the request follows the usage
//	capacity.go   the limits of a sidecar
//	floor_memory_cache.go      the page cache
//	floor_memory_setting.go    the size that an engine is configured to use
//	floor_memory_restart.go    scale-downs that need a restart
//	floor_cpu_surge.go      temporary CPU for a shortage; floor_cpu_lasting.go tells it from the rest
//	floor_cpu.go        lasting CPU for throttling and short peaks
//	floor_present.go    scale-downs that would go against the last minutes
//	past_owner.go      the size that a person chose
//	override_pin.go        a size that a person has pinned, which also overrules other floors; override_undo.go finds one
//	override.go    minimums for certain hours, and what follows a plan; override_revert.go ends one
//	hpa.go what is left to an autoscaler
//	floor_memory_feedback.go   usage that depends on the size
//	floor_data_missing.go    usage that is missing, too short, or in the wrong unit
//
// Under a policy with groups the service keeps its size, and a [Planner] says how many replicas there are beside it (groups.go).
package recommender
