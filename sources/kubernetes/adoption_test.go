package kubernetes_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestOnlyAPersonAdoptsASizeAndARestartKeepsTheTime(t *testing.T) {
	t.Parallel()
	const copySize = `{"metadata": {"labels": {"step": "copied"}}, "spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null},
		"template": {"spec": {"containers": [{"name": "db", "resources": {"requests": {"memory": "192Mi"}, "limits": {"memory": "192Mi"}}}]}}}}`
	for manager, isAdoption := range map[string]bool{"kubectl": true, kube.AgentFieldManager: false} {
		t.Run(manager, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addStatefulSet("db")
			l.resize(kube.AgentFieldManager, 192*mib)
			l.patchStatefulSet("db", noteOf("192Mi"))
			l.start()
			l.wantMemory("prod/db", 192*mib)

			options := metav1.PatchOptions{FieldManager: manager}
			_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(t.Context(), "db", types.StrategicMergePatchType, []byte(copySize), options)
			require.NoError(t, err)
			l.wantLabel("prod/db", "step", "copied")
			adopted := l.lastSize("prod/db").GetLabels()[labelname.MemoryAdopted]
			require.Equal(t, isAdoption, adopted != "")

			l.stop()
			l.patchStatefulSet("db", `{"metadata": {"labels": {"step": "restarted"}}}`)
			l.start()
			l.wantLabel("prod/db", "step", "restarted")
			labels := l.lastSize("prod/db").GetLabels()
			require.Equal(t, adopted, labels[labelname.MemoryAdopted])
			require.Empty(t, labels[labelname.CPUAdopted])
		})
	}
}
