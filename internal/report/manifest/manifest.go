// Package manifest turns recommendations into what belongs in Git: Kustomize patches, or resources for Helm values.
package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Document is one document of a YAML file. Its comments may have any characters, and one without an object has only them.
type Document struct {
	Comments []string
	Object   map[string]any
}

// Entry is the size that a service should have in its manifest.
type Entry struct {
	*tidemarkv1.Recommendation
	Requests size.Size
	Limits   size.Limits
}

// NewEntry returns the entry of a service, which may be its current size.
func NewEntry(r *tidemarkv1.Recommendation) Entry {
	requests, limits := model.ManifestSize(r)
	return Entry{r, requests, limits}
}

// Unchanged returns the entry with the current size.
func (e Entry) Unchanged() Entry {
	return Entry{e.Recommendation, model.SizeFromAPI(e.GetCurrent()), model.LimitsFromAPI(e.GetCurrentLimits())}
}

// Change returns the largest change of a request, a limit or the replicas, as a share of the current amount.
func (e Entry) Change() float64 {
	amounts := func(l size.Limits) size.Size { return size.Size{CPUMillis: l.CPUMillis, MemoryBytes: l.MemoryBytes} }
	return max(model.LargestChange(model.SizeFromAPI(e.GetCurrent()), e.Requests),
		model.LargestChange(amounts(model.LimitsFromAPI(e.GetCurrentLimits())), amounts(e.Limits)))
}

func (e Entry) changesReplicas() bool {
	return e.Requests.Replicas != int64(e.GetCurrent().GetReplicas())
}

// resources returns a container's field of that name.
func (e Entry) resources() map[string]any {
	resources := map[string]any{}
	for name, get := range map[string]func(size.Resource) int64{"requests": e.Requests.Get, "limits": e.Limits.Get} {
		amounts := map[string]any{}
		for _, r := range []size.Resource{size.CPU, size.Memory} {
			if get(r) > 0 {
				amounts[model.ResourceKey(r)] = r.Format(get(r))
			}
		}
		if len(amounts) > 0 {
			resources[name] = amounts
		}
	}
	return resources
}

// comments returns what changes, and why.
func (e Entry) comments() []string {
	current := model.SizeFromAPI(e.GetCurrent())
	var changes []string
	for _, r := range size.Resources {
		if from, to := current.Get(r), e.Requests.Get(r); from != to {
			changes = append(changes, fmt.Sprintf("%s from %s to %s", r, r.Format(from), r.Format(to)))
		}
	}
	if e.Change() == 0 {
		return []string{e.GetService() + ": unchanged"}
	}
	comments := []string{e.GetService() + ": " + cmp.Or(strings.Join(changes, ", "), "a higher limit")}
	for _, why := range e.GetReasons() {
		if !reason.OnlyDelays(why.GetCode()) {
			comments = append(comments, "  "+why.GetMessage())
		}
	}
	if !e.Limits.Known {
		comments = append(comments, "  no source has reported its limits: if there are any, scale them with the requests")
	}
	return comments
}

// Values returns a document for each entry, with the field resources that most Helm charts have.
func Values(entries []Entry) (documents []Document) {
	for _, e := range sorted(entries) {
		document := Document{e.comments(), map[string]any{"resources": e.resources()}}
		if w := e.GetWorkload(); w != nil {
			document.Comments = append(document.Comments, "  container "+w.GetContainer()+" of "+model.DescribeWorkload(w))
		}
		documents = append(documents, document)
	}
	return documents
}

func sorted(entries []Entry) []Entry {
	return slices.SortedFunc(slices.Values(entries), func(a, b Entry) int { return strings.Compare(a.GetService(), b.GetService()) })
}
