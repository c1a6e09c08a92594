package scan

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
	"github.com/tidemark-project/tidemark/storage/engine"
)

// Input is the recorded usage and sizes from which a scan computes its recommendations. A scan loads them into a temporary ClickHouse, and
// runs a Tidemark server on that within this process.
type Input struct {
	name     string                                      // says in the report where the data are from
	fill     func(context.Context, *clickhouse.DB) error // writes the data into the database
	warnings []string                                    // which fill may add to

	// readNodes may be called after fill. It is nil for files.
	readNodes func(context.Context) (clusters []*tidemarkv1.WriteNodesRequest, notes []string, err error)

	tables historyReader // the temporary database; valid only until Run returns
}

// FromTables returns the input that a function writes into the tables.
func FromTables(name string, fill func(context.Context, *clickhouse.DB) error) *Input {
	return &Input{name: name, fill: fill}
}

// inMemoryBuffer is the size of the buffers that take the place of sockets.
const inMemoryBuffer = 1 << 20

// Run starts a temporary database and a server, and waits until every service (one container of a workload) has a recommendation. It then
// calls use with a client of that server. The parts talk in memory, and the tables are in a temporary directory. The config gives the
// policy and prices. Warnings are printed last.
func (in *Input) Run(ctx context.Context, config server.Config, stderr io.Writer, use func(*tidemark.Client) error) error {
	if !signal.Ignored(syscall.SIGHUP) { // A terminal that closes would leave the tables behind. Under nohup the scan goes on.
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	config.Listen, config.Listener, config.Insecure = "localhost:0", bufconn.Listen(inMemoryBuffer), true
	// A scan resizes nothing. So the server expects no agents to apply its sizes, and does not limit the number of scale-downs in an hour.
	config.WithoutAgents, config.Brake = true, server.BrakeOff
	// server.New checks the settings, which should fail before the database is started. So it gets a wrapper, whose DB is set later.
	var tables struct{ *clickhouse.DB }
	s, err := server.New(config, &tables, NewLogger(stderr))
	if err != nil {
		return err
	}
	return withTemporaryTables(ctx, func(db *clickhouse.DB) error {
		tables.DB, in.tables = db, db
		if err := in.fill(ctx, db); err != nil {
			return err
		}
		if config.Policy == "" {
			if err := in.warnOfIgnoredSettings(ctx, db); err != nil {
				return err
			}
		}
		// The server reads usage from a view, which has to include the rows that were just written.
		if err := db.RefreshUsage(ctx); err != nil {
			return err
		}
		err := whenEvaluated(ctx, s, use)
		for _, warning := range in.warnings {
			printable.Line(stderr, "warning: %s", warning)
		}
		return err
	})
}

// withTemporaryTables runs the embedded ClickHouse without a port until use returns, and then deletes its data.
func withTemporaryTables(ctx context.Context, use func(*clickhouse.DB) error) (err error) {
	if err := engine.Install(ctx, slog.Default()); err != nil {
		return err
	}
	directory, err := os.MkdirTemp("", "tidemark-scan-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(directory)) }()
	embedded, err := engine.Open(engine.Config{Directory: directory})
	if err != nil {
		return err
	}
	listener, served := bufconn.Listen(inMemoryBuffer), make(chan error, 1)
	go func() { served <- embedded.Serve(listener) }()
	defer func() { err = errors.Join(err, embedded.Close(), <-served) }()
	db, err := clickhouse.Open(clickhouse.Config{Addr: []string{"memory:0"}, Dial: listener.DialContext, Database: "tidemark", User: "default"})
	if err != nil {
		return err
	}
	defer db.Close()
	if err := db.Create(ctx, clickhouse.Schema{}); err != nil {
		return err
	}
	return use(db)
}

// whenEvaluated runs a server, calls use once every service has been evaluated, and stops the server when use returns.
func whenEvaluated(ctx context.Context, s *server.Server, use func(*tidemark.Client) error) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	parts, ctx := errgroup.WithContext(running)
	parts.Go(func() error { return s.Run(ctx) })
	parts.Go(func() error {
		defer stop()
		conn, err := s.DialLocal()
		if err != nil {
			return err
		}
		client := tidemark.FromConn(conn)
		defer client.Close()
		if err := waitForSweep(ctx, client); err != nil {
			return err
		}
		return use(client)
	})
	return parts.Wait()
}

// waitForSweep waits until the server has loaded its state, and no service is pending.
func waitForSweep(ctx context.Context, client *tidemark.Client) error {
	pending := &tidemarkv1.Filter{States: []tidemarkv1.RecommendationState{tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING}}
	for {
		page, err := client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{Filter: pending, PageSize: 1})
		isLoading := status.Code(err) == codes.Unavailable
		if !isLoading && len(page.GetRecommendations()) == 0 {
			return err
		}
		ctxtime.Sleep(ctx, 50*time.Millisecond)
	}
}

// NewLogger returns the logger for the parts of a scan, which prints only errors.
func NewLogger(stderr io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelError}))
}
