package server_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

// slowTables take a second to read histories, and note when each read began and how many services it had.
type slowTables struct {
	*servertest.Tables
	err error

	mu    sync.Mutex
	begin time.Time
	reads []string
}

func (s *slowTables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	s.mu.Lock()
	s.reads = append(s.reads, fmt.Sprintf("%d at %s", len(services), time.Since(s.begin)))
	s.mu.Unlock()
	time.Sleep(time.Second)
	if s.err != nil {
		return nil, s.err
	}
	return s.Tables.Histories(ctx, services, now)
}

func TestWorkersAndRetriesAreAsConfigured(t *testing.T) {
	broken := errors.New("damaged data")
	for name, test := range map[string]struct {
		config   server.Config
		services int
		err      error
		reads    []string
	}{
		"default workers": {services: 1600, reads: []string{"500 at 0s", "500 at 0s", "500 at 1s", "100 at 1s"}},
		"more workers":    {server.Config{Workers: 3, BatchSize: 2}, 7, nil, []string{"2 at 0s", "2 at 0s", "2 at 0s", "1 at 1s"}},
		"default retries": {services: 1, err: broken, reads: []string{"1 at 0s", "1 at 2s", "1 at 5s", "1 at 10s", "1 at 19s"}},
		"no retries":      {server.Config{MaxAttempts: 1}, 1, broken, []string{"1 at 0s"}},
		"slower retries": {
			config: server.Config{MaxAttempts: 4, MinBackoff: 10 * time.Second, MaxBackoff: 25 * time.Second}, services: 1, err: broken,
			reads: []string{"1 at 0s", "1 at 11s", "1 at 32s", "1 at 58s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := &slowTables{Tables: servertest.NewTables(), err: test.err}
				for i := range test.services {
					tables.SetSize(fmt.Sprintf("prod/db-%d", i), size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}, nil)
				}
				time.Sleep(time.Minute)
				tables.begin = time.Now()
				test.config.Listen, test.config.Listener = "localhost:0", bufconn.Listen(1)
				s, err := server.New(test.config, tables, slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				require.NoError(t, s.Run(ctx))
				require.ElementsMatch(t, test.reads, tables.reads) // workers that read at the same time come in any order
			})
		})
	}
}

func TestWorkersAndRetriesOutOfRangeAreRefused(t *testing.T) {
	for want, config := range map[string]server.Config{
		"--workers -1":                    {Workers: -1},
		"--workers 65":                    {Workers: 65},
		"--batch-size -1":                 {BatchSize: -1},
		"--max-attempts -1":               {MaxAttempts: -1},
		"--min-backoff -1s":               {MinBackoff: -time.Second},
		"longer than --max-backoff 500ms": {MaxBackoff: time.Second / 2},
	} {
		config.Listen = "localhost:0"
		_, err := server.New(config, servertest.NewTables(), slog.New(slog.DiscardHandler))
		require.ErrorContains(t, err, want)
	}
}
