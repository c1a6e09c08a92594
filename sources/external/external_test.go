package external_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/external"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

func TestSidecarsAreLeftOutUnlessNamed(t *testing.T) {
	stack := stacktest.Start(t, server.Config{})
	for service, container := range map[string]string{"prod/db": "db", "prod/db:proxy": "proxy", "prod/vm:5432": ""} {
		allocation := &tidemarkv1.Allocation{Service: service, Size: &tidemarkv1.Size{Replicas: 1}}
		if container != "" {
			allocation.Workload = &tidemarkv1.Workload{Namespace: "prod", Kind: "StatefulSet", Name: "db", Container: container}
		}
		_, err := stack.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{allocation}})
		require.NoError(t, err)
	}
	for filter, want := range map[*tidemarkv1.Filter][]string{
		nil:                             {"prod/db", "prod/vm:5432"},
		{Services: []string{"prod/d*"}}: {"prod/db"},
		{Services: []string{"*:proxy"}}: {"prod/db:proxy"},
		{Services: []string{"prod/db"}, AllContainers: true}: {"prod/db", "prod/db:proxy"},
	} {
		var mu sync.Mutex
		var asked []string
		source := external.External{
			Server: stack.Client, Tables: stack.DB, Services: filter, Interval: time.Hour, Logger: slog.New(slog.DiscardHandler), Monitor: monitor.New("source"),
			Ask: func(_ context.Context, service string) (recommender.Advice, error) {
				mu.Lock()
				defer mu.Unlock()
				asked = append(asked, service)
				return recommender.Advice{}, errors.New("connection refused")
			},
		}
		var running sync.WaitGroup
		running.Go(func() { source.Run(t.Context()) })
		t.Cleanup(running.Wait)
		require.Eventually(t, func() bool { return len(source.Monitor.State().GetProblems()) > 0 }, time.Minute, 10*time.Millisecond)
		require.Contains(t, source.Monitor.State().GetProblems()[0], "connection refused")
		require.ElementsMatch(t, want, asked, filter)
	}
}
