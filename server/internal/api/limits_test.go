package api

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/state"
)

func TestTotalDelayOfALargeFleetDoesNotOverflow(t *testing.T) {
	total := newTotal(100_000)
	service := &tidemarkv1.ServiceSavings{Past: &tidemarkv1.PastSavings{Changes: 1, Delay: durationpb.New(48*time.Hour + time.Second/2)}}
	for range total.GetServices() {
		addTo(total, service)
	}
	require.EqualValues(t, 100_000*48*3600+50_000, total.GetPast().GetDelay().GetSeconds())
}

func TestSearchStopsAtItsDeadline(t *testing.T) {
	calls := &Recommendations{State: state.New(nil)}
	calls.State.Add([]model.Service{{Name: "prod/db"}})
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	response, err := calls.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Empty(t, response.GetRecommendations())
	_, err = calls.GetSavings(ctx, &tidemarkv1.GetSavingsRequest{})
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
