package storage

import (
	"cmp"
	"context"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// ErrUnavailable is wrapped by errors that mean an outage of the database. Tidemark's server waits and retries after those. After any other
// error, it suspects the rows of the services (containers of workloads) that the call was about.
var ErrUnavailable = clickhouse.ErrUnavailable

// Config says how to connect to ClickHouse. Only Addr is required.
type Config struct {
	Addr         []string // HOST:PORT of the native protocol; one server at a time is used. Or one DSN
	Database     string   // default: tidemark
	User         string   // default: default
	Password     string
	PasswordFile string // instead of Password; read for each new connection
	TLS          bool
	CAFile       string // implies TLS; default: the system's certificates
}

// Schema holds the settings of the tables. Where a field is zero, existing tables keep their setting and new ones get the default.
type Schema struct {
	Cluster     string   // replicates the tables to all servers of this ClickHouse cluster, and spreads them over its shards
	SignalKinds []string // further metrics of which a sample above 0 has its service evaluated at once
	SampleDays  int      // retention of samples; default: 3
	HistoryDays int      // retention of usage, signals, old recommendations and advice; default: 90
}

// DB is a pool of connections to the tables, and safe for concurrent use. It fits server.Tables, and the field Tables of every source (a
// program that writes usage and sizes).
//
// Give it to the server as [Open] returned it. The server finds further methods by type assertion, so with a wrapper its IngestService and
// HistoryService would lack their queries. To replace ClickHouse, implement server.Tables rather than DB, which may gain methods.
type DB interface {
	// Migrate creates the database and its tables or upgrades them, like "tidemark schema apply". It is safe to repeat.
	Migrate(ctx context.Context, schema Schema) error
	// Close closes all connections.
	Close() error

	// SaveSamples stores measurements and signals. An OOM kill is stored once, however often it is reported.
	SaveSamples(ctx context.Context, samples []Sample) error
	// SaveUsage stores history that is already aggregated, by service.
	SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
	// SaveAdvice stores the answers of an external recommender.
	SaveAdvice(ctx context.Context, advice []Advice) error

	// The remaining methods are described at server.Tables.

	Histories(ctx context.Context, services []string, now time.Time) (map[string]*History, error)
	Services(ctx context.Context, since time.Time) ([]Service, error)
	SaveSizes(ctx context.Context, services []Service) error
	Recommendations(ctx context.Context, yield func(Record)) error
	SaveRecommendations(ctx context.Context, changes []Change) error
	LoweredSince(ctx context.Context, since time.Time) (map[string]time.Time, error)
	Signals(ctx context.Context, lookback time.Duration) ([]Arrival, error)
	Health(ctx context.Context) (Health, error)
	Peaks(ctx context.Context, services []string, since time.Time) (map[string]size.Size, error)
	PastRecommendations(ctx context.Context, services []string, since time.Time) (map[string][]Past, error)
	Runs(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error)
	SaveRuns(ctx context.Context, runs []*tidemarkv1.Run) error

	// sealed keeps other packages from implementing DB, so that new methods break nobody.
	sealed()
}

// Open checks the configuration. The DB connects at its first query, so ClickHouse may start later.
func Open(config Config) (DB, error) {
	name := cmp.Or(config.Database, "tidemark")
	db, err := clickhouse.Open(clickhouse.Config{
		Addr: config.Addr, Database: name, User: cmp.Or(config.User, "default"),
		Password: config.Password, PasswordFile: config.PasswordFile, TLS: config.TLS, CA: config.CAFile,
	})
	if err != nil {
		return nil, err
	}
	return database{DB: db, name: db.Database()}, nil
}

// database has all queries. The server finds those that DB leaves out by type assertion, so they stay free to change.
type database struct {
	*clickhouse.DB
	name string
}

func (d database) Migrate(ctx context.Context, schema Schema) error {
	settings := clickhouse.Schema{
		Database: d.name, Cluster: schema.Cluster, SignalKinds: schema.SignalKinds,
		SampleDays: schema.SampleDays, HistoryDays: schema.HistoryDays,
	}
	if err := settings.Validate(); err != nil {
		return err
	}
	return d.Apply(ctx, settings)
}

func (database) sealed() {}
