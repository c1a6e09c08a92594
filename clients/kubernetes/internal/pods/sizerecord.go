package pods

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// sizeRecordPrefix and the name of a container form the type of the pod condition that stores the container's SizeRecord.
const sizeRecordPrefix = "sizes.tidemark.dev/"

// SizeRecord says which sizes a container of a pod has had.
//
// Before a resize, the agent asks the API server by a dry run whether admission policies allow the new size. If the dry run gives no
// answer, this record limits the resize instead. The agent keeps it in memory, and where needed in a condition of the pod. An annotation
// would not do: the workload's owners can write annotations, and could forge a record to get around the policies. They cannot write the
// pod's status.
type SizeRecord struct {
	// FirstMemory is the memory limit from before the agent's first resize, or the request if the container had no limit.
	FirstMemory int64 `json:"firstMemory"`
	// Largest holds the highest requests and limits that the container has had.
	Largest Size `json:"largest"`
}

// SizeRecord returns the container's record, updated with its present size. remembered is the record in the agent's memory, or zero.
// declared is the container's size in the template.
func (r *Replica) SizeRecord(remembered SizeRecord, declared Size) SizeRecord {
	record, current := remembered, SizeOf(r.Container.Resources)
	if record == (SizeRecord{}) {
		record = r.storedSizeRecord()
	}
	if record == (SizeRecord{}) {
		record.FirstMemory = current[Memory].Capacity()
		// There is no record yet. If the memory is from the agent all the same, an earlier agent process may have raised it, and the
		// template's amount is the better guess.
		if first := declared[Memory].Capacity(); first > 0 && r.IsAmountFromAgent(Memory) {
			record.FirstMemory = min(record.FirstMemory, first)
		}
	}
	for _, resource := range Resources {
		record.Largest[resource] = record.Largest[resource].AtLeast(current[resource])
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

// ConditionFor returns the pod condition that stores a record, or nil if the pod stores that record already.
func (r *Replica) ConditionFor(record SizeRecord) *corev1.PodCondition {
	if record == r.storedSizeRecord() {
		return nil
	}
	text, _ := json.Marshal(record) // It has only numbers.
	return &corev1.PodCondition{
		Type: corev1.PodConditionType(sizeRecordPrefix + r.Container.Name), Status: corev1.ConditionTrue, Reason: "Resized", Message: string(text),
	}
}
