// Package room computes the room, that is the free capacity, on nodes and under ResourceQuotas. It reads neither the cluster nor a clock.
//
// A Budget is one amount that pods share: the CPU or the memory of a node, or an entry of a ResourceQuota. The Ledger adds up what pods
// take of each budget, and no other code does. The planner, which decides the agent's next action for a service (one container of a
// workload), asks two questions. A Placer says where the successor of a pod could run, which is the pod that replaces it. The service's
// Account says whether a raise fits where the pods are.
//
// Services compete for that room, so each states its Commitments: the CPU that it has borrowed for a while, the places where it lacks CPU,
// and the room that is kept for its evicted pods. LoanPauses are computed from the commitments of all services. They list the nodes and
// quotas where borrowed CPU has to be returned, because another pod needs it.
package room
