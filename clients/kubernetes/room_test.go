package kubernetes_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// killOnFullNode puts a container into a crash loop until it has some memory. Its node defers all resizes, but takes new pods.
func (l *lab) killOnFullNode(container string, needs int64) {
	_, err := l.Client.CoreV1().Nodes().Patch(l.t.Context(), l.namespace, types.MergePatchType, []byte(`{"spec": {"taints": null}}`), metav1.PatchOptions{})
	require.NoError(l.t, err, "a new node is tainted as not ready")
	ready := l.readyPods()
	l.kubelet.RefuseResizes(corev1.PodReasonDeferred)
	l.kubelet.RestartKilled()
	l.kubelet.Need(container, needs, 0)
	l.awaitPods(ready - 1)
}

func (l *lab) eventsFor(reason string) []corev1.Event {
	events, err := l.Client.CoreV1().Events(l.namespace).List(l.t.Context(), metav1.ListOptions{FieldSelector: "reason=" + reason})
	require.NoError(l.t, err)
	return events.Items
}

func TestKilledReplicaLeavesAFullNodeAndItsMoveIsReported(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(2, nil)
	healthy := s.pods()[0].UID
	s.killOnFullNode("db-1/db", 2400<<20)
	r := s.memoryAdvice("db", 2048, 3072)
	afterKill(r)
	s.events <- r

	s.awaitPods(2)
	require.Equal(t, healthy, s.pods()[0].UID)
	require.Equal(t, "1 3Gi 2 3Gi", describe(resourcesOf(s.pods()[1], "db")))
	var moves []*tidemarkv1.ReportScalingRequest
	require.Eventually(t, func() bool {
		moves = slices.DeleteFunc(s.reported(), func(r *tidemarkv1.ReportScalingRequest) bool { return r.GetMovedReplica() == "" })
		return len(moves) > 0 && len(s.eventsFor("Moved")) > 0
	}, patience, 50*time.Millisecond)
	require.Len(t, moves, 1)
	require.Equal(t, "db-1", moves[0].GetMovedReplica())
	require.Contains(t, moves[0].GetMessage(), "it was OOM-killed again at 2Gi, and its node "+s.namespace+" has no room")
}

func TestKilledReplicaWithALocalVolumeStaysAndIsExplained(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.post("/api/v1", "persistentvolumeclaims", `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {accessModes: [ReadWriteOnce], volumeName: `+s.namespace+`, resources: {requests: {storage: 1Gi}}}}`)
	require.NoError(t, s.Client.CoreV1().RESTClient().Post().AbsPath("/api/v1/persistentvolumes").SetHeader("Content-Type", "application/yaml").
		Body([]byte(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: `+s.namespace+`},
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /mnt/db}}}`)).Do(t.Context()).Error())
	s.addStatefulSet(1, func(set *appsv1.StatefulSet) {
		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
		set.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: claim}}
	})
	killed := s.pods()[0].UID
	s.killOnFullNode("db-0/db", 2400<<20)
	r := s.memoryAdvice("db", 2048, 3072)
	afterKill(r)

	report := s.awaitReport(r)
	require.Equal(t, "node "+s.namespace, report.GetConstraint())
	require.Contains(t, report.GetMessage(), "the pod db-0 is not moved, as its volume data is local to its node")
	require.Eventually(t, func() bool { return len(s.eventsFor("NodeFull")) > 0 }, patience, 50*time.Millisecond)

	s.kubelet.RefuseResizes("")
	s.awaitPods(1)
	require.Equal(t, killed, s.pods()[0].UID)
}
