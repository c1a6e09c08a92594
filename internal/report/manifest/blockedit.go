package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/input/yamledit"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// blockEdit puts the size of one service into its block.
type blockEdit struct {
	block
	entry      Entry
	allAmounts bool

	edits   []yamledit.Edit
	changes []string
	notes   []string
}

// amountChange is the request and limit to write for a resource. What is 0 stays as it is.
type amountChange struct{ request, limit int64 }

// apply makes all edits or none.
func (b *blockEdit) apply() error {
	written, err := b.resources()
	if err != nil {
		return err
	}
	isEmpty := written == kube.Resources{}
	cpu, cpuErr := b.changeOf(size.CPU, written.CPURequest, written.CPULimit, isEmpty)
	memory, memoryErr := b.changeOf(size.Memory, written.MemoryRequest, written.MemoryLimit, isEmpty)
	if err := cmp.Or(cpuErr, memoryErr); err != nil {
		return err
	}
	changes := [2]amountChange{size.CPU: cpu, size.Memory: memory}
	if changes != [2]amountChange{} {
		if err := b.plan(b.parent, resourcesField(b.key, changes), ""); err != nil {
			return err
		}
		if err := b.planInitContainers(written, changes); err != nil {
			return err
		}
	}
	if err := b.planReplicas(); err != nil {
		return err
	}
	b.file.Apply(b.edits...)
	b.file.edited = b.file.edited || len(b.edits) > 0
	return nil
}

func (b *blockEdit) notef(format string, args ...any) {
	b.notes = append(b.notes, b.entry.GetService()+" "+fmt.Sprintf(format, args...))
}

// changeOf compares the amounts of a resource with those of the block, which are 0 if it has none.
//
// A missing amount comes from elsewhere, such as a base, so it is added only if it changes. An empty block gets all amounts, because
// many charts and operators use their defaults only while it is empty. A resource that should not change is left alone, as the file may
// be ahead of the cluster.
func (b *blockEdit) changeOf(r size.Resource, writtenRequest, writtenLimit int64, isEmpty bool) (c amountChange, err error) {
	e := b.entry
	request, limit := e.Requests.Get(r), e.Limits.Get(r)
	requestChanges, limitChanges := request != model.SizeFromAPI(e.GetCurrent()).Get(r), limit != model.LimitsFromAPI(e.GetCurrentLimits()).Get(r)
	if limit > 0 && limit != writtenLimit && (writtenLimit > 0 || limitChanges || isEmpty && e.Change() > 0) {
		c.limit = limit
	}
	// Kubernetes takes the limit for a missing request.
	if request > 0 && request != writtenRequest && (writtenRequest > 0 || requestChanges || c.limit > 0 || isEmpty && e.Change() > 0) {
		c.request = request
	}
	mayCatchUp := b.allAmounts && !slices.Contains(e.GetWithheld(), model.ResourceKey(r))
	if c != (amountChange{}) && !requestChanges && !limitChanges && !isEmpty && !mayCatchUp {
		b.notef("has other amounts of %s in %s than in the cluster, which stay as no change of them is due", r, b.block)
		return amountChange{}, nil
	}
	if c.limit > 0 {
		b.entry.writtenLimits.Set(r, writtenLimit)
	}
	if limit == 0 && writtenLimit > 0 && c.request > writtenLimit {
		return c, fmt.Errorf("line %d has a %s limit that is below the new request of %s, and that no source has reported", b.line, r, r.Format(request))
	}
	return c, nil
}

func resourcesField(key string, changes [2]amountChange) yamledit.Field {
	requests, limits := yamledit.Field{Key: "requests"}, yamledit.Field{Key: "limits"}
	for i, c := range changes {
		r := size.Resource(i)
		if c.request > 0 {
			requests.Fields = append(requests.Fields, yamledit.Field{Key: model.ResourceKey(r), Value: r.Format(c.request)})
		}
		if c.limit > 0 {
			limits.Fields = append(limits.Fields, yamledit.Field{Key: model.ResourceKey(r), Value: r.Format(c.limit)})
		}
	}
	lists := slices.DeleteFunc([]yamledit.Field{requests, limits}, func(list yamledit.Field) bool { return list.Fields == nil })
	return yamledit.Field{Key: key, Fields: lists}
}

// plan adds an edit. Without a summary, it describes each value.
func (b *blockEdit) plan(parent *yaml.Node, field yamledit.Field, summary string) error {
	edit, err := b.file.Plan(parent, field)
	if err != nil {
		return err
	}
	b.edits = append(b.edits, edit)
	if summary != "" {
		b.changes = append(b.changes, summary)
		return nil
	}
	for _, c := range edit.Changes {
		name := strings.Join(c.Keys[max(0, len(c.Keys)-2):], ".")
		if c.From == "" {
			b.changes = append(b.changes, fmt.Sprintf("%s set to %s", name, c.To))
		} else {
			b.changes = append(b.changes, fmt.Sprintf("%s from %s to %s", name, c.From, c.To))
		}
	}
	return nil
}

// planInitContainers changes the init containers that were declared with the size of a main container. A pod reserves the request of
// its largest init container, so the change would otherwise free nothing.
func (b *blockEdit) planInitContainers(declared kube.Resources, changes [2]amountChange) error {
	if _, isSidecar := model.MainService(b.entry.GetService(), b.entry.GetWorkload()); isSidecar {
		return nil
	}
	isFollowed := false
	for _, container := range yamledit.Items(b.podSpec, "initContainers") {
		own, err := newBlock(b.file, container, "resources").resources()
		if err != nil || yamledit.Text(container, "restartPolicy") == "Always" {
			continue
		}
		var followed [2]amountChange
		for r, follows := range kube.FollowingInit(withDefaultRequests(own), withDefaultRequests(declared)) {
			if follows {
				followed[r] = changes[r]
			}
		}
		if followed == [2]amountChange{} {
			continue
		}
		isFollowed = true
		if err := b.plan(container, resourcesField("resources", followed), "the init container "+yamledit.Text(container, "name")+" follows"); err != nil {
			return err
		}
	}
	if !isFollowed && model.HasReason(b.entry.Recommendation, reason.InitFollows) {
		b.notef("has an init container of the same size: see that it follows, or its pods reserve no less")
	}
	return nil
}

func withDefaultRequests(r kube.Resources) kube.Resources {
	r.CPURequest, r.MemoryRequest = cmp.Or(r.CPURequest, r.CPULimit), cmp.Or(r.MemoryRequest, r.MemoryLimit)
	return r
}

func (b *blockEdit) planReplicas() error {
	e := b.entry
	replicas, written := strconv.FormatInt(e.Requests.Replicas, 10), yamledit.Text(b.spec, "replicas")
	mayCatchUp := b.allAmounts && e.GetSizesReplicas() && written != "" && !slices.Contains(e.GetWithheld(), model.ResourceKey(size.Replicas))
	isNumber := strings.Trim(written, "0123456789") == ""
	switch {
	case written == replicas, !e.changesReplicas() && !mayCatchUp:
		return nil
	case b.spec == nil || !isNumber:
		b.notef("should have %s replicas, which are written only where a plain workload has a number", replicas)
		return nil
	default:
		return b.plan(b.spec, yamledit.Field{Key: "replicas", Value: replicas, IsNumber: true}, "")
	}
}

// resources returns the amounts of a block.
func (b block) resources() (r kube.Resources, err error) {
	read := func(list string, of size.Resource) int64 {
		text := yamledit.Text(b.value(), list, model.ResourceKey(of))
		quantity, parseErr := kube.ParseQuantity(cmp.Or(text, "0"))
		if parseErr != nil && err == nil {
			err = fmt.Errorf("line %d has %.40q, which is not an amount", yamledit.Get(b.value(), list, model.ResourceKey(of)).Line, text)
		}
		if of == size.CPU {
			return quantity.MilliValue()
		}
		return quantity.Value()
	}
	r.CPURequest, r.MemoryRequest = read("requests", size.CPU), read("requests", size.Memory)
	r.CPULimit, r.MemoryLimit = read("limits", size.CPU), read("limits", size.Memory)
	return r, err
}
