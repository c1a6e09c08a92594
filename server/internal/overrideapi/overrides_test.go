package overrideapi_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// overruled is a server on real tables, whose services have 4 cores and 8 GiB, and use a quarter of that.
type overruled struct {
	*stacktest.Stack

	t *testing.T
}

func (s overruled) add(services ...string) {
	now := time.Now().Truncate(recommender.SlotLength)
	var slots []recommender.Slot
	for at := now.Add(-4 * 24 * time.Hour); !at.After(now); at = at.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{Start: at.Unix(), CPUMillis: 1000, CPUTotalMillis: 1000, CPUReplicas: 1, MemoryBytes: 2 << 30, MemoryReplicas: 1})
	}
	usage := map[string][]recommender.Slot{}
	var sizes []model.Service
	for _, service := range services {
		usage[service] = slots
		sizes = append(sizes, model.Service{Name: service, Time: now.Add(-5 * 24 * time.Hour), Size: size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 1}})
		if main, container, ok := strings.Cut(service, ":"); ok {
			sizes[len(sizes)-1].Workload = &tidemarkv1.Workload{Namespace: "shop", Name: main, Container: container}
		}
	}
	require.NoError(s.t, s.DB.SaveUsage(s.t.Context(), usage))
	require.NoError(s.t, s.DB.SaveSizes(s.t.Context(), sizes))
	for _, service := range services {
		_, err := s.Client.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
		require.NoError(s.t, err)
	}
}

func (s overruled) get(service string) *tidemarkv1.Recommendation {
	response, err := s.Client.GetRecommendation(s.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
	require.NoError(s.t, err)
	return response.GetRecommendation()
}

func (s overruled) await(service, code string, has bool) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return model.HasReason(s.get(service), code) == has }, time.Minute, 20*time.Millisecond, "%s %s %v", service, code, has)
}

// overrule holds shop/db and pins all of shop, and returns the pin.
func (s overruled) overrule(terms func(services string) *tidemarkv1.OverrideTerms) *tidemarkv1.Override {
	s.t.Helper()
	s.add("shop/db", "shop/db:log", "shop/web")
	_, err := s.Client.Hold(s.t.Context(), &tidemarkv1.HoldRequest{Terms: terms("shop/db")})
	require.NoError(s.t, err)
	pinned, err := s.Client.Pin(s.t.Context(), &tidemarkv1.PinRequest{Terms: terms("shop/*"), Size: &tidemarkv1.Size{MemoryBytes: 16 << 30}})
	require.NoError(s.t, err)
	require.EqualValues(s.t, 2, pinned.GetResult().GetTotalServices(), "no sidecar")
	return pinned.GetResult().GetOverrides()[0]
}

// These last long, because a short override could come and go between two reads on a busy machine.
func TestHoldsAndPinsBeginOnTime(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	pin := s.overrule(func(services string) *tidemarkv1.OverrideTerms {
		return &tidemarkv1.OverrideTerms{
			Services: services, StartTime: timestamppb.New(time.Now().Add(3 * time.Second)),
			End: &tidemarkv1.OverrideTerms_Duration{Duration: durationpb.New(time.Hour)},
		}
	})
	s.await("shop/web", reason.Pinned, true)
	require.False(t, time.Now().Before(pin.GetStartTime().AsTime()))
	s.await("shop/db:log", reason.Hold, true)
}

// These begin later too, so the server has to remember their end after their start.
func TestHoldsAndPinsEndOnTime(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	pin := s.overrule(func(services string) *tidemarkv1.OverrideTerms {
		return &tidemarkv1.OverrideTerms{
			Services: services, StartTime: timestamppb.New(time.Now().Add(time.Second)),
			End: &tidemarkv1.OverrideTerms_Duration{Duration: durationpb.New(3 * time.Second)},
		}
	})
	hasEnded := func() bool { return !time.Now().Before(pin.GetEndTime().AsTime()) }
	require.Eventually(t, func() bool { return model.HasReason(s.get("shop/web"), reason.Pinned) || hasEnded() }, time.Minute, 20*time.Millisecond)
	s.await("shop/web", reason.Pinned, false)
	require.True(t, hasEnded())
	s.await("shop/db", reason.Hold, false)
	require.True(t, model.ScalesDown(s.get("shop/db")))
}

func TestPinSkipsTheBrakeAndUsesNoneOfIt(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{Brake: 0.05}), t}
	for i := range 12 {
		s.add(fmt.Sprint("shop/", i))
	}
	require.True(t, model.HasReason(s.get("shop/11"), reason.Brake))
	_, err := s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{
		Terms: &tidemarkv1.OverrideTerms{Services: "shop/11"}, Size: &tidemarkv1.Size{MemoryBytes: 4 << 30},
	})
	require.NoError(t, err)
	for range 2 {
		s.await("shop/11", reason.Pinned, true)
		require.Equal(t, size.Size{CPUMillis: 4000, MemoryBytes: 4 << 30, Replicas: 1}, model.SizeFromAPI(s.get("shop/11").GetTarget()))
		require.True(t, model.ScalesDown(s.get("shop/0")))
		s.Restart(t)
	}
}

func TestReleaseEndsOnlyTheCallersHoldFirst(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db", "lab/db")
	now := time.Now()
	require.NoError(t, s.DB.SaveOverrides(t.Context(), []*model.Override{
		{ID: "lab", Kind: model.KindHold, Pattern: "*", Tenants: []string{"lab"}, Start: now, Created: model.Signature{Time: now}},
	}))
	s.Restart(t)
	terms := &tidemarkv1.OverrideTerms{Services: "*"}
	_, err := s.Client.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: terms})
	require.NoError(t, err)
	_, err = s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{Terms: terms, Size: &tidemarkv1.Size{MemoryBytes: 16 << 30}})
	require.NoError(t, err)

	release := &tidemarkv1.ReleaseRequest{Services: "*"}
	released, err := s.Client.Release(t.Context(), release)
	require.NoError(t, err)
	require.Contains(t, released.GetResult().GetWarnings()[0], "--all or --id")
	s.await("shop/db", reason.Hold, false)
	s.await("shop/db", reason.Pinned, true)
	_, err = s.Client.Release(t.Context(), release)
	require.ErrorContains(t, err, "has just been released, and its pins stay", "the answer to the first call may have been lost")
	for _, service := range []string{"shop/db", "lab/db"} {
		_, err = s.Client.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: service})
		require.NoError(t, err)
	}
	s.await("shop/db", reason.Pinned, false)
	_, err = s.Client.Release(t.Context(), release)
	require.ErrorContains(t, err, "--id lab")
	require.True(t, model.HasReason(s.get("lab/db"), reason.Hold))

	_, err = s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{Terms: terms, Size: &tidemarkv1.Size{MemoryBytes: 16 << 30}})
	require.NoError(t, err)
	s.await("shop/db", reason.Pinned, true)
	_, err = s.Client.Release(t.Context(), release)
	require.NoError(t, err, "these pins were made after the hold had ended")
	s.await("shop/db", reason.Pinned, false)
}

func TestStoredDecisionCountsBeforeAnyEvaluation(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db", "shop/web", "shop/other")
	s.Stop() // as if it had died right after these writes
	now := time.Now().Add(time.Millisecond)
	require.NoError(t, s.DB.SaveOverrides(t.Context(), []*model.Override{
		{ID: "a", Kind: model.KindHold, Pattern: "*/db", Start: now, Created: model.Signature{Time: now, Reason: "not text: \xff"}},
		{ID: "b", Kind: model.KindPin, Service: "shop/web", Size: size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30}, Start: now, Created: model.Signature{Time: now}},
		{ID: "c", Kind: "unknown", Service: "shop/other", Start: now, Created: model.Signature{Time: now}},
	}))
	s.Restart(t)
	for service, scalesDown := range map[string]bool{"shop/db": false, "shop/web": false, "shop/other": true} {
		require.Equal(t, scalesDown, model.ScalesDown(s.get(service)), service)
	}

	require.NoError(t, s.ClickHouse.Open(t).Exec(t.Context(), "TRUNCATE TABLE service_overrides")) // as a restore may
	s.await("shop/db", reason.Hold, false)
}

func TestHoldThatWasMadeForNowCountsWhateverTheClockSaid(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	ahead := time.Now().Add(time.Hour)
	require.NoError(t, s.DB.SaveOverrides(t.Context(), []*model.Override{
		{ID: "a", Kind: model.KindHold, Service: "shop/db", Start: ahead, Created: model.Signature{Time: ahead}},
	}))
	s.await("shop/db", reason.Hold, true)
}

func TestPatternWinsOverAServiceOfItsName(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("red/*", "red/db", "blue/db[0]")
	for text, services := range map[string]int32{"red/*": 2, "blue/db[0]": 1} {
		held, err := s.Client.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: &tidemarkv1.OverrideTerms{Services: text}})
		require.NoError(t, err)
		require.Equal(t, services, held.GetResult().GetChangedServices(), text)
	}
}

func TestEndedOverridesAreListedFromTheTableInPages(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db", "shop/db:log", "shop/web")
	var nights []*model.Override
	var ofDatabase []string
	for night := 1; night < 100; night++ {
		start := time.Now().Add(time.Duration(-24*night) * time.Hour)
		for _, service := range []string{"shop/db", "shop/web"} {
			id := fmt.Sprint(service, night)
			nights = append(nights, &model.Override{
				ID: id, Kind: model.KindHold, Service: service, Start: start, End: start.Add(time.Hour), Created: model.Signature{Time: start},
			})
		}
		if night <= 90 {
			ofDatabase = append(ofDatabase, fmt.Sprint("shop/db", night))
		}
	}
	require.NoError(t, s.DB.SaveOverrides(t.Context(), nights))

	for _, services := range []string{"shop/db", "shop/db:log", "shop/d?"} {
		var listed []string
		request := &tidemarkv1.ListOverridesRequest{Services: services, Ended: true, PageSize: 40}
		for {
			page, err := s.Client.ListOverrides(t.Context(), request)
			require.NoError(t, err)
			require.EqualValues(t, len(ofDatabase), page.GetTotal())
			for _, o := range page.GetOverrides() {
				listed = append(listed, o.GetId())
			}
			if request.PageToken = page.GetNextPageToken(); request.PageToken == "" {
				break
			}
		}
		require.Equal(t, ofDatabase, listed, services)
	}
}

func TestWithoutTheirTableDecisionsFailAndNothingIsScaledDown(t *testing.T) {
	e, schema := clickhousetest.NewEngine(t), clickhouse.Schema{Database: "tidemark"}
	e.Start(t)
	require.NoError(t, e.Connect(t).Create(t.Context(), schema))
	s := overruled{stacktest.StartOn(t, server.Config{}, e.Address), t}
	s.add("shop/db", "shop/web")
	hold := func() error {
		_, err := s.Client.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/db"}})
		return err
	}
	restartWith := func(grants []string) {
		e.Stop()
		e.Grants = grants
		e.Start(t)
		s.Restart(t)
	}
	withoutOverrides := slices.DeleteFunc(append(clickhouse.Roles[1].Privileges(schema), "SHOW DATABASES ON *.*"), func(grant string) bool {
		return strings.HasSuffix(grant, ".service_overrides")
	})

	e.Stop()
	require.Equal(t, codes.Unavailable, status.Code(hold()))
	require.ErrorContains(t, hold(), "`hold: true` in the policy file")
	require.True(t, model.ScalesDown(s.get("shop/db")))

	restartWith(withoutOverrides)
	require.ErrorContains(t, hold(), "GRANT")
	require.True(t, model.HasReason(s.get("shop/web"), reason.OverridesUnknown))
	require.False(t, model.ScalesDown(s.get("shop/web")) || model.ScalesDown(s.get("shop/db")))
	response, err := s.Client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(response.GetProblems()), "holds and pins cannot be read")
}
