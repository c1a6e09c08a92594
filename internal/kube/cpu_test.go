package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender"
)

func TestSampleAcrossAResizeCountsOnlyForWhatItProves(t *testing.T) {
	type phase struct {
		request, limit            int64
		cores, throttled, stalled float64
	}
	saturated := phase{150, 150, 0.147, 0.91, 0.85}
	for name, test := range map[string]struct {
		before, after phase
		second        float64 // of 15
		want          int64
	}{
		"still saturated":                {saturated, phase{300, 300, 0.294, 0.91, 0.85}, 8, 300},
		"still saturated on a busy node": {saturated, phase{300, 300, 0.266, 0.73, 0.73}, 5, 300},
		"raised at the end":              {saturated, phase{300, 300, 0.3, 1, 1}, 14, 0},
		"just enough":                    {saturated, phase{300, 300, 0.29, 0.05, 0}, 5, 0},
		"a small raise is enough":        {saturated, phase{180, 180, 0.16, 0, 0}, 10, 0},
		"the raise has not taken":        {saturated, phase{180, 180, 0.147, 0.91, 0.85}, 1, 0},
		"only the limit was raised":      {phase{50, 150, 0.147, 0.91, 0.85}, phase{50, 300, 0.2, 0, 0}, 12, 0},
		"only the request was raised":    {phase{50, 150, 0.147, 0.91, 0.85}, phase{100, 150, 0.147, 0.91, 0.85}, 7, 150},
		"no longer starved":              {phase{50, 0, 0.073, 0, 0.93}, phase{100, 0, 0.213, 0, 0.31}, 7, 0},
		"lowered after the load":         {phase{600, 600, 0.3, 0, 0}, phase{150, 150, 0.02, 0.1, 0}, 7, 0},
		"lowered after throttling":       {phase{600, 600, 0.6, 1, 1}, phase{150, 150, 0.02, 0, 0}, 14, 0},
		"lowered too far":                {phase{300, 300, 0.2, 0, 0}, saturated, 1, 150},
	} {
		begin := time.Unix(1_800_000_000, 0)
		resized := begin.Add(time.Duration(test.second) * time.Second)
		a, b := test.before, test.after
		mix := func(before, after float64) float64 { return (before*test.second + after*(15-test.second)) / 15 }
		var watch kube.CPUWatch
		watch.SetSize(recommender.CPU{RequestMillis: a.request, LimitMillis: a.limit}, begin, begin)
		watch.SetSize(recommender.CPU{RequestMillis: b.request, LimitMillis: b.limit}, resized.Add(-time.Second/2), resized.Add(2*time.Second))
		signal, _ := watch.Add(kube.CPULoad{
			From: begin, To: begin.Add(15 * time.Second), Cores: mix(a.cores, b.cores), Throttled: mix(a.throttled, b.throttled), Stalled: mix(a.stalled, b.stalled),
		})
		assert.Equal(t, test.want, signal.CPUMillis, name)
	}
}

func TestOnlyAVPAThatAppliesSizesCounts(t *testing.T) {
	const updated = "Pod resources updated by web: container 0: "
	for _, test := range []struct {
		annotations map[string]string
		want        bool
	}{
		{map[string]string{"vpaObservedContainers": "web"}, false},
		{map[string]string{"vpaUpdates": updated}, false},
		{map[string]string{"vpaUpdates": updated + "cpu request"}, true},
		{map[string]string{"vpaInPlaceUpdated": "true"}, true},
		{map[string]string{"vpaUpdates": updated + "cpu request", "vpaInPlaceUpdated": "true"}, false},
		{map[string]string{"vpaUpdates": updated + "cpu request", "vpaCpuStartupBoost/web": "{}"}, false},
		{map[string]string{"vpaUpdates": updated + "cpu request, memory request", "vpaCpuStartupBoost/web": "{}"}, true},
	} {
		assert.Equal(t, test.want, kube.IsSizedByVPA(test.annotations), test.annotations)
	}
}
