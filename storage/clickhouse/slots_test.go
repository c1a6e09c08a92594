package clickhouse_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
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

func TestUsageIsTheSameBeforeAndAfterAMerge(t *testing.T) {
	db, ctx, now := newTables(t), t.Context(), time.Now()
	require.NoError(t, db.sql.Exec(ctx, "SYSTEM STOP MERGES service_usage"))
	random, first := rand.New(rand.NewPCG(1, 1)), now.Add(-time.Hour).Truncate(recommender.SlotLength)
	for insert := range 12 {
		// Few values of samples make ties. The slots are on time, in between and in the future.
		require.NoError(t, db.sql.Exec(ctx, `INSERT INTO service_usage (service, slot, cpu_millis, samples)
			SELECT 'a/b', toDateTime(? + number % 60 * 300), ? + number, cityHash64(number, ?) % 3 FROM numbers(120) WHERE cityHash64(?, number) % 3 = 0`,
			first.Unix(), 1000*insert, random.Uint32(), random.Uint32()))
	}
	before := db.usage(t, "a/b", now)
	require.Len(t, before, 60)
	require.NoError(t, db.sql.Exec(ctx, "SYSTEM START MERGES service_usage"))
	require.NoError(t, db.sql.Exec(ctx, "OPTIMIZE TABLE service_usage FINAL"))
	require.Equal(t, db.usage(t, "a/b", now), before)
}

func TestRecycledHistoryLeavesNothingInAnother(t *testing.T) {
	testenv.Concurrent(t)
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
