package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func TestQuotaThatRefusesAPodDoesNotUndoAScaleDown(t *testing.T) {
	db := newService(t)
	db.recommend(500, 512, none)
	db.run(time.Minute)
	db.confirm()
	db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 1400 * mi})
	db.drain(0)
	db.run(5 * time.Minute)
	db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 1600 * mi})
	db.annotate("retry", "now") // This ends the backoff of its controller.
	db.run(time.Minute)
	require.Equal(t, []int64{512, 512, 512}, db.memory())
}
