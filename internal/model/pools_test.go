package model_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestRaiseOfANodePoolIsNoPersonsRaiseOfTheWholeDaemonSet(t *testing.T) {
	for _, test := range []struct {
		pools  string
		origin recommender.Origin
		want   recommender.Author
	}{
		{"2", "", recommender.AuthorTidemark},
		{"2", recommender.OriginOwner, recommender.AuthorPerson},
		{"", "", recommender.AuthorPerson},
	} {
		var h model.History
		h.Now, h.Labels = time.Now(), map[string]string{labelname.NodePools: test.pools}
		h.AddChange(recommender.Change{Time: h.Now.Add(-time.Hour), Size: size.Size{MemoryBytes: 1 << 30, Replicas: 4}})
		h.AddChange(recommender.Change{Time: h.Now, Size: size.Size{MemoryBytes: 2 << 30, Replicas: 4}, Origin: test.origin, TargetsKnown: true})
		model.AddFacts(&h)
		require.Equal(t, test.want, recommender.Authors(&recommender.Policy{}, &h.History)[1][size.Memory], test)
	}
}
