package note

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// InPool returns a copy of a DaemonSet that stands for the pods in one node pool.
//
// A note is an annotation of a workload. In it, the agent stores the size that one container gets in new pods. The annotation's name is a
// prefix and the container's name. The ordinary prefix is kube.NotePrefix, and such a note applies to all pods.
//
// The pods of a DaemonSet may be split by node pool. Each pool then has its own size, and its own notes with its own prefix. In the copy,
// the pool's notes have the ordinary names, so that no other code has to know of pools. pool is "" if there is no split.
//
// After the split has changed, the workload still has the notes of the earlier split. Those are merged into one note per container, which
// takes the place of each note that is missing. The next write of a note stores the result.
func InPool(w *pods.Workload, split kube.Split, pool string, now time.Time) *pods.Workload {
	// prefixes are those of the notes that belong to the present split.
	prefixes := []string{kube.NotePrefix}
	view := *w
	view.Pool = pods.Pool{Name: pool, Split: split, NoteChanges: map[string]*string{}}
	if pool != "" {
		prefixes = nil
		for _, other := range split.Pools {
			prefixes = append(prefixes, split.NotePrefixOf(other))
		}
	}
	// Find the notes with any other prefix. NoteChanges collects the changes for the next write, where nil removes an annotation.
	obsolete := map[string][]string{} // the annotations of an earlier split, by container
	for _, annotation := range slices.Sorted(maps.Keys(w.Annotations)) {
		if container, ok := kube.CutNote(annotation); ok && !slices.Contains(prefixes, strings.TrimSuffix(annotation, container)) {
			obsolete[container] = append(obsolete[container], annotation)
			view.Pool.NoteChanges[annotation] = nil
		}
	}
	view.Annotations = maps.Clone(w.Annotations)
	// Put the merged note wherever the present split has no note yet.
	for container, annotations := range obsolete {
		merged := mergeNotes(w, container, annotations, now)
		// If the split has ended, a note for all pods may exist beside those of the pools, and may be too small for some pool. The merged
		// note includes it and has to replace it, so make it count as missing.
		delete(view.Annotations, kube.NotePrefix+container)
		for _, prefix := range prefixes {
			if _, ok := view.Annotations[prefix+container]; !ok {
				view.Annotations[prefix+container] = merged
				view.Pool.NoteChanges[prefix+container] = &merged
			}
		}
	}
	// Copy the notes of the wanted pool to the ordinary names.
	poolPrefix := view.Pool.NotePrefix()
	for annotation, text := range maps.Clone(view.Annotations) {
		if container, ok := strings.CutPrefix(annotation, poolPrefix); ok {
			view.Annotations[kube.NotePrefix+container] = text
		}
	}
	return &view
}

// mergeNotes returns a note that is safe for a pod on any node. It starts with the note for all pods, or else with the template, and takes
// each higher amount from the notes in the given annotations. It ignores their lower amounts, which may be too little for other nodes.
//
// A note has two sizes, and both are raised: the size for new pods, which n.Size() reads from n.data.Size, and the size that the running
// pods should reach, n.goal.Size. n.data is the content of the annotation.
func mergeNotes(w *pods.Workload, container string, annotations []string, now time.Time) string {
	n := Read(w, container, now)
	for _, annotation := range annotations {
		if annotation == kube.NotePrefix+container {
			continue
		}
		inPool := *w
		inPool.Annotations = map[string]string{kube.NotePrefix + container: w.Annotations[annotation]}
		other := Read(&inPool, container, now)
		// A webhook injects the container, so the template does not have it, and there is no note for all pods either. Start from the
		// container's original size, which the pool's note has recorded.
		if n.Template() == (pods.Size{}) && n.Size() == (pods.Size{}) {
			n = n.AssumeTemplate(other.data.Template)
		}
		highest := n.Size()
		for _, r := range pods.Resources {
			if other.Size()[r].Exceeds(highest[r]) {
				highest[r] = highest[r].AtLeast(other.Size()[r])
				n.goal.Size[r] = highest[r]
			}
		}
		n.data.Size = highest.Requirements()
		n.data.Main = n.data.Main || other.data.Main // Main says that this is the pod's main container, and not a sidecar.
		// Earlier lists the sizes that the agent has given to pods. With the pool's size in it, the agent recognizes the pool's pods as
		// sized by itself, and puts them back to the template's size if sizing is turned off.
		n.data.Earlier = append(n.data.Earlier, other.data.Size)
		if other.ChangeTime().After(n.ChangeTime()) {
			n.data.Time = other.data.Time
		}
	}
	// Followers are the init containers that get the main container's size too. OwnInit lists those that do not. ToStore overwrites both
	// fields with its argument, so pass the note's own values to keep them.
	text, _ := json.Marshal(n.ToStore(Followers{n.data.Main, n.data.OwnInit})) // This cannot fail, as all of it was decoded from JSON.
	return string(text)
}
