package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestCommittedExportIsNotTheOwnersChoice(t *testing.T) {
	db, now := newTables(t), time.Now()
	had, recommended := gib(4000, 8, 1), gib(500, 2, 1)
	for service, test := range map[string]struct {
		gets   size.Size
		ago    time.Duration
		causes [2]string
	}{
		"a/export":      {recommended, time.Hour, [2]string{"NEEDS_LESS_CPU", "NEEDS_LESS_MEMORY"}},
		"a/only-memory": {gib(1000, 2, 1), time.Hour, [2]string{"", "NEEDS_LESS_MEMORY"}},
		"a/earlier":     {recommended, 3 * time.Hour, [2]string{}},
	} {
		require.NoError(t, db.SaveSizes(t.Context(), []model.Service{
			{Name: service, Time: now.Add(-4 * time.Hour), Size: had},
			{Name: service, Time: now.Add(-test.ago), Size: test.gets, Origin: recommender.OriginOwner},
		}))
		require.NoError(t, db.SaveRecommendations(t.Context(), []model.Change{{Recommendation: &tidemarkv1.Recommendation{
			Service: service, Revision: now.Add(-2 * time.Hour).UnixMicro(),
			Current: model.SizeToAPI(had), Target: model.SizeToAPI(had), Recommended: model.SizeToAPI(recommended),
		}}}))

		histories, err := db.Histories(t.Context(), []string{service}, now)

		require.NoError(t, err)
		change := histories[service].Changes[1]
		causes := [2]string{change.CPUCause, change.MemoryCause}
		require.Equal(t, test.causes, causes, service)
	}
}
