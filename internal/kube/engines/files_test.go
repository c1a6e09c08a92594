package engines_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube/engines"
)

func mounting(t *testing.T, image string, files map[string]string) *pod {
	t.Helper()
	p := parsePod(t, fmt.Sprintf("{containers: [{image: %q, volumeMounts: [{name: v, mountPath: /etc/db}]}], volumes: [{name: v, configMap: {name: c}}]}", image))
	p.ConfigMaps = map[string]map[string]string{"c": files}
	return p
}

// The MiB are those under a limit of 1 GiB, and 0 is unknown.
var files = []struct {
	image, text string
	mib         int64
}{
	{"postgres", "# shared_buffers = 900MB\nshared_buffers = 256MB # was 900MB\neffective_cache_size = 4GB\n", 256},
	{"postgres", "SHARED_BUFFERS '256 MB'\n", 256},
	{"postgres", "shared_buffers=32768", 256},
	{"postgres", "postgresql:\n  parameters:\n    shared_buffers: 256MB\n", 256},
	{"postgres", "#shared_buffers = 256MB\n", 0},
	{"postgres", "shared_buffers = {{ .Buffers }}\n", 0},
	{"postgres", "shared_buffers = 1,024MB\n", 0},
	{"postgres", "shared_buffers = 1 024MB\n", 0},
	{"mysql", "[mysqld]\n; innodb_buffer_pool_size=900M\nloose-innodb-buffer-pool-size = 512M\ninnodb_buffer_pool_size_max=8G\n!includedir /etc/db\n", 512},
	{"mysql", "[mysqld]\ninnodb_buffer_pool_size=512M\n[mysqld-5.7]\ninnodb_buffer_pool_size=128M\n", 512},
	{"mysql", "[mysqld]\ninnodb_buffer_pool_size = 536870912\n", 512},
	{"mysql", "[mysqld]\ninnodb_buffer_pool_size=2G\n", 2048},
	{"mysql", "[a]\ninnodb_buffer_pool_size=2G\n[b]\ninnodb_buffer_pool_size=128M\n", 0},
	{"redis", "maxmemory-policy allkeys-lru\nmaxmemory 512mb\nmaxmemory-samples 5\n", 512},
	{"redis", "#!/bin/bash\nARGS=(\"--port\" \"6379\")\nARGS+=(\"--maxmemory\" \"512mb\")\nexec redis-server \"${ARGS[@]}\"\n", 512},
	{"redis", "exec redis-server --maxmemory \\\n  512mb\n", 512},
	{"redis", "maxmemory 100mb\nredis-cli config set maxmemory $(compute)\n", 0},
	{"mongo", "storage:\n  wiredTiger:\n    engineConfig:\n      cacheSizeGB: 0.25\n", 256},
	{"mongo", "net:\n  port: 27017\n", 512},
	{"clickhouse-server", "<clickhouse>\n<!-- <max_server_memory_usage>1</max_server_memory_usage> -->\n<max_server_memory_usage>\n  536870912\n</max_server_memory_usage></clickhouse>", 512},
	{"clickhouse-server", "<max_server_memory_usage>0</max_server_memory_usage><max_server_memory_usage_to_ram_ratio>0.5</max_server_memory_usage_to_ram_ratio>", 512},
	{"clickhouse-server", `<max_server_memory_usage from_env="MAX"/>`, 0},
	{"clickhouse-server", "max_server_memory_usage: 99999999999", 0},
	{"tikv", "[storage]\n  [storage.block-cache]\n    capacity = \"256MB\"\n[raftstore]\ncapacity = \"100GB\"\n", 256},
	{"tikv", "[storage]\nblock-cache = { capacity = \"25%\" }\n", 256},
	{"tikv", "[raftstore]\ncapacity = \"100GB\"\n", 460},
	{"tikv", "[storage.block-cache]\ncapacity = 256MB\n", 0},
	{"rabbitmq", "vm_memory_high_watermark.relative = 0.6\ntotal_memory_available_override_value = 838860800\n", 800},
	{"rabbitmq", "vm_memory_high_watermark.absolute = 524288kB\n", 500},
	{"elasticsearch", "## -Xmx4g\n-Xms256m\n17-:-Xmx256m\n", 256},
	{"some-operator", "shared_buffers = 512MB\n", 0},
}

func TestSettingsAreReadFromFiles(t *testing.T) {
	for _, file := range files {
		for _, text := range []string{file.text, "\ufeff" + strings.ReplaceAll(file.text, "\n", "\r\n"), strings.ReplaceAll(file.text, " ", "\u00a0")} {
			spec := mounting(t, file.image, map[string]string{"file": text}).match(engines.BuiltIn())
			require.NotNil(t, spec, text)
			assert.Equal(t, file.mib, spec.Setting(1<<30).Bytes>>20, "%s: %q", file.image, text)
		}
	}
}

func TestADashboardIsNoSignOfAnEngine(t *testing.T) {
	dashboard := `{"title": "maxmemory and shared_buffers", "expr": "pg_settings_shared_buffers_bytes > 0", "legend": "heap size 5"}`
	require.Nil(t, mounting(t, "grafana", map[string]string{"redis.json": dashboard}).match(engines.BuiltIn()))
}

func TestOnlyWhatTheContainerGetsCounts(t *testing.T) {
	const (
		maps   = "configMaps: {c: {a.conf: maxmemory 256mb, b.conf: maxmemory 512mb, MAX: 128mb}, java: {JAVA_OPTS: -Xmx300m}, roles: {master.conf: port 1, replica.conf: maxmemory 6gb}}"
		mount  = "volumeMounts: [{name: v, mountPath: /etc/db}]"
		volume = "volumes: [{name: v, configMap: {name: c}}]"
	)
	for text, want := range map[string]string{
		"containers: [{image: redis, " + mount + "}], " + volume:                                                          "Redis maxmemory=512",
		"containers: [{image: redis}, {" + mount + "}], " + volume:                                                        "Redis maxmemory=0",
		"containers: [{image: redis, args: [--maxmemory, 64mb], " + mount + "}], " + volume:                               "Redis maxmemory=64",
		"containers: [{image: redis, volumeMounts: [{name: v, subPath: a.conf}]}], " + volume:                             "Redis maxmemory=256",
		"containers: [{image: redis, " + mount + "}], volumes: [{name: v, configMap: {name: c, items: [{key: a.conf}]}}]": "Redis maxmemory=256",

		"containers: [{image: redis, " + mount + "}], volumes: [{name: v, projected: {sources: [{configMap: {name: c}}]}}]":                  "Redis maxmemory=512",
		"containers: [{image: redis, volumeMounts: [{name: copy}]}], initContainers: [{volumeMounts: [{name: copy}, {name: v}]}], " + volume: "Redis maxmemory=512",

		"containers: [{args: [redis-server, --maxmemory, $(MAX)], envFrom: [{configMapRef: {name: c}}]}]":                              "Redis maxmemory=128",
		"containers: [{image: redis, args: [--maxmemory, $(M)], env: [{name: M, valueFrom: {configMapKeyRef: {name: c, key: MAX}}}]}]": "Redis maxmemory=128",
		"containers: [{image: app, env: [{name: OPTS, valueFrom: {configMapKeyRef: {name: java, key: JAVA_OPTS}}}]}]":                  "the JVM -Xmx=300 fixed at start",

		"forbidden: true, containers: [{image: redis, " + mount + "}], " + volume:                            "Redis maxmemory=0",
		"forbidden: true, containers: [{image: redis, args: [--maxmemory, 64mb], " + mount + "}], " + volume: "Redis maxmemory=64",
		"forbidden: true, containers: [{image: tikv, " + mount + "}], " + volume:                             "TiKV storage.block-cache.capacity=0",

		"containers: [{image: mongo, " + mount + "}], volumes: [{name: v, secret: {secretName: mongod-config}}]":     "MongoDB wiredTigerCacheSizeGB=0",
		"containers: [{image: mongo, " + mount + "}], volumes: [{name: v, secret: {secretName: tls}}]":               "MongoDB wiredTigerCacheSizeGB=512 follows at start",
		"containers: [{image: mongo, " + mount + "}], volumes: [{name: v, configMap: {name: gone, optional: true}}]": "MongoDB wiredTigerCacheSizeGB=512 follows at start",

		"containers: [{image: redis, volumeMounts: [{name: v}, {name: s}]}], volumes: [{name: v, configMap: {name: c}}, {name: s, secret: {secretName: redis-conf}}]": "Redis maxmemory=0",
		"containers: [{image: redis, " + mount + "}], volumes: [{name: v, configMap: {name: roles}}]":                                                                 "Redis maxmemory=0",
		"containers: [{image: mongo, " + mount + "}], initContainers: [{args: ['echo cacheSizeGB: 0.75 >/etc/db/conf'], " + mount + "}]":                              "MongoDB cacheSizeGB=768",
		"hasData: true, containers: [{image: db, env: [{name: JAVA_OPTS, value: -Da=b}]}]":                                                                            "the JVM -Xmx=0 at start",
		"hasData: true, containers: [{command: [java, -jar, db.jar]}]":                                                                                                "the JVM -Xmx=256 follows at start",

		"forbidden: true, containers: [{image: mongo, " + mount + "}], " +
			"volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token}}, {configMap: {name: kube-root-ca.crt}}]}}]": "MongoDB wiredTigerCacheSizeGB=512 follows at start",
	} {
		assert.Equal(t, want, describe(parsePod(t, "{"+text+", "+maps+"}").match(engines.BuiltIn())), text)
	}
}

func TestNoTextButAmountsIsKept(t *testing.T) {
	set := engines.BuiltIn()
	m := set.ReadConfigMap(map[string]string{"redis.conf": "requirepass hunter2\nmaxmemory hunter2\nmaxmemory 1gb", "PASSWORD": "hunter2"}, nil)
	p := parsePod(t, "containers: [{image: redis, args: [--requirepass, hunter2, --maxmemory, $(A)], env: [{name: A, value: hunter2}]}]")
	kept := fmt.Sprintf("%#v %#v", m, p.read(set))
	require.Contains(t, kept, "1gb")
	require.NotContains(t, kept, "hunter2")
}

func TestDeepTablesAreNotParsed(t *testing.T) {
	deep := "[storage.block-cache]\n" + strings.Repeat("a.", 20_000) + "a = 1"
	require.Zero(t, mounting(t, "tikv", map[string]string{"file": deep}).match(engines.BuiltIn()).Setting(1<<30).Bytes)
}

func FuzzConfigMap(f *testing.F) {
	for _, file := range files {
		f.Add(file.image, file.text)
	}
	f.Fuzz(func(t *testing.T, image, text string) {
		p := mounting(t, "", map[string]string{"file": text})
		p.Containers[0].Image = image
		spec := p.match(engines.BuiltIn())
		if spec == nil {
			return
		}
		s := spec.Setting(1 << 30)
		require.True(t, 0 <= s.Bytes && s.Bytes <= s.FloorBytes, "%+v", s)
		require.Equal(t, s, p.match(engines.BuiltIn()).Setting(1<<30))
	})
}
