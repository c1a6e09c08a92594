// Package kubernetes is the part of Tidemark's agent that acts on a Kubernetes cluster. It resizes StatefulSets, Deployments, DaemonSets
// and CronJobs, and the pods of operators through their custom resources (Operators).
//
// CPU and memory are changed in place. Pods that shrink or restart do so one at a time. Where resizing in place is not possible, the pod
// template is changed, if the recommendation allows restarts. The number of replicas is changed if the recommendation changes it. A
// workload that is scaled to zero stays so.
//
// # Words
//
// A service is one container of one workload, with all its replicas. Tidemark's server sends a recommendation for each. A rescue is an
// urgent scale-up, such as after an OOM kill.
//
// After pods were resized in place, the template keeps its old size, because changing it would restart them. The agent stores the size in
// an annotation on the workload instead, which is called the note. An admission webhook gives the noted size to new pods.
//
// A step reads the state of the cluster, asks the package planner for the next action, and executes that. Every call of Controller.Apply
// and every event in the cluster leads to one step, and the agent calls again until the sizes match. All that matters is kept in the
// cluster, so after a restart the agent continues where it left off.
//
// # Where to begin
//
// Read Controller in controller.go, where recommendations and events arrive, and then step.run in step.go. This package does the reading
// and writing. The decisions are in internal/planner, whose doc.go is the next thing to read.
//
// A step:
//
//   - locate.go finds the workload and the container of a recommendation. operators.go reads and patches custom resources, and pools.go
//     splits a DaemonSet by node pool.
//   - read.go fills the planner's snapshot, with constraints.go (quotas, LimitRanges, PodDisruptionBudgets and autoscalers), nodes.go,
//     volumelimits.go and preemption.go. questions.go asks by dry runs whether a size would be admitted.
//   - execute.go makes the writes, with notes.go for the note, and evict.go and successor.go for evictions. pause.go stops them while a
//     person has paused the agent. reports.go reports the problems that arise while no change is under way.
//
// Watching the cluster:
//
//   - namespace.go checks the permissions in each namespace and starts its informers, which are in caches.go. selection.go follows
//     --namespace-selector.
//   - neighbours.go keeps the pods of all workloads, to compute free capacity. sharer.go and keptroom.go keep two services from counting
//     on the same capacity.
//
// The webhook:
//
//   - admission.go is the HTTP server, and certificate.go provides its certificate. newpod.go sizes one new pod, and burst.go shares reads
//     among many. turnedoff.go leaves new pods alone when a team has just turned sizing off.
//
// Several replicas of the agent:
//
//   - election.go elects the replica that acts, and standby.go has what the others do.
//
// Groups, which are copies of a workload with another size:
//
//   - groups.go creates, scales and deletes them. groups_deployment.go and groups_tidb.go know the two kinds that can be copied.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package kubernetes
