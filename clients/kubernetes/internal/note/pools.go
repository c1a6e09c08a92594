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
// The pods of a DaemonSet may be split by node pool, and each pool then has its own size and its own note, the annotation in which the
// agent stores the size for a container in new pods. The name of that annotation is a prefix, which tells the pool, and the container's
// name. In the copy, the pool's notes have the ordinary annotation names, so that no other code has to know of pools. Without a split, the
// notes apply to all pods.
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
			obsolete[container], view.Pool.NoteChanges[annotation] = append(obsolete[container], annotation), nil
		}
	}
	view.Annotations = maps.Clone(w.Annotations)
	// Put the merged note wherever the present split has no note yet.
	for container, annotations := range obsolete {
		merged := mergeNotes(w, container, annotations, now)
		delete(view.Annotations, kube.NotePrefix+container)
		for _, prefix := range prefixes {
			if _, ok := view.Annotations[prefix+container]; !ok {
				view.Annotations[prefix+container], view.Pool.NoteChanges[prefix+container] = merged, &merged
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
func mergeNotes(w *pods.Workload, container string, annotations []string, now time.Time) string {
	n := Read(w, container, now)
	for _, annotation := range annotations {
		if annotation == kube.NotePrefix+container {
			continue
		}
		inPool := *w
		inPool.Annotations = map[string]string{kube.NotePrefix + container: w.Annotations[annotation]}
		other := Read(&inPool, container, now)
		if n.Template() == (pods.Size{}) && n.Size() == (pods.Size{}) { // A webhook injects the container.
			n = n.AssumeTemplate(other.data.Template)
		}
		size := n.Size()
		for _, r := range pods.Resources {
			if other.Size()[r].Exceeds(size[r]) {
				size[r] = size[r].AtLeast(other.Size()[r])
				n.goal.Size[r] = size[r]
			}
		}
		n.data.Size, n.data.Main = size.Requirements(), n.data.Main || other.data.Main
		// Earlier lists the sizes that the agent has given to pods. With the pool's size in it, the agent recognizes the pool's pods as
		// sized by itself, and puts them back to the template's size if sizing is turned off.
		n.data.Earlier = append(n.data.Earlier, other.data.Size)
		if other.ChangeTime().After(n.ChangeTime()) {
			n.data.Time = other.data.Time
		}
	}
	text, _ := json.Marshal(n.ToStore(Followers{n.data.Main, n.data.OwnInit})) // This cannot fail, as all of it was decoded from JSON.
	return string(text)
}
