package clickhouse

import (
	"cmp"
	"embed"
	"errors"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"text/template"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file turns the templates in the folder migrations into SQL statements for a given database, cluster and retention. It also quotes
// names and strings for SQL.
//
// A signal is a sample that causes an evaluation at once, such as an OOM kill. Users can name further metrics as signals.

// Schema says which tables to make. Where a field is 0 or empty, existing tables keep what they have and new ones get the default.
type Schema struct {
	Database    string   `kong:"-"`
	Cluster     string   `placeholder:"NAME" help:"Create replicated tables on all servers of this cluster."`
	Sharded     bool     `help:"Spread the services over the cluster's shards. It is implied if a server says that there are several."`
	SignalKinds []string `name:"signal" placeholder:"METRIC" help:"Metric whose samples above 0 are signals, too. Without it, existing tables keep theirs; none removes them."`
	SampleDays  int      `placeholder:"3" help:"Days to keep samples. Without it, existing tables keep their setting."`
	HistoryDays int      `placeholder:"90" help:"Days to keep usage, signals, old recommendations and advice. Without it, existing tables keep their setting."`

	storedSignals      string // the signal metrics of the existing tables as a list in SQL, which a migration keeps
	replicatedDatabase bool   // the database runs each statement on all its replicas, and refuses ON CLUSTER
}

// Validate refuses a retention that would delete every row.
func (s Schema) Validate() error {
	if s.SampleDays < 0 || s.HistoryDays < 0 {
		return errors.New("--sample-days and --history-days must be at least 1")
	}
	if s.Sharded && s.Cluster == "" {
		return errors.New("--sharded needs --cluster")
	}
	return nil
}

// migrationFiles holds the migrations. A migration only adds to the tables, may run any number of times, and ends by recording its version.
// It is never edited after a release. Statements are separated by a semicolon and an empty line.
//
//go:embed migrations/*.sql
var migrationFiles embed.FS

// Snapshot is what all migrations lead to on one server, as a script. Tests create their tables from it, which takes a third as many
// statements as the migrations. Servers always run the migrations.
//
//go:embed schema.sql
var Snapshot string

var (
	migrations, _ = fs.Glob(migrationFiles, "migrations/*.sql") // sorted, so the first is version 1
	templates     = template.Must(template.ParseFS(migrationFiles, migrations...))
)

// usageViews are the views that compute usage from samples. The value is true for the one that handles late samples.
var usageViews = map[string]bool{"service_usage_view": false, "service_usage_late_view": true}

// Statements returns the SQL of all migrations. The tables may exist already.
func (s Schema) Statements() []string {
	var statements []string
	for i := range migrations {
		statements = append(statements, s.migration(i+1)...)
	}
	return append(statements, s.distributedTables()...)
}

// migration returns the statements that lead to a version from the one before.
func (s Schema) migration(version int) []string {
	text := s.render(path.Base(migrations[version-1]))
	return strings.Split(strings.TrimSuffix(text, ";\n"), ";\n\n")
}

// render executes one of the templates of the migrations. Released migrations refer to the keys below, so those cannot be renamed.
func (s Schema) render(name string) string {
	values := map[string]any{
		"Database": quoteName(s.localDatabase()), "DatabaseText": quoteText(s.localDatabase()), "OnCluster": s.onCluster(), "Replicated": "",
		"SampleDays": cmp.Or(s.SampleDays, 3), "HistoryDays": cmp.Or(s.HistoryDays, 90),
		"SignalKinds": cmp.Or(s.storedSignals, s.signalKinds()), "UsageViews": usageViews,
		// The metrics of incidents, such as crashes, which go to the table service_trouble, and those of them that are also signals.
		"TroubleKinds":   metricList(func(m model.Metric) bool { return m.Incident != nil }),
		"TroubleSignals": metricList(func(m model.Metric) bool { return m.Incident != nil && m.Signal }),
		"SizeTables":     []string{"service_allocations", "service_allocation_details"},
		// These two lists are a part of migration 7, so tables and views of later migrations must not be added to them.
		"RepeatedTables": []string{"service_allocations", "service_allocation_details", "service_usage", "service_advice", "service_group_advice"},
		"InsertViews": []string{
			"recommendation_signals_view", "service_throttling_known_view", "service_cpu_peaks_view",
			"service_recommendation_history_view", "service_recommendation_records_view",
		},
	}
	if s.Cluster != "" || s.replicatedDatabase {
		values["Replicated"] = "Replicated" // The templates put it before each table engine, as in ReplicatedMergeTree.
	}
	var text strings.Builder
	if err := templates.ExecuteTemplate(&text, name, values); err != nil {
		panic(err) // a fault in a migration
	}
	return text.String()
}

func (s Schema) onCluster() string {
	if s.Cluster == "" {
		return ""
	}
	return " ON CLUSTER " + quoteName(s.Cluster)
}

// signalKinds returns the signal metrics as a list in SQL. OOM kills and requests that were refused for lack of memory are always in it.
// The value "none" lets --signal ask for no further metrics.
func (s Schema) signalKinds() string {
	kinds := append([]string{model.MetricMemoryKill, model.MetricMemoryRefusal}, s.SignalKinds...)
	return quoteTexts(slices.DeleteFunc(kinds, func(kind string) bool { return kind == "none" }))
}

// createStatement captures the name of the table or view after its database. \x60 is a backtick.
var createStatement = regexp.MustCompile(`(?m)^CREATE (?:TABLE|MATERIALIZED VIEW) IF NOT EXISTS (?:\w+|\x60.+?\x60)\.(\w+)`)

// createdTable returns the table or view that a statement of a migration creates, if any.
func createdTable(statement string) string {
	match := createStatement.FindStringSubmatch(statement)
	if match == nil {
		return ""
	}
	return match[1]
}

var (
	plainName = regexp.MustCompile(`^[a-zA-Z_][a-zA-Z0-9_]*$`)
	escaper   = strings.NewReplacer(`\`, `\\`, "'", `\'`, "`", "\\`", "\x00", `\0`)
)

// quoteName returns the name of a database, a cluster or a user as an SQL identifier, in backticks if necessary.
func quoteName(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return "`" + escaper.Replace(name) + "`"
}

// quoteText returns a string as an SQL literal.
func quoteText(text string) string {
	return "'" + escaper.Replace(text) + "'"
}

func quoteTexts(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = quoteText(text)
	}
	return strings.Join(quoted, ", ")
}
