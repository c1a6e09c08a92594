//go:build linux || darwin

// Command nativeserver runs ClickHouse with its own TCP server until its standard input ends. It is the only peer for tests that
// speaks the protocol as a real server does, and is not fit for anything else: see docs/operate/clickhouse.md.
//
//	nativeserver DIRECTORY HOST:PORT [SHARD_HOST:PORT...]
//
// It needs a libchdb.so of ClickHouse 26.7 or newer beside it. The shards form the cluster "shards".
package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"text/template"

	"github.com/ebitengine/purego"
)

var configTemplate = template.Must(template.New("config").Parse(`<clickhouse>
  <listen_host>{{.Listen.Addr}}</listen_host>
  <tcp_port>{{.Listen.Port}}</tcp_port>
  <users_config>{{html .Path}}</users_config>
  <profiles><default><max_threads>2</max_threads></default></profiles>
  <users><default><password/><profile>default</profile></default></users>
  <backups><allowed_path>{{html .Backups}}</allowed_path></backups>
  <background_schedule_pool_size>8</background_schedule_pool_size>
  {{with .Shards}}<remote_servers><shards>
    {{range .}}<shard><replica><host>{{.Addr}}</host><port>{{.Port}}</port></replica></shard>{{end}}
  </shards></remote_servers>{{end}}
</clickhouse>`))

// The listener lives as long as the last statement runs.
const statements = "SYSTEM START LISTEN TCP; SELECT sleep(1) FROM system.numbers SETTINGS max_block_size = 1 FORMAT Null"

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: nativeserver DIRECTORY HOST:PORT [SHARD_HOST:PORT...]")
	}
	directory := os.Args[1]
	config, err := writeConfig(directory, os.Args[2:])
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(serve(directory, config)) }()
	fmt.Println("starting")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func writeConfig(directory string, addresses []string) (path string, err error) {
	parsed := make([]netip.AddrPort, len(addresses))
	for i, address := range addresses {
		if parsed[i], err = netip.ParseAddrPort(address); err != nil {
			return "", err
		}
	}
	path = filepath.Join(directory, "server.xml")
	var text bytes.Buffer
	values := map[string]any{"Path": path, "Backups": filepath.Join(directory, "backups"), "Listen": parsed[0], "Shards": parsed[1:]}
	if err := configTemplate.Execute(&text, values); err != nil {
		return "", err
	}
	return path, os.WriteFile(path, text.Bytes(), 0o600)
}

// serve returns only if the engine fails.
func serve(directory, config string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	library, err := purego.Dlopen(filepath.Join(filepath.Dir(program), "libchdb.so"), purego.RTLD_NOW|purego.RTLD_LOCAL)
	if err != nil {
		return err
	}
	var (
		setSignalHandlers func(enabled int32)
		runCommandLine    func(argc int32, argv **byte) uintptr
		resultError       func(result uintptr) string
	)
	purego.RegisterLibFunc(&setSignalHandlers, library, "chdb_set_signal_handlers_enabled")
	purego.RegisterLibFunc(&runCommandLine, library, "chdb_query_cmdline")
	purego.RegisterLibFunc(&resultError, library, "chdb_result_error")

	var argv []*byte
	for _, argument := range []string{
		"clickhouse", "--path=" + filepath.Join(directory, "clickhouse"), "--config-file=" + config, "--multiquery", "--query=" + statements,
	} {
		argv = append(argv, &append([]byte(argument), 0)[0])
	}
	defer runtime.KeepAlive(argv)
	setSignalHandlers(0)
	return fmt.Errorf("the engine has ended: %s", resultError(runCommandLine(int32(len(argv)), &argv[0])))
}
