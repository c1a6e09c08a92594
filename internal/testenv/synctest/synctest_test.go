package synctest_test

import (
	"sync"
	"testing"
	"time"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

// With testing/synctest, the race detector takes this for a reason to crash.
func TestManyTimersEndAtOnce(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		var waits sync.WaitGroup
		for range 8 {
			waits.Go(func() {
				for range 5000 {
					<-time.After(0)
				}
			})
		}
		waits.Wait()
	})
}
