package clickhouse_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestWarningLastsWhileAuthorsAreGuessed(t *testing.T) {
	address := clickhousetest.Migrated(t)
	db, ctx, now := address.Connect(t), t.Context(), time.Now()
	require.NoError(t, db.SaveSizes(ctx, []model.Service{
		{Name: "a/b", Time: now.Add(-time.Hour), Size: size.Size{CPUMillis: 1000, Replicas: 1}},
		{Name: "a/b", Time: now, Size: size.Size{CPUMillis: 2000, Replicas: 1}},
	}))
	warningsAfter := func(statement string) []string {
		require.NoError(t, db.Exec(ctx, fmt.Sprintf(statement, address.Database)))
		require.NoError(t, second(db.SizeHistories(ctx, []string{"a/b"}, time.Now())))
		_, warnings, err := db.CheckOptional(ctx)
		require.NoError(t, err)
		return warnings
	}
	require.Contains(t, fmt.Sprint(warningsAfter("RENAME TABLE %[1]s.schema_migrations TO %[1]s.away")), "guesses who has made each change")
	require.Empty(t, warningsAfter("RENAME TABLE %[1]s.away TO %[1]s.schema_migrations"))
}
