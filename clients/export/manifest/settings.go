package manifest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	kubejson "sigs.k8s.io/json"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// This file keeps an export from lowering memory below what a setting of the engine needs. The engine is the program in the container: a
// JVM with -Xmx4g needs 4 GiB and some overhead, however little it has used so far.
//
// Tidemark's server may not know of the setting. Prometheus does not show a heap or a buffer pool unless the engine has an exporter, and
// the repository may have a new setting that is not deployed yet. So withSetting examines the manifest before memory is lowered:
//
//  1. engineOf recognizes the engine, in the same way as Tidemark does in a running pod.
//  2. settingFloor computes the "floor": the least request and limit that the setting needs.
//  3. withFloor raises the exported memory to that floor, but never above the present memory.
//
// For example, a container has 8 GiB, 2 GiB are recommended, and its setting needs 5 GiB with overhead. The export then writes 5 GiB.
//
// An Entry is the size to export for one container, and a "block" is the map with that container's requests and limits. A source is a part
// of Tidemark that reports workloads and their usage to the server.

// evidence is where to look for the settings of a container: the tree of YAML around its block of requests and limits, and what that refers
// to.
type evidence struct {
	tree  any
	block path
	// data returns the entries of a ConfigMap or a Secret beside the workload, or nil. It may be nil itself.
	data func(kind, name string) map[string]any
	// related are further trees or texts that may configure the container.
	related []any
	// locate returns the file and line that have a text, or "". It may be nil itself.
	locate func(text string) string
}

func (in evidence) dataOf(kind, name string) map[string]any {
	if in.data == nil || name == "" {
		return nil
	}
	return in.data(kind, name)
}

// withSetting returns the entry with the memory that the setting of its engine needs. It changes only an entry that lowers memory.
func (p *Placer) withSetting(e Entry, in evidence) Entry {
	written, _ := resourcesAt(in.tree, in.block) // What is not an amount is refused later.
	written, current := withDefaultRequests(written), e.Unchanged()
	// The manifest and the cluster may differ. Going below either of them counts as a scale-down.
	now := sizing.Amount{Request: max(written.MemoryRequest, current.Requests.MemoryBytes), Limit: max(written.MemoryLimit, current.Limits.MemoryBytes)}
	wanted := sizing.Amount{Request: e.Requests.MemoryBytes, Limit: cmp.Or(e.Limits.MemoryBytes, now.Limit)}
	if e.keepsMemory || (wanted.Request >= now.Request && wanted.Limit >= now.Limit) {
		return e
	}
	kind := operator.Describes(p.Operators, gitops.Text(in.tree, "apiVersion"), gitops.Text(in.tree, "kind"))
	spec := p.engineOf(e, in, kind)
	if spec == nil {
		return e
	}
	floor, why := settingFloor(e, in, spec, now, wanted)
	e.isSettingUnknown = floor == (sizing.Amount{}) && why != ""
	// An unknown setting may need all the memory that there is now, so the limit must not fall. Lowering only the request is safe, because
	// the engine can still use memory up to the limit. But some operators refuse a request below the setting, and SettingsInRequest lists
	// the containers for which they do.
	if e.isSettingUnknown && (wanted.Limit < now.Limit || slices.Contains(kind.SettingsInRequest(), e.GetWorkload().GetContainer())) {
		floor = now
	}
	return e.withFloor(floor, now, why)
}

// settingFloor returns the least request and limit that a setting needs, and why. now is the present memory, and wanted is the memory to
// export. The first of these cases decides:
//
//  1. The setting is a fixed amount, such as -Xmx4g. The floor is that amount with the engine's overhead.
//  2. The server knows of the engine, or a person has stated the setting. There is no floor.
//  3. The setting is a share of the limit, such as -XX:MaxRAMPercentage=75. That share of the new limit has to cover the memory in use.
//  4. The setting is known, but gives no amount. There is no floor.
//  5. There seems to be a setting, but its value is unknown. Only this case returns a reason without a floor.
func settingFloor(e Entry, in evidence, spec *engines.Spec, now, wanted sizing.Amount) (floor sizing.Amount, why string) {
	// s.Bytes is the value of the setting at the present limit, or 0 if there is none. s.FloorBytes includes the overhead.
	s := spec.Setting(now.Limit)
	if s.Bytes > 0 && s.Mode != recommender.SettingFollows {
		need := max(s.Bytes, s.FloorBytes)
		return sizing.Amount{Request: need, Limit: need}, fmt.Sprintf("the repository sets `%s` to %s, and %s may need %s with its overhead",
			s.Name, recommender.Amount(size.Memory, s.Bytes), s.Engine, recommender.Amount(size.Memory, need))
	}
	// If a source has seen the engine, the recommendation already allows for the setting, and for what people have stated about it.
	isWeighed := e.GetLabels()[labelname.Engine] != "" || model.HasReason(e.Recommendation, reason.EngineSetting) ||
		labelname.FindStatement(e.GetLabels(), labelname.SettingFollows) == "true"
	if isWeighed || isStated(e, in) {
		return sizing.Amount{}, ""
	}
	switch {
	case s.Bytes > 0 && now.Limit > 0:
		// The setting is a share of the limit. If a heap is 50 % of it and 1 GiB is in use, the limit has to be 2 GiB.
		share := min(1, float64(s.Bytes)/float64(now.Limit))
		floor.Limit = int64(float64(cmp.Or(e.GetNeed().GetMemoryBytes(), wanted.Request)) / share)
		if wanted.Request == wanted.Limit { // The pod stays in its QoS class.
			floor.Request = floor.Limit
		}
		return floor, fmt.Sprintf("`%s` is %.0f %% of the limit, and has to cover the memory in use", s.Name, 100*share)
	case s.Bytes > 0, s.Mode != "": // The setting is known, but has no maximum, or follows a limit that does not exist.
		return sizing.Amount{}, ""
	case s.Name == "":
		return sizing.Amount{}, fmt.Sprintf("the repository has %s that looks like the size of a cache or a heap, and Tidemark does not know what that needs",
			in.describeOption())
	default:
		return sizing.Amount{}, fmt.Sprintf("the repository shows signs of %s, but not what its setting `%s` is", s.Engine, s.Name)
	}
}

// describeOption names the option around a block that looks like a memory setting, for a message. It searches from the container outwards,
// also in the ConfigMaps that a value names, and takes the first hit.
func (in evidence) describeOption() string {
	var option, key string // option is the text to show, and key is what to search for in the files.
	find := func(name, value string) {
		if option != "" {
			return
		}
		for line := range strings.Lines(value) {
			if words := engines.FindHint(line); words != "" {
				option, key = words, strings.Fields(words)[0]
				return
			}
		}
		option, key = engines.FindHint(name+"="+value), name
	}
	for depth := len(in.block) - 1; depth >= 0 && option == ""; depth-- {
		eachValue("", in.block[:depth].in(in.tree), func(name, value string) {
			if name != "memory" { // That is a request or a limit.
				find(name, value)
			}
			eachValue(name, in.dataOf("ConfigMap", value), find)
		})
	}
	if option == "" {
		return "an option"
	}
	text := fmt.Sprintf("an option `%.80s`", option)
	if in.locate != nil && in.locate(key) != "" {
		text += " in " + in.locate(key)
	}
	return text
}

// locate returns the first place at which the files of an object contain a text, as file:line, or "". It searches the files that the
// object's own deployment (its root) reads before the others.
func (m *matcher) locate(o *gitops.Object, text string) string {
	for _, name := range slices.Concat(prefer(o.Files(), o.Root.Reads), o.Files()) {
		content, _ := m.rendering.Read(name) // What cannot be read has no line.
		if before, _, ok := strings.Cut(string(content), text); ok {
			return fmt.Sprintf("%s:%d", name, strings.Count(before, "\n")+1)
		}
	}
	return ""
}

// isStated reports whether a person has said what the setting is, in the cluster or in the manifest.
func isStated(e Entry, in evidence) bool {
	if labelname.FindStatement(e.GetLabels(), labelname.MemorySetting) != "" {
		return true
	}
	for depth := range in.block {
		if gitops.Text(in.block[:depth].in(in.tree), "metadata", "annotations", labelname.MemorySetting) == "none" {
			return true
		}
	}
	return false
}

// withFloor returns the entry with its memory raised to a floor. A floor only limits a scale-down, so it never raises memory above the
// present request and limit, which are in now. If hardly any scale-down is left, memory stays as it is.
func (e Entry) withFloor(floor, now sizing.Amount, why string) Entry {
	const (
		step         = 64 << 20 // A floor is rounded up to a multiple of this.
		leastWorthIt = 0.1      // A smaller scale-down is not worth a rollout.
	)
	atLeast := func(amount, floor, now int64) int64 { return max(amount, min((floor+step-1)/step*step, now)) }
	request, limit := atLeast(e.Requests.MemoryBytes, floor.Request, now.Request), e.Limits.MemoryBytes
	if limit > 0 {
		limit = max(atLeast(limit, floor.Limit, now.Limit), request)
	}
	if request == e.Requests.MemoryBytes && limit == e.Limits.MemoryBytes {
		return e
	}
	isNear := func(amount, now int64) bool {
		return amount == 0 || (amount <= now && float64(now-amount) < leastWorthIt*float64(now))
	}
	if isNear(request, now.Request) && isNear(limit, now.Limit) {
		request, limit, e.keepsMemory = e.Unchanged().Requests.MemoryBytes, e.Unchanged().Limits.MemoryBytes, true
	}
	e.Requests.MemoryBytes, e.Limits.MemoryBytes, e.setting = request, limit, why
	return e
}

// engineOf returns the engine that is configured around a block, or nil. kind describes the tree if that is an operator's resource, and is
// nil otherwise.
//
// Engines are recognized from a pod spec, so engineOf builds one. It decodes the real one if the block is in a pod spec. It then adds the
// other configuration as if it were environment variables: the container's Secrets, the values around the block, or the operator's fields.
func (p *Placer) engineOf(e Entry, in evidence, kind *operator.Kind) *engines.Spec {
	known := p.Engines
	if known == nil {
		known = engines.BuiltIn()
	}
	var (
		pod       corev1.PodSpec
		container corev1.Container
	)
	if podSpec, ok := podSpecAround(in.tree, in.block); ok {
		decode(podSpec.in(in.tree), &pod)
		decode(in.block.parent(1).in(in.tree), &container)
		// In the cluster, Tidemark may not read Secrets. But the repository shows those that are not encrypted, so search them too.
		for _, from := range container.EnvFrom {
			if from.SecretRef != nil {
				secret := evidence{related: []any{in.dataOf("Secret", from.SecretRef.Name)}}
				container.Env = append(container.Env, variablesAround(known, secret, e)...)
			}
		}
	} else {
		container.Env = variablesAround(known, in, e)
	}
	if kind != nil {
		for name, value := range kind.Settings(gitops.WithStrings(in.tree))[e.GetWorkload().GetContainer()] {
			container.Env = append(container.Env, corev1.EnvVar{Name: name, Value: value})
		}
	}
	hasData := model.PodsOf(e.GetWorkload()).Stateful || labelname.IsStateful(e.GetLabels())
	return known.Match(known.Read(&pod, []*corev1.Container{&container})[0], hasData, func(name string) (*engines.ConfigMap, bool) {
		entries := in.dataOf("ConfigMap", name)
		if entries == nil {
			return nil, false
		}
		data := map[string]string{}
		for key, value := range entries {
			data[key] = gitops.Text(value)
		}
		return known.ReadConfigMap(data, nil), false
	}, nil)
}

// decode fills a PodSpec or a Container from a tree, but only the fields that say something about engines. The other fields may have
// variables in place of amounts, or amounts that take minutes to parse.
func decode(tree, into any) {
	encoded, _ := json.Marshal(withoutOthers(tree)) // A tree has only what JSON has.
	// A tree keeps numbers and booleans as text, so such a field causes an error. Decoding goes on after it, and no such field matters
	// here.
	_ = kubejson.UnmarshalCaseSensitivePreserveInts(encoded, into)
}

var engineFields = []string{
	"initContainers", "volumes", "name", "image", "command", "args", "restartPolicy", "env", "envFrom", "value", "valueFrom", "prefix", "key", "path",
	"configMapRef", "configMapKeyRef", "secretRef", "secretKeyRef", "resourceFieldRef", "resource", "volumeMounts", "mountPath", "subPath",
	"configMap", "secret", "secretName", "projected", "sources", "serviceAccountToken", "items",
}

// withoutOthers returns a copy of a tree with only the keys in engineFields.
func withoutOthers(tree any) any {
	if fields := gitops.Map(tree); fields != nil {
		kept := map[string]any{}
		for _, key := range engineFields {
			if value, ok := fields[key]; ok {
				kept[key] = withoutOthers(value)
			}
		}
		return kept
	}
	if items := slices.Clone(gitops.Items(tree)); items != nil {
		for i, item := range items {
			items[i] = withoutOthers(item)
		}
		return items
	}
	return tree
}

// variablesAround returns the values around a block that show signs of an engine, as if they were environment variables of its container.
// That is for Helm values and custom resources, which have no pod spec to search.
//
// It goes from the block up to the top of the tree, and reads the other keys at each level. It skips the parts that have a block of their
// own, because those are about another container.
func variablesAround(set engines.Set, in evidence, e Entry) (variables []corev1.EnvVar) {
	const longestValue, mostValues = 64 << 10, 20_000
	read := 0
	add := func(name, value string) {
		read++
		if len(value) > longestValue || read > mostValues {
			return
		}
		variable := corev1.EnvVar{Name: name, Value: value}
		if set.Read(&corev1.PodSpec{}, []*corev1.Container{{Env: []corev1.EnvVar{variable}}})[0] != nil {
			variables = append(variables, variable)
		}
	}
	addWithConfigMap := func(name, value string) {
		add(name, value)
		eachValue(name, in.dataOf("ConfigMap", value), add)
	}
	for depth := len(in.block); depth >= 0; depth-- {
		level := gitops.Map(in.block[:depth].in(in.tree))
		// Further up, the settings belong to another container if this one is a sidecar, or if that level has resources of its own.
		if depth < len(in.block)-1 && (e.isSidecar() || hasAmounts(level["resources"])) {
			break
		}
		for _, key := range slices.Sorted(maps.Keys(level)) {
			isOnPath := depth < len(in.block) && key == in.block[depth]
			if !isOnPath && !slices.Contains([]string{"requests", "limits", "metadata"}, key) && !containsValue(level[key], hasAmounts) {
				eachValue(key, level[key], addWithConfigMap)
			}
		}
	}
	for _, tree := range in.related {
		eachValue("related", tree, add)
	}
	return variables
}

// eachValue calls add for each scalar in the value of a key. A list of words is one value, as an option and its amount may be two items. A
// map with a name and a value, such as an environment variable, is one value too.
func eachValue(key string, tree any, add func(name, value string)) {
	walk(tree, path{key}, func(at path, value any) bool {
		var words []string
		for _, item := range gitops.Items(value) {
			if word, ok := gitops.Scalar(item); ok {
				words = append(words, word)
			}
		}
		switch text, isText := gitops.Scalar(value); {
		case isText:
			add(at[len(at)-1], text)
		case len(words) > 0:
			add(at[len(at)-1], strings.Join(words, " "))
		case gitops.Text(value, "name") != "" && gitops.Text(value, "value") != "":
			add(gitops.Text(value, "name"), gitops.Text(value, "value"))
		default:
			return true
		}
		return false
	})
}

// evidenceIn returns what the repository says around a block of a rendered object.
func (m *matcher) evidenceIn(o *gitops.Object, block path) evidence {
	in := evidence{tree: o.Tree, block: block, data: func(kind, name string) map[string]any {
		found := m.beside(o, kind, name)
		if len(found) != 1 {
			return nil
		}
		return found[0].Data()
	}}
	in.locate = func(text string) string { return m.locate(o, text) }
	// A resource may inherit settings from another one of its operator, which one of its labels names. Strimzi's pools do.
	if kind := m.kindOf(o); kind != nil {
		for _, name := range slices.Sorted(maps.Keys(gitops.Map(o.Tree, "metadata", "labels"))) {
			for _, other := range m.byGroup[objectName{kind.Group, gitops.Text(o.Tree, "metadata", "labels", name)}] {
				if other.Namespace == o.Namespace {
					in.related = append(in.related, other.Tree["spec"])
				}
			}
		}
	}
	return in
}
