//go:build linux

package node

import (
	"bufio"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

// exported is an engine on the host, whose exporter a Prometheus scrapes.
type exported struct {
	t             *testing.T
	dir           string
	port, metrics string // of the engine, and the address of its exporter
	query         func(queries []string) float64
	engine        *engines.Engine
}

// TestExporters runs the queries of the built-in descriptions against real engines and their exporters, and the sidecars of
// examples/engines against the engines.
func TestExporters(t *testing.T) {
	testenv.Only(t, "databases")
	tests := map[string]func(*exported){
		"PostgreSQL": exportPostgres, "MySQL": exportMariaDB, "Redis": exportRedis, "memcached": exportMemcached, "MongoDB": exportMongoDB,
	}
	for _, engine := range engines.BuiltIn() {
		if test := tests[engine.Name]; test != nil {
			t.Run(engine.Name, func(t *testing.T) { test(newExported(t, engine)) })
		}
	}
}

func newExported(t *testing.T, engine *engines.Engine) *exported {
	e := &exported{t: t, dir: t.TempDir(), port: freePort(), metrics: loopback(freePort()), engine: engine}
	address := loopback(freePort())
	config := fmt.Sprintf("scrape_configs: [{job_name: engine, scrape_interval: 2s, static_configs: [{targets: [%q]}]}]", e.metrics)
	start(t, e.dir, "prometheus", debian("prometheus", "--config.file", writeFile(t, e.dir, "prometheus.yaml", config), "--web.listen-address", address)...)
	api, err := prometheus.NewAPI(&url.URL{Scheme: "http", Host: address}, "")
	require.NoError(t, err)
	e.query = func(queries []string) (sum float64) {
		answer, _, _, _ := api.Query(t.Context(), strings.Join(queries, " or "), time.Now()) // it fails while Prometheus starts
		vector, _ := answer.(model.Vector)
		for _, sample := range vector {
			sum += float64(sample.Value)
		}
		return sum
	}
	return e
}

// scratch returns an empty directory for the programs of inside, as they see it.
func (e *exported) scratch() string {
	dir, err := os.MkdirTemp(*databasesDir+"/root/tmp", "")
	require.NoError(e.t, err)
	e.t.Cleanup(func() { require.NoError(e.t, os.RemoveAll(dir)) })
	return "/tmp/" + filepath.Base(dir)
}

func (e *exported) run(args ...string) string {
	stdout, err := output(command(e.dir, args...))
	require.NoError(e.t, err)
	return stdout
}

func (e *exported) awaitSetting(mebibytes float64) {
	e.t.Helper()
	await(e.t, fmt.Sprintf("the setting is %g MiB", mebibytes), func() bool { return e.query(e.engine.SettingQueries) == mebibytes*(1<<20) })
}

func (e *exported) awaitRefusals() {
	e.t.Helper()
	await(e.t, "refusals are counted", func() bool { return e.query(e.engine.RefusalQueries) > 0 })
}

// follow runs the sidecar of an example under a limit, with another command for its client.
func (e *exported) follow(example string, limit int, client, replacement string) {
	script := strings.NewReplacer("read -r limit </limit/bytes", fmt.Sprint("limit=", limit<<20), client, replacement).Replace(followScript(e.t, example))
	start(e.t, e.dir, "sidecar", inside("sh", "-c", script)...)
}

func exportPostgres(e *exported) {
	data := e.scratch()
	e.run(inside("initdb", "-N", "-A", "trust", "-U", "postgres", "-c", "dynamic_shared_memory_type=mmap", data)...)
	start(e.t, e.dir, "engine", inside("postgres", "-D", data, "-h", "127.0.0.1", "-k", "", "-p", e.port, "-c", "shared_buffers=24MB")...)
	start(e.t, e.dir, "exporter", inside("DATA_SOURCE_NAME=postgres://postgres@"+loopback(e.port)+"/postgres?sslmode=disable",
		"prometheus-postgres-exporter", "--web.listen-address", e.metrics)...)
	e.awaitSetting(24)
}

func exportMariaDB(e *exported) {
	data := e.scratch()
	e.run(inside("mariadb-install-db", "--no-defaults", "--force", "--basedir=/usr", "--datadir="+data, "--innodb-log-file-size=16M")...)
	start(e.t, e.dir, "engine", inside("mariadbd", "--no-defaults", "--datadir="+data, "--socket="+data+"/socket", "--skip-grant-tables",
		"--bind-address=127.0.0.1", "--port="+e.port, "--innodb-buffer-pool-size=64M", "--innodb-log-file-size=16M")...)
	start(e.t, e.dir, "exporter", inside("MYSQLD_EXPORTER_PASSWORD=any", "prometheus-mysqld-exporter", "--config.my-cnf=/none",
		"--mysqld.address", loopback(e.port), "--mysqld.username", "root", "--web.listen-address", e.metrics)...)
	e.awaitSetting(64)
	e.follow("mysql", 320, "mysql --host", "mariadb --no-defaults --skip-ssl --port "+e.port+" --host")
	e.awaitSetting(192)
}

func exportRedis(e *exported) {
	start(e.t, e.dir, "engine", inside("redis-server", "--bind", "127.0.0.1", "--port", e.port, "--save", "", "--maxmemory", "4mb")...)
	start(e.t, e.dir, "exporter", inside("prometheus-redis-exporter", "-redis.addr", loopback(e.port), "-web.listen-address", e.metrics)...)
	e.awaitSetting(4)
	write := func(key string) string {
		return e.run(inside("redis-cli", "-p", e.port, "setrange", key, "5000000", "x")...)
	}
	write("first")
	require.Zero(e.t, e.query(e.engine.RefusalQueries))
	require.Contains(e.t, write("second"), "OOM")
	e.awaitRefusals()
	e.follow("redis", 64, "redis-cli", "redis-cli -p "+e.port)
	e.awaitSetting(48)
	require.NotContains(e.t, write("second"), "OOM")
}

func exportMemcached(e *exported) {
	start(e.t, e.dir, "engine", inside("memcached", "-l", "127.0.0.1", "-p", e.port, "-m", "8", "-M")...)
	start(e.t, e.dir, "exporter", *exportersDir+"/memcached_exporter", "--memcached.address", loopback(e.port), "--web.listen-address", e.metrics)
	e.awaitSetting(8)
	require.Zero(e.t, e.query(e.engine.RefusalQueries))
	conn, err := net.Dial("tcp", loopback(e.port))
	require.NoError(e.t, err)
	defer conn.Close()
	answers, value := bufio.NewScanner(conn), strings.Repeat("x", 100_000)
	for i := range 200 {
		_, err := fmt.Fprintf(conn, "set key%d 0 0 %d\r\n%s\r\n", i, len(value), value)
		require.NoError(e.t, err)
		require.True(e.t, answers.Scan())
	}
	require.Contains(e.t, answers.Text(), "out of memory")
	e.awaitRefusals()
}

func exportMongoDB(e *exported) {
	start(e.t, e.dir, "engine", *exportersDir+"/mongodb/bin/mongod", "--dbpath", e.t.TempDir(), "--bind_ip", "127.0.0.1", "--port", e.port,
		"--nounixsocket", "--wiredTigerCacheSizeGB", "0.5")
	start(e.t, e.dir, "exporter", *exportersDir+"/mongodb_exporter", "--mongodb.uri", "mongodb://"+loopback(e.port), "--collector.diagnosticdata",
		"--web.listen-address", e.metrics)
	e.awaitSetting(512)
}
