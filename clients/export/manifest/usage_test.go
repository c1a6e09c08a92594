package manifest_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// followingUsage keeps the limit of 4Gi. An agent has given the pods 768Mi for the day, where the whole window needs 1Gi.
func followingUsage(r *tidemarkv1.Recommendation) {
	r.Current.MemoryBytes, r.Recommended.MemoryBytes, r.ManifestMemoryBytes = 768<<20, 768<<20, 1<<30
	r.RecommendedLimits.MemoryBytes, r.LastChange = 4<<30, &tidemarkv1.LastChange{}
}

func TestEntryCoversTheWholeWindow(t *testing.T) {
	for name, change := range map[string]option{
		"as it is": func(*tidemarkv1.Recommendation) {},
		"withheld": func(r *tidemarkv1.Recommendation) { r.Withheld = []string{"memory"} },
		"failed": func(r *tidemarkv1.Recommendation) {
			r.State = tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED
		},
		"pinned for a time": func(r *tidemarkv1.Recommendation) {
			r.Planned = &tidemarkv1.PlannedSizes{Manifest: r.GetRecommended(), ManifestLimits: r.GetRecommendedLimits()}
		},
	} {
		e := manifest.NewEntries(all(service("shop/web", followingUsage, change)))[0]
		assert.Equal(t, [2]int64{1 << 30, 4 << 30}, [2]int64{e.Requests.MemoryBytes, e.Limits.MemoryBytes}, name)
	}
}

func TestExportKeepsALimitThatStays(t *testing.T) {
	testenv.Slow(t)
	const kept = "resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 4Gi}}"
	web := func(fields string) files { return files{"web.yaml": deployment("name: web, namespace: shop", fields)} }
	following := all(service("shop/web", followingUsage))
	oneValue := deployment("name: web", "resources: {requests: {cpu: {{ .Values.cpu }}, memory: {{ .Values.memory }} }, limits: {memory: {{ .Values.memory }} } }")
	runLayouts(t, map[string]layout{
		"it equalled the request": {files: web("resources: KEPT"), services: following, past: true, becomes: web(kept), says: []string{"whole memory window"}},
		"only a limit": {
			files: web("resources: {requests: {cpu: 2}, limits: {memory: 4Gi}}"), services: following, past: true, becomes: web(kept),
		},
		"one value for both": {
			files:    installed("cpu: 2\nmemory: 4Gi\n", files{"chart/templates/web.yaml": oneValue, "chart/values.yaml": ""}),
			services: following, past: true, leftOut: 1,
		},
	})
}
