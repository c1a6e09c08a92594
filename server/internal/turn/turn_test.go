package turn_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/server/internal/turn"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

func TestOnlyASuccessorTakesTheTurnAtOnce(t *testing.T) {
	db := clickhousetest.Migrated(t).Connect(t)
	for name, test := range map[string]struct {
		firstLease, secondName, secondLease string
		isSuccessor                         bool
	}{
		"no election":           {"", "b", "", false},
		"the same address":      {"", "a", "", true},
		"the same Lease":        {"ns/one", "b", "ns/one", true},
		"different Leases":      {"ns/one", "b", "ns/two", false},
		"only the first leads":  {"ns/one", "b", "", false},
		"only the second leads": {"", "b", "ns/one", false},
	} {
		t.Run(name, func(t *testing.T) {
			first, second := turn.New(db, nil, "a", test.firstLease), turn.New(db, nil, test.secondName, test.secondLease)
			holder, waiter := first, second
			if test.isSuccessor {
				holder, waiter = second, first
			}
			require.NoError(t, first.Take(t.Context()))
			require.True(t, first.IsHeld())
			for range 3 { // A predecessor that still runs gives way, and does not take the turn back.
				require.NoError(t, second.Take(t.Context()))
				require.NoError(t, first.Take(t.Context()))
				require.True(t, holder.IsHeld())
				require.False(t, waiter.IsHeld())
			}
			_, hasRival := waiter.Rival()
			require.True(t, hasRival)
			require.NoError(t, holder.Release(t.Context()))
		})
	}
}

func TestClaimFromBeforeTheStartOfTheEmbeddedClickHouseDelaysNobody(t *testing.T) {
	address := clickhousetest.Migrated(t)
	const crashed = "INSERT INTO servers (id, name, active, revision, written_at) SELECT 'a', 'a', true, 7, now() - uptime() - 5"
	require.NoError(t, address.Open(t).Exec(t.Context(), crashed))
	db := address.Connect(t)
	if _, err := db.Embedded(t.Context()); err != nil {
		require.ErrorIs(t, err, clickhouse.ErrNotEmbedded)
		t.Skip("needs the embedded ClickHouse")
	}
	next := turn.New(db, nil, "b", "")
	require.NoError(t, next.Take(t.Context()))
	require.True(t, next.IsHeld())
}
