package clickhouse_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

// window returns 8 days of usage in which no two slots are alike.
func window(now time.Time) (slots []recommender.Slot) {
	for at := now.Add(-recommender.Window).Truncate(time.Hour).Add(time.Hour); at.Before(now); at = at.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{Start: at.Unix(), CPUMillis: int64(len(slots) + 1), CPUReplicas: 1})
	}
	return slots
}

func TestUsageIsReadInOrderHoweverItWasWritten(t *testing.T) {
	db, now := newTables(t), time.Now()
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM STOP MERGES service_usage"))
	random := rand.New(rand.NewPCG(1, 1))
	want := map[string][]recommender.Slot{
		"a/whole":   window(now),
		"a/gaps":    slices.DeleteFunc(window(now), func(recommender.Slot) bool { return random.IntN(5) == 0 }),
		"a/between": window(now),
	}
	for _, slot := range window(now)[100:400] {
		slot.Start += 300
		want["a/between"] = append(want["a/between"], slot)
	}
	const parts = 5
	for _, part := range random.Perm(parts) {
		usage := map[string][]recommender.Slot{}
		for service, slots := range want {
			usage[service] = slots[part*len(slots)/parts : (part+1)*len(slots)/parts]
		}
		require.NoError(t, db.SaveUsage(t.Context(), usage))
	}
	for service, slots := range want {
		slices.SortFunc(slots, func(a, b recommender.Slot) int { return cmp.Compare(a.Start, b.Start) })
		require.Equal(t, slots, db.usage(t, service, now), service)
	}
}

func TestRecycledHistoryLeavesNothingInAnother(t *testing.T) {
	db, now := newTables(t), time.Now()
	database, plain := window(now)[50:], window(now)
	database = slices.Delete(database, 200, 300)
	for i := range database {
		database[i].ThrottlingKnown, database[i].CacheKnown, database[i].CacheBytes = true, true, 1<<30
	}
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{"a/database": database, "a/plain": plain}))
	kept := db.usage(t, "a/plain", now)
	for range 5 {
		for service, want := range map[string][]recommender.Slot{"a/database": database, "a/plain": plain} {
			histories, err := db.Histories(t.Context(), []string{service}, now)
			require.NoError(t, err)
			require.Equal(t, want, histories[service].Usage, service)
			db.Recycle(histories)
		}
	}
	require.Equal(t, plain, kept)
}
