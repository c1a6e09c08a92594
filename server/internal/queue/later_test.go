package queue_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

func TestServicesThatAreDueTogetherComeInTheOrderOfTheirNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, due := queue.New(queue.DefaultRetries), time.Now().Add(time.Hour)
		defer q.ShutDown()
		for i := range 100 {
			q.EnqueueAt(fmt.Sprintf("a/%02d", i*37%100), due)
		}
		q.EnqueueAt("a/01", time.Time{})
		q.EnqueueAt("a/02", due.Add(time.Hour))

		time.Sleep(time.Hour - time.Second)
		require.Empty(t, q.Items())
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{"a/00", "a/03", "a/04"}, take(q, 3))
		require.Len(t, take(q, 100), 95)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"a/02"}, take(q, 100))
	})
}
