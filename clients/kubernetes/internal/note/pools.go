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

// InPool returns a DaemonSet whose notes are those of one pool of a split, so that no other code has to know of pools. Without a split, they
// are for all pods.
//
// Notes that are left from another split are merged into one, which stands in for those that are missing. The next write stores that.
func InPool(w *pods.Workload, split kube.Split, pool string, now time.Time) *pods.Workload {
	prefixes := []string{kube.NotePrefix}
	part := *w
	part.Pool = pods.Pool{Name: pool, Split: split, NoteChanges: map[string]*string{}}
	if pool != "" {
		prefixes = nil
		for _, other := range split.Pools {
			prefixes = append(prefixes, split.NotePrefixOf(other))
		}
	}
	left := map[string][]string{} // the annotations, by container
	for _, annotation := range slices.Sorted(maps.Keys(w.Annotations)) {
		if container, ok := kube.CutNote(annotation); ok && !slices.Contains(prefixes, strings.TrimSuffix(annotation, container)) {
			left[container], part.Pool.NoteChanges[annotation] = append(left[container], annotation), nil
		}
	}
	part.Annotations = maps.Clone(w.Annotations)
	for container, annotations := range left {
		merged := merge(w, container, annotations, now)
		delete(part.Annotations, kube.NotePrefix+container)
		for _, prefix := range prefixes {
			if _, ok := part.Annotations[prefix+container]; !ok {
				part.Annotations[prefix+container], part.Pool.NoteChanges[prefix+container] = merged, &merged
			}
		}
	}
	own := part.Pool.NotePrefix()
	for annotation, text := range maps.Clone(part.Annotations) {
		if container, ok := strings.CutPrefix(annotation, own); ok {
			part.Annotations[kube.NotePrefix+container] = text
		}
	}
	return &part
}

// merge returns a note that is safe for any pod. That is the one for all pods, or else the template, with all that the notes in some
// annotations have more. What only those have less may be too little for other nodes.
func merge(w *pods.Workload, container string, annotations []string, now time.Time) string {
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
		n.data.Earlier = append(n.data.Earlier, other.data.Size) // Its pods get back what they have given up, if sizing is turned off.
		if other.Changed().After(n.Changed()) {
			n.data.Time = other.data.Time
		}
	}
	text, _ := json.Marshal(n.ToStore(Followers{n.data.Main, n.data.OwnInit})) // All of it has been decoded.
	return string(text)
}
