// Package pods describes what the Kubernetes agent resizes. It turns objects of the Kubernetes API into facts, and decides nothing.
//
//   - An Amount is a request with its limit, and a Size has one for each Resource: CPU in millicores, and memory in bytes.
//   - A Workload is a StatefulSet, Deployment, DaemonSet, CronJob or custom resource, without the differences between those.
//   - A Replica is a pod of a workload, together with the one container that is being sized (in Tidemark's terms, the service). It says
//     what that container asks for, what the kubelet has granted, and who resized it last. Replica.Total converts from that container
//     to the whole pod, which is what nodes and quotas count.
//   - A Set is all replicas of a workload. It knows how many are ready or missing.
//   - Followers are the init containers that get the size of the main container.
//   - Cgroups tracks the pods whose memory limit may not be in force although the kubelet says so. Only this type keeps state.
//   - A SpecField is a field that both the agent and a tool such as Helm may want to set.
//
// The packages room and note build on this one, and the package planner on all three.
package pods
