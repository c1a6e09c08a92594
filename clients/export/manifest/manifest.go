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

// This file has what all kinds of export share: Entry, which is the size to export for one service, the sentences that explain its change,
// and the printing of YAML documents.

// Document is one document of a YAML file. Its comments may contain any characters, as Print escapes them. If Object is nil, the document
// consists only of comments.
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

// Entry is the size that a service, which is one container of one workload, should have in its manifest. The embedded recommendation of
// Tidemark's server has the current size and the reasons.
//
// An entry has three sizes. For example, a service has 4 CPUs and needs 1, and its policy allows only half of the CPU to go in one change:
//
//   - GetCurrent is the size in the cluster, 4 CPUs. Unchanged returns an entry with that size.
//   - GetRecommended is the size that the service should have in the end, 1 CPU.
//   - Requests and Limits are the size to export now, 2 CPUs. The policy's field max_change sets that bound.
//
// A size in Git stays for days. So the sizes leave out what holds only for a while: CPU that is added temporarily for a peak, and pins with
// an end. A pin is a size that a person has fixed by hand.
type Entry struct {
	*tidemarkv1.Recommendation
	Requests size.Size
	Limits   size.Limits

	// published is the recommendation as the server has sent it, with temporary CPU and with the pins and minimums that apply at the
	// moment. The causes of a change refer to this one.
	published *tidemarkv1.Recommendation

	writtenLimits size.Limits // the limits that the file has before the edit, which may differ from those in the cluster
	mainContainer string      // the main container of its pod; empty if that is unknown or is an init container

	// A setting is an option of the program in the container that needs a certain amount of memory, such as -Xmx of a JVM.
	setting          string // why a setting in the repository keeps more memory than is recommended
	keepsMemory      bool   // that setting prevents any scale-down of memory
	isSettingUnknown bool   // there are signs of such a setting, but its value is unknown
}

// NewEntries returns an entry for each recommendation. A service that needs no change gets an entry with its current size.
func NewEntries(recommendations []*tidemarkv1.Recommendation) (entries []Entry) {
	containers := map[string]string{} // the name of each service's container, except for init containers
	for _, r := range recommendations {
		if !isInitContainer(r) {
			containers[r.GetService()] = r.GetWorkload().GetContainer()
		}
	}
	for _, r := range recommendations {
		main, _ := model.MainService(r.GetService(), r.GetWorkload())
		requests, limits := model.ManifestSize(r)
		lasting := model.Lasting(r)
		// The recommended size may hold only for the moment, but the text of the export compares the written size with it. So replace it
		// with the size that lasts.
		switch {
		case r.GetPlanned() != nil: // The policy has minimums for certain hours, or a pin with an end is in force.
			lasting = proto.CloneOf(lasting)
			lasting.Recommended, lasting.RecommendedLimits, lasting.Partial = model.SizeToAPI(requests), model.LimitsToAPI(limits), nil
		case r.GetManifestMemoryBytes() > 0: // The recommended memory follows only the last day, and a manifest needs at least this much.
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

// workload returns what the server knows of the workload. Without a UID, its kind was reported without an API group, and may be of any.
func (e Entry) workload() operator.Workload {
	w := e.GetWorkload()
	return operator.Workload{Kind: w.GetKind(), Name: w.GetName(), Labels: e.GetLabels(), LacksGroup: w.GetUid() == ""}
}

// Unchanged returns the entry with the current size.
func (e Entry) Unchanged() Entry {
	e.Requests, e.Limits = model.SizeFromAPI(e.GetCurrent()), model.LimitsFromAPI(e.GetCurrentLimits())
	return e
}

// Change returns the largest change of a request, a limit or the replicas, as a share of the current amount.
//
// The policy's max_change may allow only a step towards the recommended size, and the whole distance counts then. The export skips changes
// below --min-change. If only the step counted, a max_change of 10 % with a --min-change of 20 % would never export anything.
func (e Entry) Change() float64 {
	current, whole := model.SizeFromAPI(e.GetCurrent()), e.Requests
	for _, r := range size.Resources {
		if whole.Get(r) != current.Get(r) {
			// This resource changes, so count the whole distance to its recommended amount.
			whole.Set(r, model.SizeFromAPI(e.GetRecommended()).Get(r))
		}
	}
	amounts := func(l size.Limits) size.Size { return size.Size{CPUMillis: l.CPUMillis, MemoryBytes: l.MemoryBytes} }
	return max(model.LargestChange(current, whole),
		model.LargestChange(amounts(model.LimitsFromAPI(e.GetCurrentLimits())), amounts(e.Limits)))
}

// mayDifferFromManifest reports whether Tidemark's agent may have resized the pods in place, so that they differ from their manifest. The
// pods could lose that size with the next rollout. So if an export with --all cannot write such a size, it has to name the service. (That
// flag also writes the sizes that need no change in the cluster.)
//
// The result is true for every container, except for an injected one without a known change. Nearly every pod of a service mesh has an
// injected container, and naming them all would be noise.
func (e Entry) mayDifferFromManifest() bool {
	return !e.isSidecar() || !kube.IsInjected(e.GetWorkload().GetContainer()) || e.GetLastChange() != nil
}

func (e Entry) changesReplicas() bool {
	return e.Requests.Replicas != int64(e.GetCurrent().GetReplicas())
}

// resources returns the size in the form of a container's field resources.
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
		// The exported amount falls short of the recommended one because of max_change, unless a setting has kept the memory higher.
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

// holdsOf returns the server's messages that say why a change of a resource has to wait.
func (e Entry) holdsOf(r size.Resource) (messages []string) {
	for _, why := range e.GetReasons() {
		holdsIt := reason.Resource(why.GetCode()) == model.ResourceKey(r) && reason.IsWait(why.GetCode())
		if holdsIt && why.GetMessage() != "" {
			messages = append(messages, why.GetMessage())
		}
	}
	return messages
}

// otherReasons returns the messages that are not about one resource. It omits the causes of a change, which reasonsFor describes.
func (e Entry) otherReasons() (messages []string) {
	for _, why := range e.GetReasons() {
		if why.GetCode() == reason.NoAgent || why.GetCode() == reason.Routine {
			continue // These are about changes by an agent, and an export takes the place of an agent.
		}
		isCause := slices.ContainsFunc(e.GetCauses(), func(c *tidemarkv1.Cause) bool { return c.GetReason().GetCode() == why.GetCode() })
		isGeneral := reason.Resource(why.GetCode()) == "" && !reason.OnlyDelays(why.GetCode())
		if isGeneral && !isCause && why.GetMessage() != "" {
			messages = append(messages, why.GetMessage())
		}
	}
	return messages
}

// DeepCuts returns a sentence for each limit that falls by more than half. Such a change needs a review: no agent reverts a size in Git
// that turns out to be too small, and the history may lack the service's start or its busiest day.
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
