package manifest

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file makes the Kustomize patches that an export prints. It reads no repository, and knows a workload only from what the server says.
//
// An Entry is the size to export for one service, which is one container of a workload. The server learns of workloads from sources, the
// programs that send it usage data.

// workloadKinds are the kinds whose lists of containers Kustomize merges by name.
var workloadKinds = map[string]struct {
	apiVersion, podSpec string
	hasReplicas         bool
}{
	"Deployment":  {"apps/v1", "spec.template.spec", true},
	"StatefulSet": {"apps/v1", "spec.template.spec", true},
	"ReplicaSet":  {"apps/v1", "spec.template.spec", true},
	"DaemonSet":   {"apps/v1", "spec.template.spec", false},
	"CronJob":     {"batch/v1", "spec.jobTemplate.spec.template.spec", false},
}

// Kustomize makes strategic merge patches.
type Kustomize struct {
	Operators     []*operator.Kind // descriptions of operators' custom resources, besides the built-in ones
	OmitNamespace bool             // leaves the namespace out of the patches, for manifests that name none
	AllReplicas   bool             // also writes an unchanged count of replicas, if the policy has Tidemark choose that count
}

// target is the object that a patch is for.
type target struct{ apiVersion, kind, namespace, name string }

// Patches returns one patch for each object. The services that no patch can change are described in a first document, which has only
// comments. leftOut has one sentence for each of them.
func (k Kustomize) Patches(entries []Entry) (documents []Document, leftOut []string) {
	var manual Document
	places := map[target]int{} // the index of each object's patch in documents
	for _, e := range sorted(entries) {
		to, change, err := k.locate(e)
		// Mention a service without a patch only if that matters: its size should change, or its pods may have been resized in place and
		// would lose that size with the next rollout.
		if err != nil && (e.Change() > 0 || e.mayDifferFromManifest()) {
			leftOut = append(leftOut, fmt.Sprintf("%s is left out: %v", e.GetService(), err))
			resources, _ := json.Marshal(e.resources()) // Maps of strings cannot fail.
			manual.Comments = slices.Concat(manual.Comments, e.comments(), []string{"  it is left out: " + err.Error(), "  resources: " + string(resources)})
		}
		if err != nil {
			continue
		}
		if _, ok := places[to]; !ok {
			places[to], documents = len(documents), append(documents, Document{Object: k.newPatch(to)})
		}
		patch := &documents[places[to]]
		patch.Comments = slices.Concat(patch.Comments, e.comments(), change(patch.Object))
	}
	if len(leftOut) > 0 {
		documents = slices.Insert(documents, 0, manual)
	}
	return documents, leftOut
}

func (k Kustomize) newPatch(to target) map[string]any {
	metadata := map[string]any{"name": to.name}
	if !k.OmitNamespace {
		metadata["namespace"] = to.namespace
	}
	return map[string]any{"apiVersion": to.apiVersion, "kind": to.kind, "metadata": metadata}
}

// addSize adds the size of a service to a patch, and returns comments about what it could not add.
type addSize func(patch map[string]any) []string

// locate returns the object that has the size of a service, or why no patch can change it.
func (k Kustomize) locate(e Entry) (target, addSize, error) {
	w := e.GetWorkload()
	if w == nil {
		return target{}, nil, errors.New("no source has reported its workload; --format values needs none")
	}
	if e.isSidecar() && kube.IsInjected(w.GetContainer()) {
		return target{}, nil, errors.New("its container is injected, so set its size where the injector reads it")
	}
	workload := e.workload()
	if kind, name := workload.Owner(k.Operators); kind != nil {
		change, err := editResource(e, kind, workload, name)
		return target{kind.Group + "/" + kind.Versions[0], kind.Kind, w.GetNamespace(), name}, change, err
	}
	kind, ok := workloadKinds[w.GetKind()]
	if !ok || !workload.MayBe(kind.apiVersion, w.GetKind()) || strings.Contains(workload.ManagedBy(), "operator") {
		return target{}, nil, fmt.Errorf("%s belongs to an unknown operator; describe that with --operator, or use --format values", model.DescribeWorkload(w))
	}
	// Kustomize moves the items of a patch to the front of their list, and init containers start in the order of theirs.
	if isInitContainer(e.Recommendation) {
		return target{}, nil, errors.New("it is a native sidecar, and a patch would make it start before the other init containers")
	}
	return target{kind.apiVersion, w.GetKind(), w.GetNamespace(), w.GetName()}, func(patch map[string]any) []string {
		path := append(strings.Split(kind.podSpec, "."), "containers")
		containers, _, _ := unstructured.NestedSlice(patch, path...)
		if len(containers) == 0 && e.mainContainer != "" && e.mainContainer != w.GetContainer() {
			// A patch for only a sidecar would move it to the front, where kubectl takes it as the default container. So name the main
			// container first.
			containers = append(containers, map[string]any{"name": e.mainContainer})
		}
		setInPatch(patch, append(containers, map[string]any{"name": w.GetContainer(), "resources": e.resources()}), path...)
		if kind.hasReplicas && (e.changesReplicas() || k.AllReplicas && e.GetSizesReplicas()) {
			setInPatch(patch, e.Requests.Replicas, "spec", "replicas")
		}
		return nil
	}, nil
}

// editResource returns what adds a size to the patch of an operator's custom resource.
func editResource(e Entry, kind *operator.Kind, workload operator.Workload, name string) (addSize, error) {
	path := kind.ResourcesPath(workload, e.GetWorkload().GetContainer())
	if path == nil {
		return nil, fmt.Errorf("a %s has no field for this container", kind.Kind)
	}
	keys, ok := path.Keys()
	// Keys fails if the path leads through a list. In a custom resource, Kustomize would replace that whole list.
	if !ok || name == "" {
		return nil, fmt.Errorf("no patch reaches %s of its %s; --write edits its file, and --format values prints what to put there", path, kind.Kind)
	}
	return func(patch map[string]any) []string {
		// Set requests and limits one by one, because they may be fields of a larger map, as in a TidbCluster.
		for list, amounts := range e.resources() {
			setInPatch(patch, amounts, append(keys[:len(keys):len(keys)], list)...)
		}
		if e.changesReplicas() {
			return []string{"  the replicas are left out, as the operator may move or delete data for them"}
		}
		return nil
	}, nil
}

// setInPatch puts a value into a patch. That cannot fail, as all fields on the way are maps that this file has made.
func setInPatch(patch map[string]any, value any, path ...string) {
	_ = unstructured.SetNestedField(patch, value, path...)
}
