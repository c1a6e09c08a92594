package server_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// A service is twice as large as recommended for six hours, and then somebody gives it the recommended size. Another one has
// too little memory, which nobody changes.
func TestSavingsTellWhatAdviceWouldHaveChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		s.SetSize("prod/large", size.Size{CPUMillis: 16000, MemoryBytes: 64 << 30, Replicas: 2}, nil)
		s.SetUsage("prod/large", 4000, 16<<30)
		s.AddService(t, "prod/small", nil)
		s.Kill("prod/small")
		advice, needed := s.Evaluate(t, "prod/large").GetRecommended(), s.Evaluate(t, "prod/small").GetRecommended()
		require.Less(t, advice.GetCpuMillis(), int32(16000))
		require.Greater(t, needed.GetMemoryBytes(), int64(8<<30))

		savings := func() *tidemarkv1.GetSavingsResponse {
			response, err := recommendations(s).GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})
			require.NoError(t, err)
			return response
		}
		before := savings()
		require.Equal(t, "prod/small", before.GetServices()[0].GetService(), "who is short of something comes first")
		require.Equal(t, "prod/large", before.GetServices()[1].GetService())
		require.EqualValues(t, 4000, before.GetServices()[1].GetPeak().GetCpuMillis())
		require.InDelta(t, 2*16+2*4, before.GetTotal().GetCurrent().GetCpuCores(), 1e-9)
		require.InDelta(t, 2*4+2*2, before.GetTotal().GetPeak().GetCpuCores(), 1e-9)

		time.Sleep(6 * time.Hour)
		s.SetSize("prod/large", size.Size{CPUMillis: int64(advice.GetCpuMillis()), MemoryBytes: advice.GetMemoryBytes(), Replicas: 2}, nil)
		s.Evaluate(t, "prod/large")
		time.Sleep(6 * time.Hour)

		after := savings()
		require.InDelta(t, 12*time.Hour, after.GetPastPeriod().AsDuration(), float64(time.Minute), "there was no advice before")
		const share = 6. / 12
		past := map[string]*tidemarkv1.PastSavings{}
		for _, service := range after.GetServices() {
			past[service.GetService()] = service.GetPast()
		}
		large, small := past["prod/large"], past["prod/small"]
		require.EqualValues(t, 1, after.GetTotal().GetPast().GetChanges())
		require.InDelta(t, 6*time.Hour, large.GetDelay().AsDuration(), float64(time.Minute))
		require.InEpsilon(t, share*2*(16-float64(advice.GetCpuMillis())/1000), large.GetSaved().GetCpuCores(), 0.01)
		require.InEpsilon(t, share*2*(64-float64(advice.GetMemoryBytes())/(1<<30)), large.GetSaved().GetMemoryGib(), 0.01)
		require.InEpsilon(t, 2*share*2*(float64(needed.GetMemoryBytes())/(1<<30)-8), small.GetAdded().GetMemoryGib(), 0.01)
	})
}

func TestMemoryThatIsNeededAboveTheMaximumIsNoSaving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startWithPolicy(t, "defaults: {max: {memory: 5Gi}}")
		s.SetSize("prod/large", size.Size{CPUMillis: 4000, MemoryBytes: 16 << 30, Replicas: 1}, nil)
		s.SetUsage("prod/large", 3000, 14<<30)
		require.EqualValues(t, 16<<30, s.Evaluate(t, "prod/large").GetTarget().GetMemoryBytes())
		time.Sleep(time.Minute)

		response, err := recommendations(s).GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})

		require.NoError(t, err)
		require.EqualValues(t, 16<<30, response.GetServices()[0].GetRecommended().GetMemoryBytes())
		require.InDelta(t, 16, response.GetTotal().GetRecommended().GetMemoryGib(), 1e-9)
		require.Zero(t, response.GetTotal().GetPast().GetSaved().GetMemoryGib())
	})
}
