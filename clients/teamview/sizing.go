package teamview

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file describes a Sizing: its name, its metadata and its status. A Sizing is the custom resource that Tidemark keeps beside each
// workload, so that `kubectl get sizings` shows a team the present and the recommended size.
//
// The controller that writes Sizings compares two statuses. readSizing gives it the one in the cluster, and newStatus computes the one that
// the recommendations call for. It writes if they differ noticeably, if somebody else has edited the status (isEdited, lacksPartOf), or if
// the last write was hours ago (untilRefresh).

const (
	// writerLabel names the installation of Tidemark that writes a Sizing. It is the Sizing's only label. If the workload's labels were
	// copied, Argo CD would take the Sizing for a part of the workload's application.
	writerLabel = labelname.OwnPrefix + "writer"
	// wantedByAnnotation is set by another installation, to ask whether the Sizing's writer still runs. The writer answers by removing it.
	wantedByAnnotation = labelname.OwnPrefix + "wanted-by"

	fieldManager = "tidemark"
	refreshTime  = 4 * time.Hour // the least time between two writes of a Sizing that has not changed
)

var sizingResource = schema.GroupVersionResource{Group: "tidemark.dev", Version: "v1alpha1", Resource: "sizings"}

// sizingName returns a name such as "web-deployment". The kind comes last, so that `kubectl describe sizing web` finds it.
//
// The workload's kind may include its API group, as in StatefulSet.apps.kruise.io. service is Tidemark's name for a container of the
// workload, and by default lacks that group. The Sizing's name then lacks it too: "web-statefulset". If service has the group, so that
// Tidemark can tell workloads of two groups apart, the name is "web-statefulset.apps.kruise.io".
//
// A name that would be too long is cut, and ends in a hash.
func sizingName(service string, w *tidemarkv1.Workload) string {
	kind := w.GetKind()
	if !strings.Contains(service, model.APIGroup(kind)) {
		kind = model.KindName(kind)
	}
	name := w.GetName() + "-" + strings.ToLower(kind)
	if len(name) <= validation.DNS1123SubdomainMaxLength {
		return name
	}
	suffix := fmt.Sprintf("-%.8x", sha256.Sum256([]byte(name)))
	return strings.TrimRight(name[:validation.DNS1123SubdomainMaxLength-len(suffix)], ".") + suffix
}

// sizing is what the informer's cache keeps of a Sizing.
type sizing struct {
	key      cache.ObjectName
	version  string                // the resourceVersion
	writer   string                // the value of writerLabel
	isWanted bool                  // it has wantedByAnnotation
	owner    metav1.OwnerReference // empty unless the Sizing has exactly one owner
	status   status
	isEdited bool // somebody else has written to its status
}

func readSizing(object runtime.Object) *sizing {
	u := object.(*unstructured.Unstructured)
	s := &sizing{key: cache.MetaObjectToName(u), version: u.GetResourceVersion(), writer: u.GetLabels()[writerLabel]}
	_, s.isWanted = u.GetAnnotations()[wantedByAnnotation]
	if owners := u.GetOwnerReferences(); len(owners) == 1 {
		s.owner = owners[0]
	}
	s.isEdited = slices.ContainsFunc(u.GetManagedFields(), func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Subresource == "status" && entry.Manager != fieldManager
	})
	if data, err := json.Marshal(u.Object["status"]); err != nil || json.Unmarshal(data, &s.status) != nil {
		s.isEdited = true
	}
	return s
}

// newObject returns a Sizing with nothing but its name.
func newObject(key cache.ObjectName) *unstructured.Unstructured {
	u := new(unstructured.Unstructured)
	u.SetGroupVersionKind(sizingResource.GroupVersion().WithKind("Sizing"))
	u.SetNamespace(key.Namespace)
	u.SetName(key.Name)
	return u
}

// status is that of a Sizing. The chart's files/sizings.yaml describes its fields. All but CheckTime follow from Containers.
type status struct {
	Size        string             `json:"size,omitempty"`
	Recommended string             `json:"recommended,omitempty"`
	State       string             `json:"state,omitempty"`
	Message     string             `json:"message,omitempty"`
	Mode        string             `json:"mode,omitempty"`
	CheckTime   string             `json:"checkTime,omitempty"`
	Containers  []containerStatus  `json:"containers,omitempty"`
	Conditions  []metav1.Condition `json:"conditions,omitempty"`
}

// newStatus returns the status for the recommendations of a workload's containers. The first container is the main one, and the others are
// usually sidecars. Containers lists them all, and the fields at the top summarize them for the columns of kubectl:
//
//   - Size, Recommended and Mode are those of the main container. The mode says which changes Tidemark may apply.
//   - State, Message and the conditions are those of the container that most needs attention (foremost).
//
// before is the status in the cluster. A condition that has not changed keeps its time from there.
func newStatus(containers []*container, before status) status {
	foremost := slices.MaxFunc(containers, func(a, b *container) int { return cmp.Compare(a.attentionRank(), b.attentionRank()) })
	s := status{State: foremost.State, Message: foremost.Message, Mode: containers[0].Mode.CPU, CheckTime: before.CheckTime}
	if len(containers) > 1 {
		s.Message = aboutContainer(foremost.Name, s.Message)
	}
	if mode := containers[0].Mode; mode.CPU != mode.Memory {
		s.Mode = mode.String()
	}
	for _, c := range containers {
		s.Containers = append(s.Containers, c.containerStatus)
	}
	main := containers[0]
	s.Size, s.Recommended = main.Current.Requests.String(), main.Recommended.Requests.String()
	// An estimate is a size that is not applied yet, as for a workload that is too new to be scaled down.
	if main.Estimate != (resources{}) {
		s.Recommended = "~" + main.Estimate.Requests.String()
	}

	sized := metav1.Condition{Type: "Sized", Status: metav1.ConditionFalse, Reason: s.State, Message: s.Message}
	if s.State == sentence.Sized {
		sized.Status = metav1.ConditionTrue
	}
	// A rescue is an urgent scale-up, such as after an OOM kill.
	blocked := metav1.Condition{Type: "RescueBlocked", Status: metav1.ConditionFalse, Reason: "NotBlocked"}
	if foremost.RescueBlocked {
		blocked.Status, blocked.Reason, blocked.Message = metav1.ConditionTrue, s.State, s.Message
	}
	for _, condition := range []metav1.Condition{sized, blocked} {
		if old := meta.FindStatusCondition(before.Conditions, condition.Type); old != nil && old.Status == condition.Status {
			condition.LastTransitionTime = old.LastTransitionTime
		}
		meta.SetStatusCondition(&s.Conditions, condition)
	}
	return s
}

// untilRefresh returns how much longer a Sizing may stay as it is. Each Sizing is written again after between one and two times
// refreshTime, so that its CheckTime tells a reader whether its writer still runs.
func (s *sizing) untilRefresh() time.Duration {
	checked, err := time.Parse(time.RFC3339, s.status.CheckTime)
	if err != nil || time.Until(checked) > refreshTime { // A time far in the future would put off the refresh for too long.
		return 0
	}
	// All Sizings may have been written in the same minute, so a hash of the name spreads their next writes.
	share := float64(crc32.ChecksumIEEE([]byte(s.key.String()))) / math.MaxUint32
	return time.Until(checked.Add(refreshTime + time.Duration(share*float64(refreshTime))))
}

// lacksPartOf reports whether an edit has removed something from a status, by comparing it with a complete one. isEdited misses such an
// edit, because managed fields do not record who removes a field.
func (s *status) lacksPartOf(whole *status) bool {
	parts := func(s *status) [5]bool {
		return [5]bool{s.Size != "", s.Recommended != "", s.State != "", s.Message != "", s.Mode != ""}
	}
	return parts(s) != parts(whole) || len(s.Conditions) != len(whole.Conditions)
}

// String returns the form for a column, such as "500m/1Gi".
func (p perResource) String() string { return cmp.Or(p.CPU, "-") + "/" + cmp.Or(p.Memory, "-") }
