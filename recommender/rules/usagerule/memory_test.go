package usagerule_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestMemoryHeadroomGrowsWithTheDistanceFromMeanToPeak(t *testing.T) {
	for _, test := range []struct {
		rule        string
		usual, want int64 // beside one peak of 1,000
	}{
		{"balanced", 1000, 1150},
		{"balanced", 950, 1300},
		{"balanced", 100, 1450},
		{"{usage: {memory_headroom: 10%}}", 100, 1100},
		{"{usage: {spiky_memory_headroom: 20%, memory_headroom: 10%}}", 100, 1200},
	} {
		h := &recommender.History{Now: time.Unix(600*1000, 0), Current: size.Size{MemoryBytes: 2000}}
		for i := range int64(1000) {
			h.Usage = append(h.Usage, recommender.Slot{Start: 600 * i, MemoryBytes: test.usual, MemoryReplicas: 1})
		}
		h.Usage[500].MemoryBytes = 1000
		set, err := policy.Parse("policy.yaml", []byte("defaults: {rule: "+test.rule+"}"), "")
		require.NoError(t, err)
		require.InDelta(t, test.want, set.ForMain("", "", nil).Rule.Need(h).Size.MemoryBytes, 1, "%+v", test)
	}
}
