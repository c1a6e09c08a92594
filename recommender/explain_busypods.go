package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	// leastBusyMillis is the usage below which the busiest pod costs the others too little to mention.
	leastBusyMillis = 50
	// leastBusySlots is how many slots have to show that a few pods are busy.
	leastBusySlots = 6
)

// fewBusyPods says so if the average pod of a DaemonSet has used less than a third of the CPU of the busiest within a day.
//
// Usage is stored as the total and as that of the busiest pod. Their ratio is the most pods that can be as busy as that one.
func fewBusyPods(d *draft) {
	h := d.history
	if !h.Pods.OnePerNode {
		return
	}
	var slots, busiest, total int64
	for _, slot := range h.Since(h.Now.Add(-24 * time.Hour)) {
		if int64(slot.CPUReplicas) == h.Current.Replicas { // Others are from other nodes, such as those that a new pool has inherited.
			slots, busiest, total = slots+1, busiest+slot.CPUMillis, total+slot.CPUTotalMillis
		}
	}
	if slots < leastBusySlots || busiest < leastBusyMillis*slots || 3*total > busiest*h.Current.Replicas {
		return
	}
	busy := max(1, (total+busiest/5)/busiest) // A pod with four fifths of the highest usage counts too.
	decide := "decide"
	if busy == 1 {
		decide = "decides"
	}
	d.remarks = append(d.remarks, Reason{reason.FewBusyPods, fmt.Sprintf("at most %d of %d pods %s this size, and the others use far less CPU: "+
		"give the busy nodes a label, and name it as node_label in the policy", busy, h.Current.Replicas, decide)})
}
