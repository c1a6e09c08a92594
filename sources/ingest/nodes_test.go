package ingest_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/ingest"
)

func TestNodesAreReportedSeldomAndARefusalDoesNoHarm(t *testing.T) {
	for answer, want := range map[codes.Code]struct{ calls, warnings int }{
		codes.OK: {16, 0}, codes.Unimplemented: {16, 1}, codes.PermissionDenied: {12, 0}, codes.Unavailable: {16, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls := map[string]int{}
			reporter := ingest.NodeReporter{
				Monitor: monitor.New("source"), Logger: slog.New(slog.DiscardHandler),
				Read: func(context.Context) ([]nodepool.Node, nodepool.Notes, error) {
					return []nodepool.Node{{Cluster: "eu"}, {Cluster: "us"}}, nodepool.Notes{"eu": {"of eu"}, "us": {"of us"}}, nil
				},
				Save: func(_ context.Context, r *tidemarkv1.WriteNodesRequest) error {
					calls[r.GetCluster()]++
					assert.Equal(t, []string{"of " + r.GetCluster()}, r.GetNotes())
					return status.Error(answer, "no")
				},
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			reporter.Run(ctx)
			assert.Equal(t, map[string]int{"eu": want.calls, "us": want.calls}, calls, answer)
			assert.Len(t, reporter.Monitor.State().GetWarnings(), want.warnings, answer)
			assert.Empty(t, reporter.Monitor.State().GetProblems())
		})
	}
}
