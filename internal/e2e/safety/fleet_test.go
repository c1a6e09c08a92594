package safety

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestServicesThatAreLongGoneDoNotWidenTheBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 0)
		for i := range 2000 {
			tables.SetSize(fmt.Sprint("test/pr-", i), large, nil)
		}
		time.Sleep(9 * 24 * time.Hour)
		for _, service := range names(100) {
			tables.SetSize(service, large, nil)
			tables.SetUsage(service, 400, gib)
		}
		s := newSite(t, tables)
		s.startServer()
		time.Sleep(time.Minute)
		require.Len(t, s.scalingDown(), places)
	})
}

func TestDeletedServicesGetNoPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 100)
		s := newSite(t, tables)
		s.startServer()
		s.list()
		for _, service := range names(100) {
			tables.SetSize(service, size.Size{}, nil)
		}
		time.Sleep(55 * time.Minute)
		tables.SetSize("prod/new", large, nil)
		tables.SetUsage("prod/new", 400, gib)
		time.Sleep(6 * time.Minute)
		require.Equal(t, []string{"prod/new"}, s.scalingDown())
	})
}

func TestOneWaitingServiceEndsOneStalledRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, idleFleet(t, places+1))
		s.startServer()
		s.startAgent(0, func(*tidemarkv1.Recommendation) error { return deferred("1 of 3 pods") })
		time.Sleep(6*time.Hour + 3*time.Minute)
		require.Len(t, s.scalingDown(), places-1)
	})
}

func TestRefusedScaleDownDoesNotBlockARescue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 1)
		tables.Kill(names(1)[0])
		s := newSite(t, tables)
		s.startServer()
		var rescued atomic.Bool
		s.startAgent(0, func(r *tidemarkv1.Recommendation) error {
			if current(r).Exceeds(target(r)) {
				return errRefused
			}
			rescued.Store(true)
			return nil
		})
		time.Sleep(10 * time.Second)
		require.True(t, rescued.Load())
	})
}

func TestWatcherOfADeposedLeaderFollowsTheNewOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 2)
		old, next := newSite(t, tables), newSite(t, tables)
		old.startServer()
		changing := old.watch()
		time.Sleep(time.Minute)
		next.startServer()
		time.Sleep(time.Minute)
		old.setPolicy(onHold)
		time.Sleep(time.Minute)
		require.Zero(t, changing())

		old.stopServer()
		old.listener.Store(next.listener.Load())
		old.await("the new leader's targets", func() bool { return changing() == 2 })
	})
}
