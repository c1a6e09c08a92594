package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// This file stores notes. A note holds what the agent must remember about one container of a workload, above all the size that new pods
// should get.
//
// A note is written by a step, which is one decision of the agent for one container. setNote chooses the place:
//
//   - Some operators delete a StatefulSet or replace its pods when they find any change to it. Under such a strict operator, the note is an
//     annotation of the operator's custom resource. If that resource is unknown or must not be annotated, the note is kept in
//     Actuator.notes, in memory.
//   - For any other workload of a built-in kind, the note is an annotation of the workload. This is the usual case.
//   - For a workload of a custom kind, the note is an annotation of the custom resource. If that resource must not be annotated
//     (Kind.Annotate is false), Operators.remember keeps the note in memory.

// noteLifetime is how long the notes of a StatefulSet stay in memory after their last change. They are kept by the StatefulSet's name, so
// they survive when an operator recreates it.
const noteLifetime = 30 * 24 * time.Hour

// annotationMemory holds annotations that cannot be stored on their objects. The zero value is empty.
type annotationMemory struct {
	mu    sync.Mutex
	memos map[string]memo
}

type memo struct {
	annotations map[string]string
	expires     time.Time
}

// set keeps an annotation. A nil value removes it.
func (m *annotationMemory) set(key, annotation string, value *string, lifetime time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.memos, func(_ string, old memo) bool { return time.Now().After(old.expires) })
	annotations := merged(m.memos[key].annotations) // This makes a copy, because callers of get may still read the old map.
	delete(annotations, annotation)
	if value != nil {
		annotations[annotation] = *value
	}
	if m.memos == nil {
		m.memos = map[string]memo{}
	}
	m.memos[key] = memo{annotations, time.Now().Add(lifetime)}
}

func (m *annotationMemory) get(key string) map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Now().After(m.memos[key].expires) {
		return nil
	}
	return m.memos[key].annotations
}

// scopeOf returns the prefix for the annotations of a workload's notes on its custom resource, which may have several StatefulSets.
func scopeOf(w *pods.Workload) string { return w.Name + "." }

// addNotes adds the notes that are on the custom resource or in memory to the annotations of a workload, as if they were stored there.
func (a *Actuator) addNotes(w *pods.Workload) {
	inMemory := a.notes.get(keyOf(w).path())
	if w.StrictOperator == "" && len(inMemory) == 0 {
		return
	}
	onResource := map[string]string{}
	if resource := w.Resource(); resource != nil {
		for name, value := range resource.GetAnnotations() {
			if container, ok := strings.CutPrefix(name, scopeOf(w)+kube.NotePrefix); ok {
				onResource[kube.NotePrefix+container] = value
			}
		}
	}
	w.Annotations = merged(w.Annotations, onResource, inMemory)
}

// setNote stores the note of the step's container. A nil note removes it.
func (s *step) setNote(ctx context.Context, note *kube.Note) error {
	// The webhook must not size a new pod from a workload that it has read before this write.
	defer s.controller.admission.forgetWorkload(keyOf(s.Workload))
	var value *string
	if note != nil {
		text, err := json.Marshal(note)
		if err != nil {
			return err
		}
		value = new(string(text))
	}
	annotation, resource := s.Workload.Pool.NotePrefix()+s.Container, s.Workload.Resource()
	var err error
	switch {
	case s.Workload.StrictOperator != "":
		err = s.setNoteElsewhere(ctx, annotation, value)
	case !s.Workload.IsCustom():
		err = s.annotateWorkload(ctx, annotation, value)
	case resource.Kind.Annotate:
		err = s.annotateResource(ctx, resource, annotation, value)
	case !s.actuator.DryRun:
		s.actuator.Operators.remember(resource, annotation, value)
	}
	if err != nil {
		return fmt.Errorf("note the size on the workload: %w", err)
	}
	if !s.actuator.DryRun {
		s.countRemovals(annotation, value)
	}
	return nil
}

// Some operators set the annotations of their workloads as a whole, and so remove a note as soon as it is written.
const (
	// removalTime is how soon after its write a note has to be missing to count as removed.
	removalTime = time.Minute
	// toleratedRemovals is how many removals in a row are put down to a person or a rollback.
	toleratedRemovals = 1
	// longestNotePause bounds the time between two writes of such a note, which doubles with each removal.
	longestNotePause = time.Hour
	// removalCountLifetime is how long the removals stay counted after that pause. The next write may come only with the next OOM kill, and
	// the kubelet waits up to five minutes before it restarts the container.
	removalCountLifetime = 10 * time.Minute
)

type noteKey struct {
	workload types.UID
	service  serviceID
}

// countRemovals slows the agent down if an operator keeps removing a note. It is called after each write of the note, and counts a removal
// if the note of the write before was missing.
//
// The first removal is tolerated. From the second on, a copy of the note is kept in memory: for 1 minute, then for 2, 4 and so on, up to an
// hour. While that copy exists, the agent does not miss the note, and so does not write it again.
func (s *step) countRemovals(annotation string, value *string) {
	k, key := s.controller, noteKey{s.Workload.UID, idOf(&s.Service)}
	counted, wasWritten := k.noteRemovals.Get(key)
	removals, _ := counted.(int)
	// The step read the workload before its own writes. So only on the step's first write does a missing annotation show a removal.
	if _, isThere := s.Workload.Annotations[annotation]; wasWritten && !isThere && !s.hasSetNote {
		removals++
	}
	s.hasSetNote = true
	countLifetime := removalTime
	if removals > toleratedRemovals {
		// The shift is capped so that it cannot overflow.
		pause := min(removalTime<<min(removals-toleratedRemovals-1, 8), longestNotePause)
		s.actuator.notes.set(keyOf(s.Workload).path(), annotation, value, pause)
		countLifetime = pause + removalCountLifetime
	}
	k.noteRemovals.Set(key, removals, countLifetime)
	if value == nil {
		k.noteRemovals.Delete(key)
	}
}

// describeUndoneNote returns the warning for a note that keeps being removed, or "".
func (s *step) describeUndoneNote() string {
	counted, _ := s.controller.noteRemovals.Get(noteKey{s.Workload.UID, idOf(&s.Service)})
	if removals, _ := counted.(int); removals <= toleratedRemovals {
		return ""
	}
	return "something keeps removing its annotation " + s.Workload.Pool.NotePrefix() + s.Container + ", so new pods may lose their size: " +
		"configure its operator or deployer to leave that annotation alone"
}

// setNoteElsewhere stores the note of a StatefulSet with a strict operator, on the custom resource or else in memory. It also removes a
// note that is stored on the StatefulSet itself.
func (s *step) setNoteElsewhere(ctx context.Context, annotation string, value *string) error {
	if resource := s.Workload.Resource(); resource != nil && resource.Kind.Annotate {
		if err := s.annotateResource(ctx, resource, scopeOf(s.Workload)+annotation, value); err != nil {
			return err
		}
		value = nil // Remove the note from memory, where it was put if the resource could not be read earlier.
	}
	if !s.actuator.DryRun {
		s.actuator.notes.set(keyOf(s.Workload).path(), annotation, value, noteLifetime)
	}
	return s.annotateWorkload(ctx, annotation, nil)
}

func annotationPatch(uid types.UID, changes map[string]*string) object {
	return object{"metadata": object{"uid": uid, "annotations": changes}}
}

func (s *step) annotateWorkload(ctx context.Context, annotation string, value *string) error {
	changes := map[string]*string{}
	// If the node pools of a DaemonSet have changed, the same patch replaces the notes of the earlier pools.
	maps.Copy(changes, s.Workload.Pool.NoteChanges)
	changes[annotation] = value
	return s.patchWorkload(ctx, types.MergePatchType, annotationPatch(s.Workload.UID, changes), s.options(noteManager))
}

func (s *step) annotateResource(ctx context.Context, r *operator.Resource, annotation string, value *string) error {
	patch := annotationPatch(r.GetUID(), map[string]*string{annotation: value})
	return s.actuator.Operators.patch(ctx, r, r.Unstructured, types.MergePatchType, patch, s.options(noteManager))
}
