package override_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// lossyTable loses an insert, or only the answer to it.
type lossyTable struct {
	*clickhouse.DB

	losesRows bool
}

func (t *lossyTable) SaveOverrides(ctx context.Context, overrides []*model.Override) error {
	if !t.losesRows {
		if err := t.DB.SaveOverrides(ctx, overrides); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: the connection was reset", clickhouse.ErrUnavailable)
}

func hold(id string, start, end time.Time) *model.Override {
	return &model.Override{ID: id, Kind: model.KindHold, Service: "shop/db", Start: start, End: end, Created: model.Signature{Time: start}}
}

func TestInsertWithoutAnAnswerIsLookedUp(t *testing.T) {
	table := &lossyTable{DB: stacktest.Start(t, server.Config{}).DB}
	store := override.NewStore(table)
	save := func(o *model.Override) error {
		return store.Save(t.Context(), func(*override.Set) ([]*model.Override, error) { return []*model.Override{o}, nil })
	}
	made := hold("a", time.Now(), time.Time{})
	require.NoError(t, save(made))
	require.True(t, store.Set().All()[0].IsInForce(time.Now()))

	released := *made
	released.Released.Time, table.losesRows = time.Now(), true
	require.ErrorIs(t, save(&released), override.ErrOutcomeUnknown)
	require.True(t, store.Set().All()[0].IsInForce(time.Now()))

	table.losesRows = false
	require.NoError(t, save(&released))
	require.False(t, store.Set().All()[0].IsInForce(time.Now()))
}

func TestOnlyWhatCanStillDecideIsKeptInMemory(t *testing.T) {
	db, now := stacktest.Start(t, server.Config{}).DB, time.Now()
	yesterday := now.Add(-24 * time.Hour)
	released := hold("released", yesterday, time.Time{})
	require.NoError(t, db.SaveOverrides(t.Context(), []*model.Override{
		hold("ended", yesterday, yesterday.Add(time.Hour)), hold("just ended", yesterday, now), hold("in force", yesterday, time.Time{}), released,
	}))
	released.Released.Time = yesterday.Add(time.Hour)
	require.NoError(t, db.SaveOverrides(t.Context(), []*model.Override{released}))

	store := override.NewStore(db)
	require.NoError(t, store.Refresh(t.Context()))
	var kept []string
	for _, o := range store.Set().All() {
		kept = append(kept, o.ID)
	}
	require.ElementsMatch(t, []string{"just ended", "in force"}, kept)
}
