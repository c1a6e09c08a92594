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

// A note is an annotation of its workload. Where the workload is custom or has a strict operator, it is one of the custom resource
// instead, and where that must not be annotated or is unknown, it is kept in memory.

// noteLifetime is how long the notes of a StatefulSet stay in memory after their last change. They are kept by its name, and so outlast
// an operator that makes it again.
const noteLifetime = 30 * 24 * time.Hour

// memory holds the annotations that objects would have. The zero value is empty.
type memory struct {
	mu    sync.Mutex
	memos map[string]memo
}

type memo struct {
	annotations map[string]string
	expires     time.Time
}

// set keeps an annotation. A nil value removes it.
func (m *memory) set(key, annotation string, value *string, lifetime time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.memos, func(_ string, old memo) bool { return time.Now().After(old.expires) })
	annotations := merged(m.memos[key].annotations) // Snapshots share the map.
	delete(annotations, annotation)
	if value != nil {
		annotations[annotation] = *value
	}
	if m.memos == nil {
		m.memos = map[string]memo{}
	}
	m.memos[key] = memo{annotations, time.Now().Add(lifetime)}
}

func (m *memory) get(key string) map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Now().After(m.memos[key].expires) {
		return nil
	}
	return m.memos[key].annotations
}

// scopeOf returns what precedes the annotation of a note on a custom resource, which may have several StatefulSets.
func scopeOf(w *pods.Workload) string { return w.Name + "." }

// addNotes gives a workload the notes that are kept elsewhere.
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

func (s *step) setNote(ctx context.Context, note *kube.Note) error {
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
	// removalTime is how soon a note has to be missing again for that to count.
	removalTime = time.Minute
	// toleratedRemovals is how often in a row a person or a rollback may be the cause.
	toleratedRemovals = 1
	// longestNotePause bounds the time between two writes of such a note, which doubles with each removal.
	longestNotePause = time.Hour
	// removalMemory is how long after that time the removals still count. The next write may wait for a kill, and the kubelet backs off for
	// up to five minutes.
	removalMemory = 10 * time.Minute
)

type noteKey struct {
	workload types.UID
	service  serviceID
}

// countRemovals follows the write of a note. If that keeps being undone, memory stands in for the annotation, ever longer. The planner
// writes the note again only when it is missing from both.
func (s *step) countRemovals(annotation string, value *string) {
	k, key := s.controller, noteKey{s.Workload.UID, idOf(&s.Service)}
	counted, wasWritten := k.noteRemovals.Get(key)
	removals, _ := counted.(int)
	if _, isThere := s.Workload.Annotations[annotation]; wasWritten && !isThere && !s.hasSetNote {
		removals++
	}
	s.hasSetNote = true
	remembered := removalTime
	if removals > toleratedRemovals {
		pause := min(removalTime<<min(removals-toleratedRemovals-1, 8), longestNotePause)
		s.actuator.notes.set(keyOf(s.Workload).path(), annotation, value, pause)
		remembered = pause + removalMemory
	}
	k.noteRemovals.Set(key, removals, remembered)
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

// setNoteElsewhere also removes a note that is stored on the StatefulSet itself.
func (s *step) setNoteElsewhere(ctx context.Context, annotation string, value *string) error {
	if resource := s.Workload.Resource(); resource != nil && resource.Kind.Annotate {
		if err := s.annotateResource(ctx, resource, scopeOf(s.Workload)+annotation, value); err != nil {
			return err
		}
		value = nil // Memory may have an earlier one, from when the resource could not be read.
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
	maps.Copy(changes, s.Workload.Pool.NoteChanges)
	changes[annotation] = value
	return s.patchWorkload(ctx, types.MergePatchType, annotationPatch(s.Workload.UID, changes), s.options(noteManager))
}

func (s *step) annotateResource(ctx context.Context, r *operator.Resource, annotation string, value *string) error {
	patch := annotationPatch(r.GetUID(), map[string]*string{annotation: value})
	return s.actuator.Operators.patch(ctx, r, r.Unstructured, types.MergePatchType, patch, s.options(noteManager))
}
