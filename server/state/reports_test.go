package state_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/state"
	"github.com/tidemark-project/tidemark/storage"
)

func TestReportsShareInsertsAndFailAlone(t *testing.T) {
	for _, failing := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			inserts := 0
			s := state.New(func(context.Context, []storage.Change) error {
				time.Sleep(time.Second)
				if inserts++; inserts == failing {
					return errors.New("away")
				}
				return nil
			})
			var reporters sync.WaitGroup
			results := make([]error, 100)
			for i := range results {
				if i > 0 {
					s.Add([]storage.Service{{Name: fmt.Sprint("a/", i)}})
				}
				reporters.Go(func() { results[i] = s.Report(t.Context(), fmt.Sprint("a/", i), &tidemarkv1.ScalingReport{Agent: "x"}) })
				synctest.Wait()
			}
			reporters.Wait()
			require.ErrorIs(t, results[0], state.ErrNotFound)
			failed := 0
			for i := 1; i < len(results); i++ {
				r, err := s.Get(fmt.Sprint("a/", i))
				require.NoError(t, err)
				assert.Equal(t, results[i] == nil, r.GetScalingReport() != nil, i)
				if results[i] != nil {
					failed++
				}
			}
			require.Equal(t, min(failing, 1), failed)
			if failing == 0 {
				require.Equal(t, 2, inserts)
			}
		})
	}
}
