package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

// runtimeOf has the overhead of a runtime. Amounts are in MiB.
type runtimeOf struct {
	name  string
	share float64
	base  int64
}

var jvm, golang, nodeJS = runtimeOf{"-Xmx", 0.25, 128}, runtimeOf{"GOMEMLIMIT", 0.1, 0}, runtimeOf{"--max-old-space-size", 0.1, 128}

// report reports a fixed heap as a source does.
func (r runtimeOf) report(c *container, heap int64) {
	s := recommender.Setting{
		Time: c.Now, LastSeen: c.Now, Name: r.name, Bytes: heap * mib, LimitBytes: c.Limits.MemoryBytes, Mode: recommender.SettingFixed,
		FloorBytes: recommender.WithHeadroom(heap*mib, r.share) + r.base*mib, BaseBytes: r.base * mib, ReadAtStart: true, Heap: true,
	}
	if last := len(c.Settings) - 1; last >= 0 && c.Settings[last].Bytes == s.Bytes && c.Settings[last].LimitBytes == s.LimitBytes {
		c.Settings[last].LastSeen = c.Now
		return
	}
	c.Settings = append(c.Settings, s)
}

// newService returns three Guaranteed replicas without data, which have used the same for 8 days.
func (r runtimeOf) newService(limit, heap, resident int64) *container {
	c := newDatabase(limit, resident, 0)
	c.Pods = recommender.Pods{Known: true}
	r.report(c, heap)
	return c
}

func TestFollowingAdviceFreesWhatItSaysAndEndsIt(t *testing.T) {
	for name, test := range map[string]struct {
		runtime                    runtimeOf
		limit, heap, resident      int64
		advised, before, after     int64
		residentWithTheSmallerHeap int64
	}{
		"a JVM":                        {jvm, 6144, 4096, 2048, 2560, 6144, 3328, 2048},
		"a JVM that then uses less":    {jvm, 5248, 4096, 2048, 2560, 5248, 3328, 1280},
		"Go":                           {golang, 1024, 1024, 250, 320, 1024, 384, 250},
		"Node.js that then uses a bit": {nodeJS, 8192, 4096, 400, 512, 4672, 704, 100},
	} {
		t.Run(name, func(t *testing.T) {
			c := test.runtime.newService(test.limit, test.heap, test.resident)
			d := c.decide()
			require.Equal(t, test.before*mib, d.Recommended.MemoryBytes)
			require.Len(t, d.Advice, 1)
			require.Equal(t, recommender.OwnerAdvice{
				Kind: recommender.AdviceHeap, Setting: test.runtime.name, Present: test.heap * mib, Advised: test.advised * mib,
				FreedMemoryBytes: 3 * (test.before - test.after) * mib, Sentence: d.Advice[0].Sentence,
			}, d.Advice[0])

			c.idle(slot)
			c.Usage[len(c.Usage)-1].MemoryBytes = test.residentWithTheSmallerHeap * mib
			for range 20 {
				test.runtime.report(c, test.advised)
				d = c.decide()
				require.Empty(t, d.Advice)
				require.Equal(t, test.after*mib, d.Recommended.MemoryBytes, "%+v", d)
				if d.Target != d.Current {
					c.resize(d.Target, d.TargetLimits, "")
				}
				c.idle(day)
			}
			require.Equal(t, test.after*mib, c.Current.MemoryBytes)
		})
	}
}

func TestAdviceSaysWhatItFreesAndWhatItCosts(t *testing.T) {
	require.Equal(t, "Lowering `-Xmx` from 4Gi to 2560Mi would free 2816Mi for each replica, which used at most 2Gi in the last 8 days, "+
		"but leaves less heap for a higher load.", jvm.newService(6144, 4096, 2048).decide().Advice[0].Sentence)
}

func TestHeapGetsNoAdviceInDoubt(t *testing.T) {
	daysAgo := func(c *container, days int) time.Time { return c.Now.Add(-time.Duration(days) * day) }
	for name, change := range map[string]func(*container){
		"five days of usage": func(c *container) { c.Usage = c.Since(daysAgo(c, 5)) },
		"a missing series":   func(c *container) { c.MissingSeries[1] = "container_oom_events_total" },
		"usage that grows":   func(c *container) { c.Usage[len(c.Usage)-100].MemoryBytes = 2400 * mib },
		"an old kill": func(c *container) {
			c.Signals = []recommender.Signal{{Time: daysAgo(c, 30), Kill: true, MemoryBytes: gib}}
		},
		"an old full heap":   func(c *container) { c.Signals = []recommender.Signal{{Time: daysAgo(c, 30), MemoryBytes: 6 * gib}} },
		"an observed kill":   func(c *container) { c.policy.Signals.Kill = recommender.ModeObserveOnly; c.kill() },
		"one crash":          func(c *container) { c.addIncident(recommender.IncidentCrash, "a", 0) },
		"a cache":            func(c *container) { c.Settings[0].Heap = false },
		"data":               func(c *container) { c.Pods.Stateful = true },
		"a share":            func(c *container) { c.Settings[0].Mode = recommender.SettingFollows },
		"a heap just raised": func(c *container) { jvm.report(c, 5000) },
		"a heap that fits":   func(c *container) { c.Settings[0].Bytes, c.Settings[0].FloorBytes = 3000*mib, 3878*mib },
		"a high minimum":     func(c *container) { c.policy.Min.MemoryBytes = 5 * gib },
		"an autoscaler":      func(c *container) { c.Autoscaler = recommender.Autoscaler{Name: "web", ByMemory: true} },
		"the mode off":       func(c *container) { c.policy.Modes.Memory = recommender.ModeOff },
		"little to free":     func(c *container) { *c = *golang.newService(192, 160, 40) },
	} {
		t.Run(name, func(t *testing.T) {
			c := jvm.newService(6144, 4096, 2048)
			change(c)
			require.Empty(t, c.decide().Advice)
		})
	}
}
