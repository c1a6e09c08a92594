package pods

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// sizeRecordPrefix and the name of a container form the type of the pod's condition that has its SizeRecord.
const sizeRecordPrefix = "sizes.tidemark.dev/"

// SizeRecord says which sizes a container of a pod has had. It bounds the pod's resizes while the API server does not say what it would
// admit. The agent keeps it in memory, and where needed in a condition of the pod, because a team cannot write the status.
type SizeRecord struct {
	// FirstMemory is the memory limit from before the agent's first resize, or the request if there was none.
	FirstMemory int64 `json:"firstMemory"`
	// Largest has the highest amounts.
	Largest Size `json:"largest"`
}

// SizeRecord returns the record of the container up to now. The remembered one is zero if the agent has none, and the declared size is that
// of the template.
func (r *Replica) SizeRecord(remembered SizeRecord, declared Size) SizeRecord {
	record, has := remembered, SizeOf(r.Container.Resources)
	if record == (SizeRecord{}) {
		record = r.storedSizeRecord()
	}
	if record == (SizeRecord{}) {
		record.FirstMemory = has[Memory].Capacity()
		if first := declared[Memory].Capacity(); first > 0 && r.HasOwnAmount(Memory) { // An earlier agent may have raised it.
			record.FirstMemory = min(record.FirstMemory, first)
		}
	}
	for _, resource := range Resources {
		record.Largest[resource] = record.Largest[resource].AtLeast(has[resource])
	}
	return record
}

func (r *Replica) storedSizeRecord() (record SizeRecord) {
	condition := kube.Condition(r.Pod, corev1.PodConditionType(sizeRecordPrefix+r.Container.Name))
	if condition == nil || json.Unmarshal([]byte(condition.Message), &record) != nil {
		return SizeRecord{}
	}
	return record
}

// ConditionFor returns the condition that stores a record, or nil if the pod has that already.
func (r *Replica) ConditionFor(record SizeRecord) *corev1.PodCondition {
	if record == r.storedSizeRecord() {
		return nil
	}
	text, _ := json.Marshal(record) // It has only numbers.
	return &corev1.PodCondition{
		Type: corev1.PodConditionType(sizeRecordPrefix + r.Container.Name), Status: corev1.ConditionTrue, Reason: "Resized", Message: string(text),
	}
}
