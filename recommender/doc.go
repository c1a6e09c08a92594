// Package recommender decides how much CPU and memory, and how many replicas, a service should have. A service is one container of a
// workload. The package reads no clock, no file and no network, so the server and a backtest get the same answer from the same input.
//
// Begin with decide.go. [Decide] takes a [Policy] (input_policy.go) and a [History] (input_history.go), and returns a [Decision].
// Then read floor.go, and floor_memory_oom.go as an example of a floor.
//
// # Stages
//
// A signal is an event that shows a shortage, such as an OOM kill. Decide first leaves out the kinds of signal that the policy says only to
// observe. Then it goes through these stages:
//
//  1. Read the history, once (past.go). readHistory drops implausible samples, finds the limit that each signal has hit and who made
//     each past resize, and removes what a rolled-back release has caused. No later code doubts a sample. newFacts (facts.go) then
//     adapts the policy to the service, and asks its [Rule] what the usage calls for.
//  2. Revert the overrides that have ended (override_revert.go). An override is what a person has set for a time: here a pin,
//     which is a chosen size, or a minimum. The third kind, a hold, stops all changes and is applied by the server.
//  3. Find the floors (floor.go). A [Floor] is the least that the service should have for one cause, such as a past OOM kill.
//     Each floor sees only the facts, and no other floor.
//  4. Take the highest of the rule's amount and the floors, within the caps that keep a leak from being raised for ever (floor.go).
//     That is Decision.Need.
//  5. Round the need to a size that the policy allows (recommend.go, fit.go, range.go). That is Decision.Recommended.
//  6. Hold back what may not change now, such as during a cool-down (guardrails.go). What is left is Decision.Target.
//  7. Explain the result: pick the deciding reason for each resource.
//  8. Add the reports, which change no size (report.go): estimates, sizes for manifests, and advice for the service's owner.
//
// These sizes are requests. capacity.go derives the limits for stages 5 and 6. After Decide, the server may hold back more (hold.go). Some
// services, such as a TiDB cluster, grow by getting separate groups of replicas beside them. Under a policy with such groups, the service
// keeps its size, and a [GroupRule] sizes the groups (groups.go).
//
// For the target, the stages from newFacts on run again in two cases, to learn what the size would be:
//
//   - without an override that has ended;
//   - without the CPU that was added only for the duration of a surge of load.
//
// Most reports take a further decision too. [DecideTarget] leaves them out.
//
// # Files
//
// The files without a prefix, all named above, run the stages. The others are grouped by prefix:
//
//	input_     the input types, and helpers that rules and sources of usage use too (read by all stages)
//	past_      what can be believed: samples, signals, authors, the owner's size, rollbacks (stage 1), and the caps of stage 4
//	override_  pins and minimums: their end (stage 2), their floors (stage 3) and their exemptions (stage 6)
//	floor_     the floors, one subject in each file, with the caps and guardrails of that subject (mostly stage 3)
//	hpa_       with hpa.go, services that an autoscaler scales: a floor (stage 3), a guardrail (stage 6) and advice (stage 8)
//	explain_   the calculation in words, the deciding reasons and advice (stages 7 and 8)
//
// The owner's size is the last size that a person chose. floor.go lists all floors. A few of them lie with their subject instead, as in
// past_owner.go and input_pods.go.
//
// manual_test.go checks the amounts and times in docs/reference/floors.md, and guards_test.go has a case for each floor and guardrail.
//
// # Subfolders
//
//	size       the types for sizes, limits and resources
//	reason     the codes of the reasons
//	policy     reads the policy file
//	rules      the implementations of Rule
//	follow     finds the target that a past change has followed
//	labelname  the labels that sources give to services
//	backtest   replays recorded usage, to judge a policy
//
// # Compatibility
//
// Of this package, the manual promises only [CPUDetector]. All else may change in any release.
package recommender
