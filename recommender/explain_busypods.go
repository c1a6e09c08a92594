package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
)

// All pods of a DaemonSet get the same size, which has to fit the busiest one. If 2 of 100 nodes keep their pods busy, the other 98 pods
// request far more CPU than they use. This file points that out, because a policy can size the pods on labelled nodes separately.

const (
	// leastBusyMillis is the CPU usage of the busiest pod below which the waste on the other nodes is too small to mention.
	leastBusyMillis = 50
	// leastBusySlots is how many slots of usage, of ten minutes each, are needed for the remark.
	leastBusySlots = 6
)

// reportFewBusyPods adds a remark to the decision if, over the last day, the average pod of a DaemonSet has used at most a third of the CPU
// of the busiest pod.
//
// The usage of each pod is not stored, only the total and that of the busiest pod. The total divided by the busiest pod's usage is the
// highest number of pods that can be that busy.
func reportFewBusyPods(d *draft) {
	h := d.history
	if !h.Pods.OnePerNode {
		return
	}
	var slots, busiest, total int64 // busiest and total are sums over the slots, in millicores
	for _, slot := range h.Since(h.Now.Add(-24 * time.Hour)) {
		// A slot with another number of pods was measured on other nodes. A new node pool, for example, inherits such slots.
		if int64(slot.CPUReplicas) == h.Current.Replicas {
			slots, busiest, total = slots+1, busiest+slot.CPUMillis, total+slot.CPUTotalMillis
		}
	}
	if slots < leastBusySlots || busiest < leastBusyMillis*slots {
		return
	}
	if 3*total > busiest*h.Current.Replicas {
		return // The average pod uses more than a third of what the busiest one does.
	}
	// Adding a fifth before the division rounds 1.8 up to 2, so that a pod with four fifths of the highest usage counts as busy too.
	busy := max(1, (total+busiest/5)/busiest)
	verb := "decide"
	if busy == 1 {
		verb = "decides"
	}
	d.remarks = append(d.remarks, Reason{reason.FewBusyPods, fmt.Sprintf("at most %d of %d pods %s this size, and the others use far less CPU: "+
		"give the busy nodes a label, and name it as node_label in the policy", busy, h.Current.Replicas, verb)})
}
