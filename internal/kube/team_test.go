package kube_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func serviceLabelsAfter(write func(*kube.Workload)) map[string]string {
	w := &kube.Workload{Pods: []kube.Pod{{Containers: []kube.Container{requesting("app", 64)}}}}
	write(w)
	return w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return nil })[0].GetLabels()
}

func TestAllSettingsAreReadFromTheSamePlaces(t *testing.T) {
	written := map[string]string{}
	for _, name := range append(labelname.Statements, labelname.TeamSettings...) {
		written[labelname.OwnPrefix+name] = "true"
	}
	for place, write := range map[string]func(*kube.Workload){
		"workload's annotations":  func(w *kube.Workload) { w.Team = kube.TeamSettingsIn(written) },
		"workload's labels":       func(w *kube.Workload) { w.Labels = kube.Labels("Deployment", written) },
		"pod's annotations":       func(w *kube.Workload) { w.Pods[0].Team = kube.TeamSettingsOf(written, nil) },
		"pod's labels":            func(w *kube.Workload) { w.Pods[0].Team = kube.TeamSettingsOf(nil, written) },
		"namespace's annotations": func(w *kube.Workload) { w.NamespaceTeam = kube.TeamSettingsOf(written, nil) },
		"namespace's labels":      func(w *kube.Workload) { w.NamespaceTeam = kube.TeamSettingsOf(nil, written) },
	} {
		labels := serviceLabelsAfter(write)
		for name := range written {
			require.Equal(t, "true", labelname.FindStatement(labels, name), "%s among the %s", name, place)
		}
		var h recommender.History
		labelname.AddFacts(&h, labels)
		require.Equal(t, recommender.Pods{Stateful: true, SettingFollows: true, StatedSetting: "true"}, h.Pods, place)
	}
}

func TestPodsOutdatedCopyOfALabelDoesNotCount(t *testing.T) {
	for _, name := range []string{"tidemark.dev/min-memory", labelname.MemorySetting} {
		labels := serviceLabelsAfter(func(w *kube.Workload) {
			w.Labels, w.Pods[0].Team = map[string]string{name: "8Gi"}, kube.TeamSettingsOf(nil, map[string]string{name: "2Gi"})
		})
		require.Equal(t, "8Gi", labelname.FindStatement(labels, name), name)
	}
}
