package note

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// FieldChange records the agent's last change of a field in an operator's custom resource, such as the resources of a database cluster. The
// agent needs it to revert a size with which pods cannot start, and to notice when another program undoes the change.
//
// The field may set the size of several containers, so the record is not part of a Note, which is about one container. It is an annotation
// of its own, which is written together with the field. A record is never changed, only replaced.
type FieldChange struct {
	Field    string                      `json:"field"` // the field's path
	From     corev1.ResourceRequirements `json:"from,omitzero"`
	To       corev1.ResourceRequirements `json:"to,omitzero"`
	Replicas string                      `json:"replicas,omitempty"` // describes the change if the field is a number of replicas
	Time     metav1.Time                 `json:"time"`
	Failure  *kube.Failure               `json:"failure,omitempty"` // set if the change is a revert: the size that has failed
}

// FieldAnnotation returns the name of the annotation that holds a field's FieldChange. It uses a hash, because the field's path is too long
// for a name.
func FieldAnnotation(field *operator.Field) string {
	hash := sha256.Sum256([]byte(field.Path.String()))
	return fmt.Sprintf("field.tidemark.dev/%x", hash[:4])
}

// ReadFieldChange returns the last recorded change of a field, or nil if there is no well-formed record.
func ReadFieldChange(o *pods.Operated, field *operator.Field) *FieldChange {
	annotation := FieldAnnotation(field)
	// If an annotation on the resource would restart its pods, the agent keeps the record in memory (Remembered) instead.
	text := []byte(cmp.Or(o.Remembered[annotation], field.Object.GetAnnotations()[annotation]))
	// Whoever owns the resource can write the annotation, and a quantity with a huge exponent is very slow to compute with. So the first
	// decoding only checks the quantities.
	var checked struct {
		From, To kube.CheckedResources
		Failure  struct{ Size kube.CheckedResources }
	}
	if err := json.Unmarshal(text, &checked); err != nil {
		return nil
	}
	var last FieldChange
	if err := json.Unmarshal(text, &last); err != nil {
		return nil
	}
	return &last
}

// Encode returns the value of the annotation for a change that is made now.
func (c FieldChange) Encode(field *operator.Field, now time.Time) string {
	c.Field, c.Time = field.Path.String(), metav1.NewTime(now)
	text, _ := json.Marshal(c) // It has only strings, times and quantities.
	return string(text)
}

// Reverted returns the change that takes this one back, as new pods could not start.
func (c FieldChange) Reverted(why string, now time.Time) FieldChange {
	return FieldChange{From: c.To, To: c.From, Failure: newFailure(pods.SizeOf(c.To), why, now.Add(RetryRollout))}
}

// IsRecentRevert reports whether the change has taken back a size that is not to be tried again yet.
func (c FieldChange) IsRecentRevert(now time.Time) bool {
	return c.Failure != nil && !now.After(c.Failure.Until.Time)
}

// MayTry reports whether the field may get a size. After a recent revert, the size must not go as far as the one that failed.
func (c FieldChange) MayTry(size pods.Size, now time.Time) bool {
	if !c.IsRecentRevert(now) {
		return true
	}
	failed := pods.SizeOf(c.Failure.Size)
	// c.To is the size that the revert has restored. After a failed scale-up only smaller sizes may be tried, and after a failed scale-down
	// only larger ones.
	if failed.IsAbove(pods.SizeOf(c.To)) {
		return failed.IsAbove(size)
	}
	return failed.IsBelow(size)
}

// DescribeFailure says why a revert was made.
func (c FieldChange) DescribeFailure() string { return describeFailure(pods.SizeOf(c.To), c.Failure) }
