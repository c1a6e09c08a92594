package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// resizeByHand is a change that a source without origins reports, and that no target explains.
func (c *container) resizeByHand(to size.Size, limits size.Limits) {
	c.resize(to, limits, "")
	c.Changes[len(c.Changes)-1].TargetsKnown = true
}

func (c *container) lastAuthor(r size.Resource) recommender.Author {
	authors := recommender.Authors(&c.policy, &c.History)
	return authors[len(authors)-1][r]
}

func TestRaiseByHandDuringASurgeHasOneAuthor(t *testing.T) {
	for name, isKnown := range map[string]bool{"with the targets": true, "without": false} {
		p := newLoadedPod(t, "balanced", 1000, 1000)
		p.signalCPU(recommender.TroubleThrottled, 1000)
		require.EqualValues(t, 2000, p.decide().Target.CPUMillis)
		p.wait(5 * time.Minute)
		p.resize(has(10, 1, 1), size.Limits{Known: true, CPUMillis: 10_000, MemoryBytes: gib}, "")
		p.Changes[1].TargetsKnown = isKnown
		require.Equal(t, recommender.AuthorPerson, p.lastAuthor(size.CPU), name)

		p.signalCPU(recommender.TroubleThrottled, 10_000)
		require.EqualValues(t, 20_000, p.decide().Target.CPUMillis, "%s: the cap counts from the person's size", name)
	}
}

func TestRaiseThatNoTargetExplainsStaysFor8Days(t *testing.T) {
	c := newDatabase(4096, 2600, 0)
	c.resizeByHand(has(0.1, 6, 3), size.Limits{Known: true, MemoryBytes: 6 * gib})
	require.Equal(t, recommender.AuthorPerson, c.lastAuthor(size.Memory))
	require.Equal(t, recommender.AuthorNone, c.lastAuthor(size.CPU))
	c.idle(7 * day)
	require.Equal(t, 6*gib, c.decide().Recommended.MemoryBytes)
	c.idle(day)
	require.Less(t, c.decide().Target.MemoryBytes, 4*gib)
}

func TestUndoLeavesWhatAPersonHasChangedSince(t *testing.T) {
	for name, happens := range map[string]func(*container){
		"a higher limit": func(c *container) { c.resizeByHand(c.Current, size.Limits{Known: true, MemoryBytes: 32 * gib}) },
		"no limit":       func(c *container) { c.resizeByHand(c.Current, size.Limits{Known: true}) },
		"a new service": func(c *container) {
			c.resizeByHand(size.Size{}, size.Limits{})
			c.resizeByHand(has(0.1, 32, 3), size.Limits{Known: true, MemoryBytes: 32 * gib})
		},
		"a pin": func(c *container) {
			c.pin(recommender.Pin{Size: memoryOf(16384), AtLeast: true}, day)
			c.follow()
		},
	} {
		c := newDatabase(8192, 2048, 0)
		c.follow()
		pin, _ := recommender.Undo(&c.policy, &c.History, nil)
		require.Equal(t, 8*gib, pin.Size.MemoryBytes, name)
		c.idle(time.Hour)
		happens(c)
		pin, _ = recommender.Undo(&c.policy, &c.History, nil)
		require.Zero(t, pin.Size, name)
	}
}

func TestUndoSinceTakesBackAllChangesOfThatTime(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	c.follow()
	c.idle(10 * day)
	since := c.Now
	undo := func() int64 {
		pin, _ := recommender.UndoSince(&c.policy, &c.History, nil, since)
		return pin.Size.MemoryBytes
	}
	require.Zero(t, undo())
	for range 2 {
		c.idle(10 * time.Minute)
		c.kill()
		c.follow()
	}
	require.Equal(t, 2368*mib, undo())
}

func TestWhatAnUndoHasRestoredOutlastsItsRelease(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	c.follow()
	pin, _ := recommender.Undo(&c.policy, &c.History, nil)
	pin.Restores = true
	c.pin(pin, 0)
	c.follow()
	require.Equal(t, recommender.AuthorPerson, c.lastAuthor(size.Memory))
	again, _ := recommender.Undo(&c.policy, &c.History, nil)
	require.Equal(t, pin.Size, again.Size, "a second undo")

	c.Pins[0].End = c.Now
	c.idle(30 * day)
	require.Equal(t, 8*gib, c.decide().Target.MemoryBytes)
}

func TestDecisionAndUndoGoByTheSameAuthors(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		authors := recommender.Authors(p, h)
		pin, _ := recommender.Undo(p, h, nil)
		floors := recommender.FloorsByFunction(p, h)["raisedByOwner"]
		for _, r := range size.Resources {
			last, hasPerson := recommender.AuthorNone, false
			for _, all := range authors {
				hasPerson = hasPerson || all[r] == recommender.AuthorPerson
				if all[r] == recommender.AuthorPerson || all[r] == recommender.AuthorTidemark || all[r] == recommender.AuthorUnknown {
					last = all[r]
				}
			}
			if pin.Size.Get(r) > 0 && h.Changes[len(h.Changes)-1].LastingCPU == (recommender.CPU{}) {
				require.Equal(t, recommender.AuthorTidemark, last, "undo takes back %s", r)
			}
			for _, floor := range floors {
				require.True(t, floor.Resource != r || hasPerson, floor.Cause.Message)
			}
		}
	})
}
