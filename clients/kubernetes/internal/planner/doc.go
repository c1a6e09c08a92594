// Package planner decides what the Kubernetes agent does next for one service, that is, for one container of a workload with all its
// replicas. It reads neither the cluster nor a clock, and writes nothing: Next turns a Snapshot into one Action, which the agent executes
// before it asks again. One such round is a step.
//
// The planner is level-triggered, like a Kubernetes controller. It does not remember which steps it has taken, but compares the actual
// state with the desired state, so a release, a rollback or a restart of the agent needs no special handling. An event in the cluster and a
// new recommendation lead to the same step.
//
// # Words
//
//   - The target is the size that Tidemark's server asks for in a recommendation. A raise is a scale-up, and a rescue is an urgent
//     raise, such as after an OOM kill.
//   - A change is active from the moment at which its target passes the agent's rate limit until it is finished or refused.
//   - The goal is the size that all pods of the service should have.
//   - The note is the agent's annotation on the workload. It stores the goal, the sizes that have failed, and the noted size, which the
//     agent's admission webhook gives to new pods.
//   - Lent CPU is CPU that a pod has only for a while: temporary CPU during a surge of load, or a boost while the pod starts.
//   - A successor is the pod that a controller creates in place of another.
//   - Room is free capacity on a node or under a quota.
//
// # Sizes
//
// One function, nextGoal (goal.go), computes the goal. It adopts the target once the change is active, and the note stores the result.
// Two functions derive a pod's size from the goal, for each resource on its own:
//
//   - podSize (podsize.go) gives a running pod the goal, as far as the server confirms it, unless a person has resized the pod. Lent CPU
//     comes on top of that size, and never becomes a part of it.
//   - newPodSize (newpodsize.go) computes the noted size. New pods get a raise as soon as it has begun, and a scale-down only after all
//     running pods.
//
// Both sizes are cut to what quotas, LimitRanges, nodes and operators allow (fit.go), and to what the API server would admit for a new
// pod (dryruns.go). The agent reports the unapplied part of a change, with the constraint that has cut it (unapplied.go).
//
// # Phases
//
// The phases of Next then bring the pods to these sizes. The first phase that has something to do decides:
//
//  1. Unblock. A pod that is refused (cannotstart.go) or finds no node (pending.go) gets an earlier size, and lent CPU is taken back
//     where other pods need the room. A resize that a kubelet does not apply is withdrawn (withdraw.go).
//  2. Grow. Pods are raised in place, beginning with those that were OOM-killed. That restarts no healthy pod (resize.go).
//  3. Note. The note is brought up to date (notekeeper.go).
//  4. Revive. A pod that is still down is replaced by a larger one (move.go), or has its cgroup repaired (repair.go).
//  5. Lend. Pods get temporary CPU, or return it (temporary.go).
//  6. Finish. Whatever takes something away or restarts pods goes one pod at a time, while nothing else happens to the workload: in
//     place (resize.go), through the template (rollout.go) or a custom resource (sizefield.go), and last the replicas (scale.go).
//
// A phase may only ask for an eviction, and the eviction check (evictioncheck.go) decides. The webhook calls the functions in webhook.go
// to learn how much a new pod can get without harm to other pods.
//
// The package pods has the facts about a workload, the package room those about nodes and quotas, and the package note all that has to
// outlast a restart of the agent. The package dryrun answers what the API server would admit.
package planner
