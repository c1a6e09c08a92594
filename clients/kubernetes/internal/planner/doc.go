// Package planner decides what the Kubernetes agent does next. It reads neither the cluster nor a clock, and writes nothing: Next turns
// a Snapshot into one Action, which the agent executes before it asks again.
//
// The planner is a level. It does not remember which steps it has taken, but compares what is with what should be, so a release, a
// rollback or a restart of the agent needs no rule of its own. An event in the cluster and a new recommendation lead to the same step.
//
// One function, nextGoal (goal.go), says what the service should have. It takes a target once the agent's limit on the rate has admitted
// that, and the note on the workload stores the result. Two functions derive a pod's size from the goal, for each resource on its own:
//
//   - podSize (podsize.go) gives a running pod the goal, as far as the server confirms it, unless a person has resized the pod. Lent CPU
//     comes on top of that, and never becomes a size.
//   - newPodSize (newpodsize.go) gives new pods a raise once it has begun, and a scale-down last. The note stores that answer for the webhook.
//
// Both are cut to what quotas, LimitRanges, nodes and operators allow (fit.go), and to what a new pod would be admitted with (admitted.go).
// The rest is named (remainder.go). The phases of Next then close the difference. The first that has something to do decides:
//
//  1. Unblock. A pod that is refused (cannotstart.go) or finds no node (pending.go) gets an earlier size, and lent CPU returns where
//     others need it. A resize that a kubelet does not make is withdrawn (withdraw.go).
//  2. Grow. Pods are raised in place, those that were killed first. That restarts no healthy pod (resize.go).
//  3. Note. The note is brought up to date (note.go).
//  4. Revive. A pod that is still down is replaced by a larger one (move.go), or has its cgroup repaired (repair.go).
//  5. Lend. Pods get temporary CPU, or return it (temporary.go).
//  6. Finish. Whatever takes something away or restarts pods goes one pod at a time, while nothing else happens to the workload: in
//     place (resize.go), through the template (rollout.go) or a custom resource (field.go), and last the replicas (scale.go).
//
// A rule may only ask for an eviction, and the gate (gate.go) decides. The webhook asks admit.go what a new pod can have
// without harm to others.
//
// The package pods has the facts about a workload, room those about nodes and quotas, and note all that has to outlast a restart. The
// package dryrun answers what the API server would admit.
package planner
