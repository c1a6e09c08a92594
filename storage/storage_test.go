package storage_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources"
	"github.com/tidemark-project/tidemark/storage"
)

// A DB fits the server and every source.
var (
	_ server.Tables = storage.DB(nil)

	_ = sources.ClickHouse{Tables: storage.DB(nil)}
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

func TestMigrateChangesOnlyTheGivenSettings(t *testing.T) {
	ctx, address := t.Context(), clickhousetest.Start(t)
	db, err := storage.Open(storage.Config{
		Addr: []string{address.Addr}, Database: address.Database, User: address.Username, Password: address.Password,
	})
	require.NoError(t, err)
	defer db.Close()

	require.Error(t, db.Migrate(ctx, storage.Schema{SampleDays: -1}))
	for _, schema := range []storage.Schema{{}, {SignalKinds: []string{"queue_full"}}, {}} {
		require.NoError(t, db.Migrate(ctx, schema))
	}

	sample := storage.Sample{Service: "prod/orders", Replica: "a", Metric: "queue_full", Time: time.Now(), Value: 1}
	require.NoError(t, db.SaveSamples(ctx, []storage.Sample{sample}))
	signals, err := db.Signals(ctx, time.Hour)
	require.NoError(t, err)
	require.Len(t, signals, 1)
}

func TestOutageIsErrUnavailable(t *testing.T) {
	db, err := storage.Open(storage.Config{Addr: []string{porttest.Reserve(t)}})
	require.NoError(t, err)
	defer db.Close()
	require.ErrorIs(t, db.Migrate(t.Context(), storage.Schema{}), storage.ErrUnavailable)
}
