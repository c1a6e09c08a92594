package kubernetes_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func (l *lab) annotateNamespace(annotations string) {
	patch := `{"metadata": {"annotations": ` + annotations + `}}`
	_, err := l.Client.CoreV1().Namespaces().Patch(l.t.Context(), l.namespace, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	require.NoError(l.t, err)
}

func TestAnnotationsOfATeamComeAndGoAsLabels(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db", container("log", 16*mib))
	l.addOperatedPod("Graph", "graph", nil)
	l.start()
	l.wantListed("prod/db", "prod/db:log", "prod/graph")

	l.annotateNamespace(`{"tidemark.dev/mode": "enforce"}`)
	for _, service := range []string{"prod/db", "prod/db:log", "prod/graph"} {
		l.wantLabel(service, "tidemark.dev/namespace.mode", "enforce")
	}
	l.patchStatefulSet("db", `{"metadata": {"annotations": {"tidemark.dev/min-memory": "1Gi", "tidemark.dev/hold-until": "2099-01-01"}}}`)
	l.wantLabel("prod/db", "tidemark.dev/workload.min-memory", "1Gi")
	assert.NotContains(t, l.lastSize("prod/db").GetLabels(), "tidemark.dev/hold-until", "an annotation cannot pass for another label")

	l.annotateNamespace("null")
	l.patchStatefulSet("db", `{"metadata": {"annotations": null}}`)
	for _, service := range []string{"prod/db", "prod/db:log", "prod/graph"} {
		l.wantLabel(service, labelname.HasTeamSettings, "")
	}
}

func TestOptOutOfAWorkloadReachesTheServer(t *testing.T) {
	for place, label := range map[string]string{"annotations": "tidemark.dev/workload.opt-out", "labels": "tidemark.dev/opt-out"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addStatefulSet("db", container("log", 16*mib))
			l.start()
			l.patchStatefulSet("db", `{"metadata": {"`+place+`": {"tidemark.dev/opt-out": "true"}}}`)
			l.wantLabel("prod/db", label, "true")
			l.wantLabel("prod/db:log", label, "true")
		})
	}
}

func TestSettingsOfANamespaceThatCannotBeReadStay(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.annotateNamespace(`{"tidemark.dev/mode": "enforce"}`)
	p := l.addProxy()
	l.start()
	l.wantLabel("prod/db", "tidemark.dev/namespace.mode", "enforce")
	l.stop()

	p.breakRequests(http.StatusForbidden, "namespaces")
	l.start()
	l.wantWarning("it may not list and watch namespaces")
	l.wantLabel("prod/db", labelname.AnnotationsMissing, "namespaces")
	l.wantLabel("prod/db", "tidemark.dev/namespace.mode", "enforce") // Otherwise it would not even be rescued.
}
