package safety

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// engine is a database behind a relay that can stop passing on requests, as a broken network does.
type engine struct {
	*clickhouse.DB
	t      *testing.T
	frozen atomic.Bool
}

func startEngine(t *testing.T) *engine {
	e, address := &engine{t: t}, clickhousetest.Migrated(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var relays sync.WaitGroup
	relays.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			relays.Go(func() { e.relay(client, address.Addr) })
		}
	})
	e.DB, err = clickhouse.Open(clickhouse.Config{
		Addr: []string{listener.Addr().String()}, Database: address.Database, User: address.Username, Password: address.Password,
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		_, _ = e.Close(), listener.Close()
		relays.Wait()
	})
	return e
}

func (e *engine) relay(client net.Conn, address string) {
	defer client.Close()
	upstream, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer upstream.Close()
	go func() {
		_, _ = io.Copy(client, upstream)
		_ = client.Close()
	}()
	for buffer := make([]byte, 1<<16); ; {
		n, err := client.Read(buffer)
		for e.frozen.Load() && e.t.Context().Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		if _, _ = upstream.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// add stores services that have used so much CPU, and 1 GiB, for four days. With 0 they have no usage.
func (e *engine) add(has size.Size, cpuMillis int64, labels map[string]string, services ...string) {
	begin := time.Now().Add(-4 * 24 * time.Hour).Truncate(recommender.SlotLength)
	var slots []recommender.Slot
	for at := begin; at.Before(time.Now()) && cpuMillis > 0; at = at.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{
			Start: at.Unix(), CPUMillis: cpuMillis, CPUTotalMillis: cpuMillis, MemoryBytes: gib, CPUReplicas: 1, MemoryReplicas: 1,
		})
	}
	usage := map[string][]recommender.Slot{}
	var sizes []model.Service
	for _, service := range services {
		usage[service] = slots
		sizes = append(sizes, model.Service{Name: service, Size: has, Labels: labels, Time: begin.Add(-24 * time.Hour)})
	}
	require.NoError(e.t, e.SaveUsage(e.t.Context(), usage))
	require.NoError(e.t, e.SaveSizes(e.t.Context(), sizes))
}

func (e *engine) kill(service string) {
	kill := model.Sample{Service: service, Metric: model.MetricMemoryKill, Time: time.Now(), Value: float64(large.MemoryBytes)}
	require.NoError(e.t, e.SaveSamples(e.t.Context(), []model.Sample{kill}))
}

func requireOnlyRescue(t *testing.T, r *tidemarkv1.Recommendation) {
	t.Helper()
	require.Greater(t, target(r).MemoryBytes, large.MemoryBytes, "%v", r)
	require.Equal(t, large.CPUMillis, target(r).CPUMillis, "%v", r)
}

func TestHoldNeedsNoClickHouse(t *testing.T) {
	e := startEngine(t)
	e.add(large, 400, nil, names(50)...)
	s := newSite(t, e.DB)
	s.config.Brake = server.BrakeOff
	s.startServer()
	changing := s.watch()
	s.await("scale-downs", func() bool { return changing() == 50 })

	e.frozen.Store(true)
	s.setPolicy(onHold)
	s.await("the hold", func() bool { return changing() == 0 })
	for _, r := range s.list() {
		require.Equal(t, "HOLD", codes(r)[0])
	}

	e.frozen.Store(false)
	s.startServer()
	require.Empty(t, s.scalingDown())
	s.setPolicy(running)
	s.await("the end of the hold", func() bool { return changing() == 50 })
}

func TestBrakeCountsEachResourceAndSurvivesRestarts(t *testing.T) {
	e := startEngine(t)
	e.add(large, 8500, nil, names(40)...) // more CPU, less memory
	s := newSite(t, e.DB)
	s.config.Brake = server.BrakeOff
	s.startServer()
	require.Len(t, s.scalingDown(), 40)

	s.config.Brake = 0.05
	s.startServer()
	require.Len(t, s.scalingDown(), places, "targets from before the restart count")
	for _, r := range s.list() {
		require.Greater(t, target(r).CPUMillis, large.CPUMillis)
	}

	var applied, shrunk atomic.Int32
	var seen sync.Map
	s.startAgent(0, func(r *tidemarkv1.Recommendation) error {
		if _, ok := seen.LoadOrStore(r.GetService(), true); !ok {
			if current(r).Exceeds(target(r)) {
				shrunk.Add(1)
			}
			applied.Add(1)
		}
		return nil
	})
	s.await("the agent", func() bool { return applied.Load() == 40 && len(s.scalingDown()) == 0 })
	require.EqualValues(t, places, shrunk.Load())

	s.stopAgent()
	e.add(large, 400, nil, "prod/late")
	s.startServer()
	require.Equal(t, "BRAKE", codes(s.evaluate("prod/late"))[0], "applied scale-downs count")
	preview, err := s.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/late", Preview: true})
	require.NoError(t, err)
	require.Equal(t, large, target(preview.GetRecommendation()))
	e.kill("prod/late")
	requireOnlyRescue(t, s.evaluate("prod/late"))
}

func TestOnlyAChosenMaximumScalesDown(t *testing.T) {
	e, huge := startEngine(t), size.Size{CPUMillis: 96_000, MemoryBytes: 384 * gib, Replicas: 1}
	e.add(huge, 85_000, nil, "prod/busy", "capped/busy")
	e.add(huge, 0, nil, "prod/unmeasured", "capped/unmeasured")
	s := newSite(t, e.DB)
	s.setPolicy(`policies: [{name: capped, services: "capped/*", max: {cpu: 32}}]`)
	s.startServer()
	for service, want := range map[string]int64{"prod/busy": 96_000, "prod/unmeasured": 96_000, "capped/busy": 32_000, "capped/unmeasured": 96_000} {
		require.Equal(t, want, target(s.evaluate(service)).CPUMillis, service)
	}
}

func manyLabels(count int, name, value string) map[string]string {
	labels := map[string]string{name: value}
	for i := range count {
		labels[fmt.Sprint("example.com/key", i)] = "some-value"
	}
	return labels
}

func TestWhatCannotBeReadOrMatchedIsNotScaledDown(t *testing.T) {
	const until = "tidemark.dev/hold-until"
	missing := map[string]string{model.LabelsMissing: "not-exported"}
	tests := []struct {
		service           string
		labels            map[string]string
		code              string
		inStatus, rescued bool
	}{
		{"prod/frozen", manyLabels(80, until, "2099-12-24"), "HOLD_UNTIL", false, false},
		{"dev/frozen", manyLabels(4000, until, "2099-12-24"), "HOLD_UNTIL", true, false},
		{"prod/no-date", map[string]string{until: "24.12.2020"}, "HOLD_UNTIL", true, false},
		{"prod/misspelled", map[string]string{"tidemark.dev/hold_until": "2099-12-24"}, "HOLD_UNTIL", true, false},
		{"prod/gold", manyLabels(400, "tier", "gold"), "OBSERVE_ONLY", false, false},
		{"prod/unlabelled", missing, "POLICY_UNCERTAIN", true, true},
		{"prod/long-label", map[string]string{"tier": "gold" + strings.Repeat("x", 70_000)}, "POLICY_UNCERTAIN", true, true},
		{"eu/prod/db", map[string]string{"tier": "gold"}, "POLICY_UNCERTAIN", true, true},
	}
	e := startEngine(t)
	for _, test := range tests {
		e.add(large, 400, test.labels, test.service)
	}
	e.add(large, 400, missing, "dev/unlabelled")
	e.add(large, 400, nil, "dev/two\nlines")
	s := newSite(t, e.DB)
	s.setPolicy(`policies:
  - {name: gold, services: "prod/*", labels: {tier: "gold*"}, mode: observe-only}
  - {name: typo, services: "test/*", labels: {teir: gold}, mode: observe-only}`)
	s.startServer()

	require.Equal(t, []string{"dev/unlabelled"}, s.scalingDown(), "no policy for dev selects by label")
	s.awaitStatus(`dev/two\nlines`)
	s.awaitStatus(`"teir", which no service has`)
	for _, test := range tests {
		require.Equal(t, test.code, codes(s.evaluate(test.service))[0], test.service)
		if test.inStatus {
			s.awaitStatus(test.service)
		}
		e.kill(test.service)
		if r := s.evaluate(test.service); test.rescued {
			requireOnlyRescue(t, r)
		} else {
			require.Equal(t, large, target(r), test.service)
		}
	}
}

func TestUnreadablePolicyFileBlocksScaleDownsButNoRescue(t *testing.T) {
	e := startEngine(t)
	e.add(large, 400, nil, "prod/idle", "prod/killed")
	e.kill("prod/killed")
	s := newSite(t, e.DB)
	s.startServer()
	for _, damage := range []func(){
		func() { s.setPolicy("hold: ture\n") },
		func() { s.setPolicy("") },
		func() { require.NoError(t, os.Remove(s.config.Policy)) },
	} {
		s.setPolicy(running)
		s.await("scale-downs", func() bool { return len(s.scalingDown()) == 2 })
		damage()
		s.await("their withdrawal", func() bool { return len(s.scalingDown()) == 0 })
		s.awaitStatus(s.config.Policy)
		require.Equal(t, "CONFIG_INVALID", codes(s.evaluate("prod/idle"))[0])
		requireOnlyRescue(t, s.evaluate("prod/killed"))
	}
}
