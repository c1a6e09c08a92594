package history_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

const policies = `
policies:
  - name: databases
    services: ["shop/*", "secret/*"]
    mode: observe-only
    min: {cpu: 500m}
`

func TestSimulateAndPolicyOfAService(t *testing.T) {
	testenv.Slow(t)
	file := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(file, []byte(policies), 0o600))
	s := start(t, server.Config{Policy: file})
	const sidecar, young = orders + ":proxy", "shop/young"
	s.saveSizes(model.Service{Name: sidecar, Size: sized(4000, 4*gib), Limits: size.Limits{Known: true}, Workload: &tidemarkv1.Workload{Container: "proxy"}},
		model.Service{Name: young, Size: sized(4000, 4*gib)})
	slots := steady(s.hour.Add(-6*day), s.hour)
	// One slot in eight is busy, which balanced covers and lean does not. None is just before the simulation's start, as it would keep its CPU.
	for i := 1; i < len(slots); i += 8 {
		slots[i].CPUMillis = 2000
	}
	s.saveUsage(orders, slots)
	s.saveUsage(sidecar, steady(s.hour.Add(-2*day), s.hour))
	s.saveUsage(young, steady(s.hour.Add(-day), s.hour))
	s.saveSamples(sample("a", model.MetricMemoryKill, s.hour.Add(-time.Hour), 1))
	profile := func(service, name string) *tidemarkv1.SimulateRequest {
		return &tidemarkv1.SimulateRequest{Service: service, Period: durationpb.New(2 * day), Policy: &tidemarkv1.SimulateRequest_Profile{Profile: name}}
	}
	content := func(service, text string) *tidemarkv1.SimulateRequest {
		return &tidemarkv1.SimulateRequest{Service: service, Policy: &tidemarkv1.SimulateRequest_PolicyFile{PolicyFile: text}}
	}

	t.Run("lean trades idle CPU for shortage", func(t *testing.T) {
		r, err := s.Simulate(t.Context(), profile(orders, "lean"))
		require.NoError(t, err)
		require.InDelta(t, 0.72, r.GetActual().GetCpuIdleShare(), 0.01)
		require.InDelta(t, 0.48, r.GetBaseline().GetCpuIdleShare(), 0.01, "although the policy only observes")
		require.InDelta(t, 0.05, r.GetSimulated().GetCpuIdleShare(), 0.01, "from the start, as earlier usage is the warm-up")
		require.InDelta(t, 180, r.GetSimulated().GetCpuShortMinutesPerDay(), 6)
		require.Zero(t, r.GetBaseline().GetCpuShortMinutesPerDay())
		require.Equal(t, []int32{1, 1}, []int32{r.GetActual().GetOomKills(), r.GetSimulated().GetOomKills()})
		require.Equal(t, []int32{0, 2}, []int32{r.GetActual().GetResizes(), r.GetSimulated().GetResizes()})
	})
	t.Run("a sidecar does not get the bounds of its workload", func(t *testing.T) {
		r, err := s.Simulate(t.Context(), content(sidecar, "defaults: {min: {cpu: 8, replicas: 3}}"))
		require.NoError(t, err)
		require.True(t, proto.Equal(r.GetBaseline(), r.GetSimulated()))
		require.Equal(t, s.hour.Add(-day), r.GetStartTime().AsTime())
		require.EqualValues(t, 1080, r.GetSizes()[len(r.GetSizes())-1].GetSize().GetCpuMillis())
	})
	t.Run("errors", func(t *testing.T) {
		for _, c := range []struct {
			request *tidemarkv1.SimulateRequest
			code    codes.Code
			message string
		}{
			{profile(orders, "thin"), codes.InvalidArgument, "balanced, lean, live, burstable, stable"},
			{content(orders, "defaults:\n  mode: maybe"), codes.InvalidArgument, "policy.yaml:2:9"},
			{content(orders, "defaults: {rule: external}"), codes.FailedPrecondition, "external recommender"},
			{profile(young, "lean"), codes.FailedPrecondition, "too little history"},
			{profile("shop/none", "lean"), codes.NotFound, "shop/none"},
		} {
			_, err := s.Simulate(t.Context(), c.request)
			require.ErrorContains(t, err, c.message)
			require.Equal(t, c.code, status.Code(err))
		}
	})
	t.Run("the policy has settings and no selectors", func(t *testing.T) {
		for service, minimum := range map[string]string{orders: "500m", sidecar: ""} {
			s.evaluate(service)
			r, err := tidemarkv1.NewPolicyServiceClient(s.Dial(t)).GetServicePolicy(t.Context(), &tidemarkv1.GetServicePolicyRequest{Service: service})
			require.NoError(t, err)
			require.Equal(t, []string{"databases", "balanced"}, []string{r.GetName(), r.GetProfile()})
			require.NotContains(t, r.String(), "secret")
			given := map[string]string{}
			for _, setting := range r.GetSettings() {
				if !setting.GetIsDefault() {
					given[setting.GetName()] = setting.GetValue()
				}
			}
			require.Equal(t, []string{"observe-only", minimum}, []string{given["mode.cpu"], given["min.cpu"]})
		}
	})
}
