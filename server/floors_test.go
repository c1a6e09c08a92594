package server_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func startWithPolicy(t *testing.T, policy string) *servertest.Server {
	t.Helper()
	config := server.Config{Policy: filepath.Join(t.TempDir(), "policy.yaml"), Brake: 0.05}
	require.NoError(t, os.WriteFile(config.Policy, []byte(policy), 0o600))
	return servertest.StartOn(t, servertest.NewTables(), config)
}

func TestServiceIsEvaluatedWhenItsDecidingFloorEnds(t *testing.T) {
	const service = "prod/orders"
	usual := size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}
	for cause, happens := range map[string]func(*servertest.Server){
		"COOL_DOWN": func(s *servertest.Server) {
			s.SetSize(service, size.Size{CPUMillis: 5000, MemoryBytes: 8 << 30, Replicas: 2}, nil)
		},
		"HOLD_UNTIL": func(s *servertest.Server) {
			s.SetSize(service, usual, map[string]string{"tidemark.dev/hold-until": time.Now().UTC().AddDate(0, 0, 1).Format(time.DateOnly)})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(23*time.Hour + 7*time.Minute)
			s := startWithPolicy(t, "defaults: {cool_down: {down: 23m}}")
			s.SetSize(service, usual, nil)
			s.SetUsage(service, 1000, 1<<30)
			happens(s)
			s.Evaluate(t, service)
			target := func() int64 {
				response, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
				require.NoError(t, err)
				return response.GetRecommendation().GetTarget().GetMemoryBytes()
			}

			preview, err := recommendations(s).Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service, Preview: true})
			require.NoError(t, err)
			floors := slices.DeleteFunc(preview.GetFloors(), func(f *tidemarkv1.Floor) bool { return f.GetResource() != "memory" || !f.GetDecides() })
			require.Len(t, floors, 1)
			require.Equal(t, cause, floors[0].GetCause().GetCode())
			require.Equal(t, usual.MemoryBytes, floors[0].GetAmount())

			time.Sleep(time.Until(floors[0].GetEndTime().AsTime()) - time.Second)
			s.SetUsage(service, 1000, 1<<30)
			require.Equal(t, usual.MemoryBytes, target())
			time.Sleep(15 * time.Second)
			require.Less(t, target(), usual.MemoryBytes, cause)
		})
	}
}

func TestAlarmCountsRaisesWhateverAsksForThem(t *testing.T) {
	for name, test := range map[string]struct {
		rule           string
		cpu, memory    int64
		isNew, isAlarm bool
	}{
		"memory usage":                {rule: "balanced", cpu: 2000, memory: 16 << 30, isAlarm: true},
		"CPU usage":                   {rule: "balanced", cpu: 9000, memory: 6 << 30, isAlarm: true},
		"CPU that follows the load":   {rule: "live", cpu: 9000, memory: 6 << 30},
		"a fleet that is first sized": {rule: "balanced", cpu: 9000, memory: 16 << 30, isNew: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := startWithPolicy(t, "defaults: {rule: "+test.rule+"}")
			for i := range 11 {
				service := fmt.Sprint("prod/", i)
				s.AddService(t, service, nil)
				if test.isNew {
					service += "-new"
					s.SetSize(service, size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}, nil)
				}
				s.SetUsage(service, test.cpu, test.memory)
				require.Contains(t, fmt.Sprint(s.Evaluate(t, service).GetAdjustments()), "NEEDS_MORE", name)
			}
			hasAlarm := func() bool {
				status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
				require.NoError(t, err)
				return strings.Contains(fmt.Sprint(status.GetProblems()), "got a target with more")
			}
			require.Equal(t, test.isAlarm, hasAlarm(), name)
			time.Sleep(61 * time.Minute)
			require.False(t, hasAlarm(), name)
		})
	}
}
