package teamview_test

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/teamview"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestMain(m *testing.M) { relaytest.Main(m) }

func TestEachMistakeGetsOneEventOnItsObject(t *testing.T) {
	l := relaytest.New(t, "StatefulSet")
	l.SetPolicy("", "mode: observe-only, teams: {may_set: [mode, min], up_to: {min: {memory: 2Gi}}}")
	l.Advise(relaytest.Service, size.Size{CPUMillis: 500, MemoryBytes: 1 << 30})
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.True(t, model.HasReason(r, reason.ObserveOnly))
	})
	for range 2 { // The source and the agent each have one.
		reporter := &teamview.Reporter{Server: l.Stack.Client, Cluster: l.Config, Logger: slog.New(slog.DiscardHandler)}
		t.Cleanup(reporter.Start(t.Context()))
	}
	namespace, workload := "/api/v1/namespaces/"+l.Namespace, "/apis/apps/v1/namespaces/"+l.Namespace+"/statefulsets/db"
	annotate := func(path, name, value string) {
		l.Patch(path, fmt.Sprintf(`{"metadata": {"annotations": {"tidemark.dev/%s": %q}}}`, name, value))
	}
	awaitTarget := func(millis int32, bytes int64) {
		l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
			assert.Equal(t, millis, r.GetTarget().GetCpuMillis(), "%v", r)
			assert.Equal(t, bytes, r.GetTarget().GetMemoryBytes())
		})
	}

	annotate(namespace, "mode", "enforce")
	awaitTarget(500, 1<<30)
	annotate(namespace, "min-cpu", "one")
	awaitTarget(1000, 1<<30)
	annotate(workload, "min-memory", "8Gi")
	annotate(workload, "profile", "lean")
	awaitTarget(1000, 2<<30)

	l.Eventually(func(c *assert.CollectT) {
		list, err := l.Client.CoreV1().Events(l.Namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "source=tidemark,type=Warning"})
		require.NoError(c, err)
		var events []string
		for _, event := range list.Items {
			events = append(events, event.Reason+" "+event.InvolvedObject.Kind)
		}
		assert.ElementsMatch(c, []string{"InvalidSetting Namespace", "SettingCut StatefulSet", "SettingIgnored StatefulSet"}, events)
	})
	annotate(namespace, "min-cpu", "700m")
	awaitTarget(700, 2<<30)
}

func TestBlockedRescueGetsOneEventForEachObstacle(t *testing.T) {
	l := newLab(t)
	l.start(l.reporter(""))
	web := l.workload("Deployment", "web")
	selector := "type=Warning,reason=RescueBlocked,involvedObject.apiVersion=apps/v1,involvedObject.uid=" + web.GetWorkload().GetUid()
	await := func(want ...string) {
		l.Eventually(func(t *assert.CollectT) { assert.ElementsMatch(t, want, l.events(t, selector)) })
	}
	web.Workload.Uid = "" // as from Prometheus
	l.say(blocked(web, "Killed once."))
	await("Killed once.")

	byAgent := blocked(sidecarOf(web, "proxy"), "The quota is full.")
	byAgent.Summary.Code = reason.Constrained
	l.say(blocked(web, "Killed twice."), byAgent, blocked(sidecarOf(web, "log"), "Killed."))
	await("Killed once.", "Container proxy: The quota is full.", "Container log: Killed.")

	web.Summary.Code = reason.ObserveOnly
	l.say(web)
	await("Killed once.", "Container proxy: The quota is full.", "Container log: Killed.", "Killed twice.")
	assert.Empty(t, l.takeWrites("sizings"))
}

func TestSecondInstallationWarnsOnlyOfItsOwnWorkloads(t *testing.T) {
	first := newLab(t)
	web := first.workload("Deployment", "web")
	first.say(web)
	first.start(first.reporter("first"))
	first.settle()

	second := newServerIn(first.Lab)
	second.say(blocked(web, "It is the first one's."), blocked(second.workload("Deployment", "cart"), "It is its own."))
	second.start(second.reporter("second"))
	second.Eventually(func(t *assert.CollectT) {
		assert.Equal(t, []string{"It is its own."}, second.events(t, "type=Warning"))
	})
}
