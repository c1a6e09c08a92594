package kubernetes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// fieldRecord is the agent's last change of a field. It is an annotation beside the field. Where annotations restart pods, it is
// kept in memory for a day instead.
type fieldRecord struct {
	Field    string                      `json:"field"`
	From     corev1.ResourceRequirements `json:"from,omitzero"`
	To       corev1.ResourceRequirements `json:"to,omitzero"`
	Replicas string                      `json:"replicas,omitempty"`
	Time     metav1.Time                 `json:"time"`
	Failure  *kube.Failure               `json:"failure,omitempty"`
}

type recordKey struct {
	object types.UID
	field  string
}

// recordAnnotation returns the annotation of a field's record. A path is too long for a name.
func recordAnnotation(field *operator.Field) string {
	hash := sha256.Sum256([]byte(field.Path.String()))
	return fmt.Sprintf("field.tidemark.dev/%x", hash[:4])
}

// failure returns the size that was taken back recently, or nil. The record may be nil.
func (r *fieldRecord) failure() *kube.Failure {
	if r == nil || r.Failure == nil || time.Now().After(r.Failure.Until.Time) {
		return nil
	}
	return r.Failure
}

func (r *fieldRecord) hasExpired() bool { return time.Since(r.Time.Time) > retryRollout }

// readRecord returns nil if there is no well-formed record.
func (c *change) readRecord(field *operator.Field) *fieldRecord {
	if c.workload.resource().Kind.Annotate {
		var record fieldRecord
		if err := json.Unmarshal([]byte(field.Object.GetAnnotations()[recordAnnotation(field)]), &record); err != nil {
			return nil
		}
		return &record
	}
	o := c.Operators
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.records, func(_ recordKey, r *fieldRecord) bool { return r.hasExpired() })
	return o.records[recordKey{field.Object.GetUID(), field.Path.String()}]
}

// patchField changes a field and records that.
func (c *change) patchField(ctx context.Context, field *operator.Field, patch []operator.Operation, record *fieldRecord) error {
	o, resource := c.Operators, c.workload.resource()
	record.Field, record.Time = field.Path.String(), metav1.Now()
	if resource.Kind.Annotate {
		text, err := json.Marshal(record)
		if err != nil {
			return err
		}
		patch = append(patch, field.SetAnnotation(recordAnnotation(field), string(text)))
	}
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	err = o.patch(ctx, resource, field.Object, types.JSONPatchType, body, metav1.PatchOptions{FieldManager: fieldManager, DryRun: c.dryRun()})
	switch {
	case apierrors.IsConflict(err):
		return errConflict
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err), apierrors.IsBadRequest(err): // by RBAC, the schema or a webhook
		return refuse("change %s: %w", field, err)
	case err != nil:
		return fmt.Errorf("change %s: %w", field, err)
	}
	if !resource.Kind.Annotate && !c.DryRun {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.records[recordKey{field.Object.GetUID(), record.Field}] = record
	}
	return nil
}

var errConflict = wait(nextStepDelay, "its custom resource has just been changed")

// refuseUndoneField is like workload.refuseUndone, for a field that no longer has what was recorded.
func (c *change) refuseUndoneField(field *operator.Field, record *fieldRecord) error {
	other := ""
	for _, entry := range field.Object.GetManagedFields() {
		if entry.Manager == fieldManager || entry.Time == nil || entry.FieldsV1 == nil {
			continue
		}
		contains := func(name string) bool { return bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:`+name+`"`)) }
		since := entry.Time.Sub(record.Time.Truncate(time.Second))
		// Without a status subresource, the operator shows up here each time it writes the status.
		if contains("spec") && since >= 0 && since <= soonestRelease && (other == "" || !contains("status")) {
			other = entry.Manager
		}
	}
	if other == "" {
		return nil
	}
	remedy := "restart the agent, or wait a day"
	if c.workload.resource().Kind.Annotate {
		remedy = "remove the annotation " + recordAnnotation(field)
	}
	return refuse("%s has undone a change of %s: configure it to ignore that field, and then %s", other, field, remedy)
}
