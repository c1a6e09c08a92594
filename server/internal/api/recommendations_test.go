package api_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func TestPreviewAgreesWithTheRecommendationUnderTheBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := servertest.NewTables()
		for i := range 30 {
			name := fmt.Sprintf("prod/%d", i)
			tables.SetSize(name, size.Size{CPUMillis: 8000, MemoryBytes: 32 << 30, Replicas: 1}, nil)
			tables.SetUsage(name, 400, 1<<30)
		}
		s := servertest.StartOn(t, tables, server.Config{Brake: 0.05})
		time.Sleep(time.Minute)
		client := tidemarkv1.NewRecommendationServiceClient(s.Conn)
		held := 0
		for i := range 30 {
			name := fmt.Sprintf("prod/%d", i)
			latest, err := client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: name})
			require.NoError(t, err)
			preview, err := client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: name, Preview: true})
			require.NoError(t, err)
			require.Equal(t, latest.GetRecommendation().GetState(), preview.GetRecommendation().GetState())
			require.True(t, proto.Equal(latest.GetRecommendation().GetTarget(), preview.GetRecommendation().GetTarget()), name)
			if preview.GetRecommendation().GetReasons()[0].GetCode() == "BRAKE" {
				held++
			}
		}
		require.Equal(t, 20, held)
	})
}
