package safety

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/servertest"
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

func TestNoTenantWidensTheBrakeForAnother(t *testing.T) {
	for name, c := range map[string]struct {
		idle, rightSized, withoutUsage int // services of the tenant shop
		smallTenants                   int // with ten idle services each
		bank, shop, small              int // scale-downs
	}{
		"services without usage":  {withoutUsage: 4000, bank: 15},
		"services with usage":     {rightSized: 1000, bank: 15},
		"a tenant that is idle":   {idle: 400, bank: 15, shop: 20},
		"small tenants beside it": {rightSized: 1000, smallTenants: 8, bank: 15, small: 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := idleFleet(t, 0)
				add := func(prefix string, count int, cpuMillis, memoryBytes int64) {
					for i := range count {
						tables.SetSize(fmt.Sprint(prefix, i), large, nil)
						if cpuMillis > 0 {
							tables.SetUsage(fmt.Sprint(prefix, i), cpuMillis, memoryBytes)
						}
					}
				}
				add("bank/", 300, 400, gib)
				add("shop/idle-", c.idle, 400, gib)
				add("shop/busy-", c.rightSized, 6800, 27*gib)
				add("shop/new-", c.withoutUsage, 0, 0)
				for i := range c.smallTenants {
					add(fmt.Sprint("small", i, "/"), 10, 400, gib)
				}
				s := newSite(t, tables)
				for range 2 {
					s.startServer()
					time.Sleep(time.Minute)
					counts := map[string]int{}
					for r, err := range s.Recommendations(t.Context(), nil) {
						require.NoError(t, err)
						if current(r).Exceeds(target(r)) {
							counts[r.GetService()[:4]]++
						}
					}
					require.Equal(t, []int{c.bank, c.shop, c.small}, []int{counts["bank"], counts["shop"], counts["smal"]})
				}
			})
		})
	}
}

func TestWaitingServicesTakeNoTargetFromAnotherTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := idleFleet(t, 400)
		tables.SetSize("bank/db", large, nil)
		repeat(t, 15*time.Minute, func(context.Context) { tables.SetUsage("bank/db", 400, gib) })
		for i := range 199 { // with these, bank has a budget of its own
			tables.SetSize(fmt.Sprint("bank/busy-", i), large, nil)
			tables.SetUsage(fmt.Sprint("bank/busy-", i), 6800, 27*gib)
		}
		tables.SetUsage("bank/db", 400, gib)
		s := newSite(t, tables)
		s.startServer()
		for range 7 {
			time.Sleep(10 * time.Minute)
			require.Contains(t, s.scalingDown(), "bank/db")
		}
	})
}

// The agent here knows nothing of Kubernetes, like those that run a program or call a webhook.
func TestNoAgentChangesAServiceThatHasOptedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := servertest.NewTables()
		for _, origin := range labelname.Origins {
			tables.SetSize("prod/"+origin.String(), large, map[string]string{string(origin) + labelname.OptOut: "true"})
			tables.SetUsage("prod/"+origin.String(), 8500, gib)
		}
		tables.SetSize("prod/other", large, nil)
		tables.SetUsage("prod/other", 8500, gib)
		s := newSite(t, tables)
		s.startServer()
		var changed atomic.Bool
		s.startAgent(0, func(r *tidemarkv1.Recommendation) error {
			assert.Equal(t, "prod/other", r.GetService())
			changed.Store(true)
			return nil
		})
		time.Sleep(10 * time.Minute)
		require.True(t, changed.Load())
	})
}
