package overrideapi_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// resize reports a size as the Prometheus source does, which cannot tell who has made it.
func (s overruled) resize(service string, to size.Size, limits size.Limits) {
	time.Sleep(2 * time.Millisecond) // Sizes are dated in milliseconds.
	s.resizeAt(time.Now(), service, to, limits)
}

func (s overruled) resizeAt(at time.Time, service string, to size.Size, limits size.Limits) {
	require.NoError(s.t, s.DB.SaveSizes(s.t.Context(), []model.Service{{Name: service, Time: at, Size: to, Limits: limits}}))
	_, err := s.Client.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(s.t, err)
}

func (s overruled) follow(service string) {
	r := s.get(service)
	s.resize(service, model.SizeFromAPI(r.GetTarget()), model.LimitsFromAPI(r.GetTargetLimits()))
}

func startWithPolicy(t *testing.T, text string) overruled {
	file := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return overruled{stacktest.Start(t, server.Config{Policy: file}), t}
}

func TestHistoryUndoAndDecisionsNameTheSameAuthor(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/earlier", "shop/ours", "shop/raised", "shop/both", "shop/pinned", "lab/ours")
	s.follow("shop/earlier")
	since := time.Now()
	for _, service := range []string{"shop/ours", "shop/both", "lab/ours"} {
		s.follow(service)
	}
	byHand := size.Size{CPUMillis: 6000, MemoryBytes: 32 << 30, Replicas: 1}
	s.resize("shop/raised", byHand, size.Limits{})
	s.resize("shop/both", byHand, size.Limits{})
	_, err := s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{
		Terms: &tidemarkv1.OverrideTerms{Services: "shop/pinned"}, Size: &tidemarkv1.Size{CpuMillis: 4000, MemoryBytes: 16 << 30},
	})
	require.NoError(t, err)
	s.follow("shop/pinned")

	listed, err := s.Client.ListResizes(t.Context(), &tidemarkv1.ListResizesRequest{Services: "shop/*"})
	require.NoError(t, err)
	var lines []string
	for _, resize := range listed.GetResizes() {
		memory := resize.GetAfter().GetChanges()[len(resize.GetAfter().GetChanges())-1]
		lines = append(lines, resize.GetService()+" "+memory.GetAuthor().String())
		require.Equal(t, memory.GetCause() != "", len(resize.GetReasons()) > 0, "%v", resize)
	}
	require.Equal(t, []string{
		"shop/pinned AUTHOR_PLAN", "shop/both AUTHOR_PERSON", "shop/raised AUTHOR_PERSON",
		"shop/both AUTHOR_TIDEMARK", "shop/ours AUTHOR_TIDEMARK", "shop/earlier AUTHOR_TIDEMARK",
	}, lines)
	require.EqualValues(t, 5, listed.GetTotalServices())

	for text, pattern := range map[string]string{"shop": "shop/*", "ours": "*/ours", "earl": "*earl*", "shop/b": "shop/b*", "shop/both": "shop/both"} {
		found, err := s.Client.ListResizes(t.Context(), &tidemarkv1.ListResizesRequest{Services: text})
		require.NoError(t, err)
		require.Equal(t, pattern, found.GetPattern())
		require.NotEmpty(t, found.GetResizes(), text)
	}

	history, err := s.Client.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "shop/both"})
	require.NoError(t, err)
	require.Equal(t, listed.GetResizes()[3].GetAfter().String(), history.GetSizes()[1].String())
	require.Equal(t, listed.GetResizes()[1].GetAfter().String(), history.GetSizes()[2].String())
	require.True(t, model.HasReason(s.get("shop/raised"), reason.OwnersSize))

	undone, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/*"}, SinceTime: timestamppb.New(since)})
	require.NoError(t, err)
	require.Len(t, undone.GetResult().GetOverrides(), 1)
	require.Contains(t, undone.GetResult().GetWarnings(), "shop/both keeps its memory: somebody else has changed that since.")
	require.EqualValues(t, 8<<30, s.get("shop/ours").GetTarget().GetMemoryBytes())
}

func TestUndoIsKeptAfterItsRelease(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	s.follow("shop/db")
	_, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/db"}})
	require.NoError(t, err)
	s.follow("shop/db")
	_, err = s.Client.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: "shop/db"})
	require.NoError(t, err)
	s.await("shop/db", reason.Pinned, false)
	require.EqualValues(t, 8<<30, s.get("shop/db").GetRecommended().GetMemoryBytes())
}

func TestUndoReachesBackEightDays(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	for problem, ago := range map[string]time.Duration{"in the future": -time.Hour, "more than 8 days ago": 9 * 24 * time.Hour, "no lasting change": time.Hour} {
		_, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{
			Terms: &tidemarkv1.OverrideTerms{Services: "*"}, SinceTime: timestamppb.New(time.Now().Add(-ago)),
		})
		require.ErrorContains(t, err, problem)
	}
}

func TestManifestHasNoPinThatEnds(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	usual, _ := model.ManifestSize(s.get("shop/db"))
	_, err := s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{
		Terms: &tidemarkv1.OverrideTerms{Services: "shop/db", End: &tidemarkv1.OverrideTerms_EndTime{EndTime: timestamppb.New(time.Now().Add(time.Hour))}},
		Size:  &tidemarkv1.Size{MemoryBytes: 16 << 30}, AtLeast: true,
	})
	require.NoError(t, err)
	s.await("shop/db", reason.Pinned, true)
	underPin, _ := model.ManifestSize(s.get("shop/db"))
	require.Equal(t, usual, underPin)
	response, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "shop/db"})
	require.NoError(t, err)
	require.Equal(t, usual, model.SizeFromAPI(response.GetManifest()))
}

func TestReturnToAnOldTargetIsAPersons(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	s.follow("shop/db")
	ours := model.SizeFromAPI(s.get("shop/db").GetCurrent())
	// This size still fits, so no new target asks for the return.
	s.resize("shop/db", size.Size{CPUMillis: ours.CPUMillis - 10, MemoryBytes: ours.MemoryBytes - 64<<20, Replicas: 1}, size.Limits{})
	s.resize("shop/db", ours, size.Limits{})
	_, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/db"}})
	require.ErrorContains(t, err, "was resized or pinned since")

	// A later target that goes the same way as an earlier change does not explain it.
	_, err = s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{
		Terms: &tidemarkv1.OverrideTerms{Services: "shop/db"}, Size: &tidemarkv1.Size{CpuMillis: int32(ours.CPUMillis - 10)}, Force: true,
	})
	require.NoError(t, err)
	history, err := s.Client.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "shop/db"})
	require.NoError(t, err)
	var authors []string
	for _, point := range history.GetSizes()[1:] {
		authors = append(authors, point.GetChanges()[0].GetAuthor().String())
	}
	require.Equal(t, []string{"AUTHOR_TIDEMARK", "AUTHOR_UNSPECIFIED", "AUTHOR_PERSON"}, authors)
}

func TestUndoOfAPatternLeavesOutOnlyTheResourceThatWasNeeded(t *testing.T) {
	s := startWithPolicy(t, "policies: [{name: logs, containers: [log], mode: enforce}]")
	s.add("shop/lowered", "shop/lowered:log", "shop/killed")
	s.follow("shop/lowered")
	s.follow("shop/lowered:log")
	require.NoError(t, s.DB.SaveSamples(t.Context(), []model.Sample{{Service: "shop/killed", Metric: model.MetricMemoryKill, Time: time.Now(), Value: 8 << 30}}))
	_, err := s.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "shop/killed"})
	require.NoError(t, err)
	s.follow("shop/killed")
	rescued := s.get("shop/killed").GetCurrent()
	require.Less(t, rescued.GetCpuMillis(), int32(4000), "the same change has cut its CPU")
	listed, err := s.Client.ListResizes(t.Context(), &tidemarkv1.ListResizesRequest{Services: "shop/*"})
	require.NoError(t, err)
	require.EqualValues(t, 3, listed.GetTotalServices())

	for _, since := range []*timestamppb.Timestamp{timestamppb.New(time.Now().Add(-time.Hour)), nil} {
		undone, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/*"}, SinceTime: since})
		require.NoError(t, err)
		require.Contains(t, undone.GetResult().GetWarnings()[0], "shop/killed is not pinned to 8 GiB, and keeps its memory: it was OOM-killed")
		require.True(t, undone.GetResult().GetNeedsForce())
		require.Equal(t, rescued.GetMemoryBytes(), s.get("shop/killed").GetTarget().GetMemoryBytes())
		for _, resize := range listed.GetResizes() {
			require.EqualValues(t, 4000, s.get(resize.GetService()).GetTarget().GetCpuMillis(), resize.GetService())
		}
		_, err = s.Client.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: "shop/*"})
		require.NoError(t, err)
		for _, resize := range listed.GetResizes() {
			s.await(resize.GetService(), reason.Pinned, false)
		}
	}
}

func TestUndoOfACutIsNotRefusedBecauseTheServiceNeedsEvenMore(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	s.follow("shop/db")
	require.NoError(t, s.DB.SaveSamples(t.Context(), []model.Sample{{Service: "shop/db", Metric: model.MetricMemoryKill, Time: time.Now(), Value: 8 << 30}}))
	undone, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/db"}})
	require.NoError(t, err)
	require.EqualValues(t, 8<<30, undone.GetResult().GetOverrides()[0].GetSize().GetMemoryBytes())
	require.Greater(t, s.get("shop/db").GetTarget().GetMemoryBytes(), int64(8<<30), "the rescue goes on")
}

func TestUndoOfAWrongBoundAsksToCorrectThePolicy(t *testing.T) {
	s := startWithPolicy(t, `policies:
  - {name: max, services: [shop/max], max: {cpu: 500m}}
  - {name: min, services: [shop/min], min: {memory: 32Gi}}
`)
	for service, isBounded := range map[string]bool{"shop/max": true, "shop/min": true, "shop/free": false} {
		s.add(service)
		s.follow(service)
		undone, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: service}})
		require.NoError(t, err)
		require.Equal(t, isBounded, strings.Contains(undone.GetResult().GetWarnings()[0], "correct the policy"), "%v", undone)
	}
}

func TestPinDecidesInPlaceOfOneFromAClockThatWasAhead(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	ahead := time.Now().Add(time.Hour)
	require.NoError(t, s.DB.SaveOverrides(t.Context(), []*model.Override{{
		ID: "early", Kind: model.KindPin, Service: "shop/db", Size: size.Size{MemoryBytes: 16 << 30}, Start: ahead, Created: model.Signature{Time: ahead},
	}}))
	s.await("shop/db", reason.Pinned, true)
	pinned, err := s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{
		Terms: &tidemarkv1.OverrideTerms{Services: "shop/db"}, Size: &tidemarkv1.Size{MemoryBytes: 12 << 30},
	})
	require.NoError(t, err)
	require.EqualValues(t, 12<<30, pinned.GetResult().GetEffects()[0].GetTarget().GetMemoryBytes())
	evaluated, err := s.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "shop/db"})
	require.NoError(t, err)
	require.EqualValues(t, 12<<30, evaluated.GetRecommendation().GetTarget().GetMemoryBytes())

	var stored []*model.Override
	filter := clickhouse.OverrideFilter{NotEndedAt: time.Now(), ID: "early"}
	require.NoError(t, s.DB.Overrides(t.Context(), filter, func(o *model.Override) { stored = append(stored, o) }))
	require.Len(t, stored, 1)
	require.True(t, stored[0].IsInForce(time.Now()))
	require.True(t, stored[0].Start.Before(time.Now()), "it does not decide again after a restart, or when its wrong time has come")
}

func TestUndoThatBeginsLaterKeepsARaiseByHand(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db")
	s.follow("shop/db")
	start := time.Now().Add(3 * time.Second)
	_, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop/db", StartTime: timestamppb.New(start)}})
	require.NoError(t, err)
	raised := start.Add(-time.Second) // also if a busy machine stores it after the start
	time.Sleep(time.Until(raised))
	byHand := size.Size{CPUMillis: 6000, MemoryBytes: 40 << 30, Replicas: 1}
	s.resizeAt(raised, "shop/db", byHand, size.Limits{})
	s.await("shop/db", reason.Pinned, true)
	require.Equal(t, byHand, model.SizeFromAPI(s.get("shop/db").GetTarget()))
}
