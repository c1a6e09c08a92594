package manifest

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Document is one document of a YAML file. Its comments may have any characters, and one without an object has only them.
type Document struct {
	Comments []string
	Object   map[string]any
}

// Print prints documents as one YAML file.
func Print(out io.Writer, documents []Document) error {
	for i, document := range documents {
		if i > 0 && documents[i-1].Object != nil {
			fmt.Fprintln(out, "---")
		}
		for _, comment := range document.Comments {
			printable.Line(out, "# %s", comment)
		}
		if document.Object == nil {
			fmt.Fprintln(out)
			continue
		}
		encoded, err := json.Marshal(document.Object)
		if err == nil {
			encoded, err = printable.YAML(encoded)
		}
		if err == nil {
			_, err = out.Write(encoded)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Entry is the size that a service should have in its manifest.
type Entry struct {
	*tidemarkv1.Recommendation
	Requests size.Size
	Limits   size.Limits

	published *tidemarkv1.Recommendation // with temporary CPU and the plans of this minute, which its causes are about

	writtenLimits size.Limits // those that are replaced in a file, which may differ from the current ones
	mainContainer string      // of its pod; empty if that is unknown, or an init container

	setting          string // why a setting in the repository keeps more memory than is recommended
	keepsMemory      bool   // it keeps all of it
	isSettingUnknown bool
}

// NewEntries returns the entry of each service, which may be its current size.
func NewEntries(recommendations []*tidemarkv1.Recommendation) (entries []Entry) {
	containers := map[string]string{}
	for _, r := range recommendations {
		if !isInitContainer(r) {
			containers[r.GetService()] = r.GetWorkload().GetContainer()
		}
	}
	for _, r := range recommendations {
		main, _ := model.MainService(r.GetService(), r.GetWorkload())
		requests, limits := model.ManifestSize(r)
		lasting := model.Lasting(r)
		switch { // What is recommended for this minute or for this day is no goal for a manifest.
		case r.GetPlanned() != nil:
			lasting = proto.CloneOf(lasting)
			lasting.Recommended, lasting.RecommendedLimits, lasting.Partial = model.SizeToAPI(requests), model.LimitsToAPI(limits), nil
		case r.GetManifestMemoryBytes() > 0:
			lasting = proto.CloneOf(lasting)
			lasting.Recommended.MemoryBytes = model.LastingMemory(r, r.GetRecommended().GetMemoryBytes(), limits.MemoryBytes)
		}
		entries = append(entries, Entry{Recommendation: lasting, Requests: requests, Limits: limits, published: r, mainContainer: containers[main]})
	}
	return entries
}

func isInitContainer(r *tidemarkv1.Recommendation) bool {
	return r.GetLabels()[labelname.InitContainer] == "true"
}

func (e Entry) isSidecar() bool {
	_, isSidecar := model.MainService(e.GetService(), e.GetWorkload())
	return isSidecar
}

// workload returns what the server knows of the controller of its pods.
func (e Entry) workload() operator.Workload {
	w := e.GetWorkload()
	return operator.Workload{Kind: w.GetKind(), Name: w.GetName(), Labels: e.GetLabels(), LacksGroup: w.GetUid() == ""}
}

// Unchanged returns the entry with the current size.
func (e Entry) Unchanged() Entry {
	e.Requests, e.Limits = model.SizeFromAPI(e.GetCurrent()), model.LimitsFromAPI(e.GetCurrentLimits())
	return e
}

// Change returns the largest change of a request, a limit or the replicas, as a share of the current amount. Where
// max_change allows only a part, the whole change counts, or a threshold above max_change would never be reached.
func (e Entry) Change() float64 {
	current, whole := model.SizeFromAPI(e.GetCurrent()), e.Requests
	for _, r := range size.Resources {
		if whole.Get(r) != current.Get(r) {
			whole.Set(r, model.SizeFromAPI(e.GetRecommended()).Get(r))
		}
	}
	amounts := func(l size.Limits) size.Size { return size.Size{CPUMillis: l.CPUMillis, MemoryBytes: l.MemoryBytes} }
	return max(model.LargestChange(current, whole),
		model.LargestChange(amounts(model.LimitsFromAPI(e.GetCurrentLimits())), amounts(e.Limits)))
}

// mayDifferFromManifest reports whether an export of all sizes has to name the entry if it leaves that out. An agent may have resized
// its pods, which would lose that size. Nearly every pod of a mesh has an injected container, so one of those must have been changed.
func (e Entry) mayDifferFromManifest() bool {
	return !e.isSidecar() || !kube.IsInjected(e.GetWorkload().GetContainer()) || e.GetLastChange() != nil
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
	if e.Change() == 0 {
		// The manifest is not known here, and has another size if an agent has resized the pods.
		lines := []string{e.GetService() + ": the size that it has in the cluster"}
		if last := e.GetLastChange().GetSentence(); last != "" {
			lines = append(lines, "  its last change: "+last)
		}
		return lines
	}
	return append([]string{e.GetService() + ": " + e.describeChanges()}, e.explanation()...)
}

// describeChanges says how the requests differ from the current ones, or returns "" if nothing does.
func (e Entry) describeChanges() string {
	current, recommended := model.SizeFromAPI(e.GetCurrent()), model.SizeFromAPI(e.GetRecommended())
	var changes []string
	for _, r := range size.Resources {
		from, to := current.Get(r), e.Requests.Get(r)
		if from == to {
			continue
		}
		change := fmt.Sprintf("%s from %s to %s", r, r.Format(from), r.Format(to))
		if to != recommended.Get(r) && (r != size.Memory || e.setting == "") {
			change += " (as far as max_change allows towards " + r.Format(recommended.Get(r)) + ")"
		}
		changes = append(changes, change)
	}
	if len(changes) == 0 && e.Change() > 0 {
		return "another limit"
	}
	return strings.Join(changes, ", ")
}

// explanation returns indented lines with what a reviewer should look at, and then the reasons for each change.
func (e Entry) explanation() (lines []string) {
	for _, caution := range e.cautions() {
		lines = append(lines, "  caution: "+caution)
	}
	var messages []string
	for _, r := range size.Resources {
		if e.changes(r) {
			messages = append(messages, e.reasonsFor(r)...)
		}
	}
	for _, message := range append(messages, e.otherReasons()...) {
		lines = append(lines, "  "+message)
	}
	return lines
}

func (e Entry) cautions() []string {
	if e.Limits.Known {
		return e.DeepCuts()
	}
	return append(e.DeepCuts(), "no source has reported its limits: if there are any, scale them with the requests")
}

// changes reports whether the request or the limit of a resource differs from the current one.
func (e Entry) changes(r size.Resource) bool {
	current := e.Unchanged()
	changesLimit := r != size.Replicas && e.Limits.Get(r) != current.Limits.Get(r)
	return e.Requests.Get(r) != current.Requests.Get(r) || changesLimit
}

func (e Entry) changeOf(r size.Resource) sentence.Change {
	current := e.Unchanged()
	return sentence.Change{Resource: r, From: follow.AmountOf(r, current.Requests, current.Limits), To: follow.AmountOf(r, e.Requests, e.Limits)}
}

// reasonsFor says why a resource changes.
func (e Entry) reasonsFor(r size.Resource) (messages []string) {
	if text := sentence.Exported(e.published, e.changeOf(r)); text != "" {
		messages = append(messages, text)
	}
	if r == size.Memory && e.setting != "" {
		return append(messages, e.setting)
	}
	return messages
}

// holdsOf returns the messages that say why a resource stays as it is.
func (e Entry) holdsOf(r size.Resource) (messages []string) {
	for _, why := range e.GetReasons() {
		holdsIt := reason.Resource(why.GetCode()) == model.ResourceKey(r) && reason.IsWait(why.GetCode())
		if holdsIt && why.GetMessage() != "" {
			messages = append(messages, why.GetMessage())
		}
	}
	return messages
}

// otherReasons returns the messages that may be about any resource, unless the sentence of a change has said that.
func (e Entry) otherReasons() (messages []string) {
	for _, why := range e.GetReasons() {
		if why.GetCode() == reason.NoAgent || why.GetCode() == reason.Routine {
			continue // An export takes the place of an agent.
		}
		isCause := slices.ContainsFunc(e.GetCauses(), func(c *tidemarkv1.Cause) bool { return c.GetReason().GetCode() == why.GetCode() })
		isGeneral := reason.Resource(why.GetCode()) == "" && !reason.OnlyDelays(why.GetCode())
		if isGeneral && !isCause && why.GetMessage() != "" {
			messages = append(messages, why.GetMessage())
		}
	}
	return messages
}

// DeepCuts names the limits that fall by more than half. No agent reverts a size in Git that turns out to be too small, and the
// history may lack the service's start or its busiest day.
func (e Entry) DeepCuts() (cuts []string) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		from, to := max(model.LimitsFromAPI(e.GetCurrentLimits()).Get(r), e.writtenLimits.Get(r)), e.Limits.Get(r)
		if to > 0 && 2*to < from {
			cuts = append(cuts, fmt.Sprintf("the %s limit falls by more than half, from %s to %s", r, r.Format(from), r.Format(to)))
		}
	}
	return cuts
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
