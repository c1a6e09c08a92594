package kubernetes_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func (l *lab) patchStatefulSet(name, patch string) {
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(l.t.Context(), name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
	require.NoError(l.t, err)
}

// wantStored waits until the server's newest size of a service is asleep, if it has no replicas, and has some memory.
func (l *lab) wantStored(service string, replicas int32, bytes int64) (stored *tidemarkv1.Allocation) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		page, err := l.ListSizes(l.t.Context(), &tidemarkv1.ListSizesRequest{})
		require.NoError(t, err)
		for _, a := range page.GetAllocations() {
			if a.GetService() == service {
				stored = a
			}
		}
		assert.Equal(t, replicas, stored.GetSize().GetReplicas())
		assert.Equal(t, replicas == 0, stored.GetAsleep())
		assert.Equal(t, bytes, stored.GetSize().GetMemoryBytes())
	}, timeout, tick)
	return stored
}

func noteOf(memory string) string {
	return `{"metadata": {"annotations": {"size.tidemark.dev/db": "{` +
		`\"size\": {\"requests\": {\"cpu\": \"8050m\"}, \"limits\": {\"memory\": \"` + memory + `\"}}, ` +
		`\"template\": {\"requests\": {\"cpu\": \"8050m\"}, \"limits\": {\"memory\": \"128Mi\"}}}"}}}`
}

func TestSleepingWorkloadHasTheSizeOfItsNextPods(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.resize("tidemark-agent", 192*mib)
	l.patchStatefulSet("db", noteOf("192Mi"))
	l.start()
	l.wantStored("prod/db", 1, 192*mib)

	l.patchStatefulSet("db", `{"spec": {"replicas": 0}}`)
	assert.Zero(t, l.wantStored("prod/db", 0, 192*mib).GetOrigin(), "the resize is not undone")
	l.wantListed("prod/db")
	for memory, bytes := range map[string]int64{"96Mi": 96 * mib, "128Mi": 128 * mib} {
		l.patchStatefulSet("db", noteOf(memory))
		assert.Zero(t, l.wantStored("prod/db", 0, bytes).GetOrigin(), "the agent is no person")
	}

	l.patchStatefulSet("db", `{"spec": {"template": {"spec": {"containers": [{"name": "db", "resources": {"requests": {"memory": "64Mi"}}}]}}}}`)
	assert.Equal(t, tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER, l.wantStored("prod/db", 0, 64*mib).GetOrigin())
	l.patchStatefulSet("db", `{"spec": {"replicas": 1}}`)
	l.wantStored("prod/db", 1, 64*mib)
}

func TestDeletedWorkloadIsDeletedAlsoIfItWasAsleep(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	sets := l.Client.AppsV1().StatefulSets(l.namespace)
	for _, name := range []string{"a", "b", "c"} {
		l.addStatefulSet(name)
		l.patchStatefulSet(name, `{"spec": {"replicas": 0}, "metadata": {"finalizers": ["example.com/wait"]}}`)
	}
	l.start()
	l.wantListed("prod/a", "prod/b", "prod/c")
	require.NoError(t, sets.Delete(t.Context(), "a", metav1.DeleteOptions{}))
	l.wantListed("prod/b", "prod/c")

	l.stop()
	l.patchStatefulSet("b", `{"metadata": {"finalizers": null}}`)
	require.NoError(t, sets.Delete(t.Context(), "b", metav1.DeleteOptions{}))
	l.start()
	l.wantListed("prod/c")
}

func TestNoteHoldsForTheResourceThatACommitLeavesAlone(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.patchStatefulSet("db", noteOf("192Mi"))
	l.patchStatefulSet("db", `{"spec": {"replicas": 0}}`)
	l.start()
	l.wantStored("prod/db", 0, 192*mib)

	l.patchStatefulSet("db", `{"spec": {"template": {"spec": {"containers": [{"name": "db", "resources": {"requests": {"cpu": "2"}}}]}}}}`)
	require.Eventually(t, func() bool { return l.lastSize("prod/db").GetSize().GetCpuMillis() == 2000 }, timeout, tick)
	assert.Equal(t, tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER, l.wantStored("prod/db", 0, 192*mib).GetOrigin())

	l.patchStatefulSet("db", `{"metadata": {"annotations": null}}`)
	assert.Equal(t, tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE, l.wantStored("prod/db", 0, 128*mib).GetOrigin(), "nobody has chosen that memory")

	l.patchStatefulSet("db", noteOf("256Mi"))
	l.wantStored("prod/db", 0, 256*mib)
	l.patchStatefulSet("db", `{"metadata": {"annotations": null},
		"spec": {"template": {"spec": {"containers": [{"name": "db", "resources": {"requests": {"cpu": "3"}}}]}}}}`)
	assert.Zero(t, l.wantStored("prod/db", 0, 128*mib).GetOrigin(), "only the CPU is a person's")
}

func TestPodThatIsKilledBelowItsServiceIsNamedUntilItIsRaised(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.resize("tidemark-agent", 192*mib)
	l.patchStatefulSet("db", noteOf("192Mi"))
	l.start()
	l.wantMemory("prod/db", 192*mib)
	require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{}))

	l.setStates(killed("a", in(-1), in(0)))
	l.wantSamples("prod/db", kills, 128*mib)
	l.wantLabel("prod/db", labelname.UndersizedPod, "db-0")

	l.resize("tidemark-agent", 192*mib)
	l.setStates(running("b", in(0)))
	l.wantLabel("prod/db", labelname.UndersizedPod, "")
	assert.NotEmpty(t, l.wantMemory("prod/db", 192*mib).GetLabels()[labelname.UndersizedUntil])
}
