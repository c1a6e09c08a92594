package engines_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/recommender"
)

// pod is the spec of a pod whose first container is read, and the ConfigMaps that exist.
type pod struct {
	corev1.PodSpec `json:",inline"`

	ConfigMaps map[string]map[string]string `json:"configMaps"`
	HasData    bool                         `json:"hasData"`
	Forbidden  bool                         `json:"forbidden"`
}

func (p *pod) read(set engines.Set) *engines.Container {
	return set.Read(&p.PodSpec, kube.LongRunning(&p.PodSpec))[0]
}

func (p *pod) match(set engines.Set) *engines.Spec {
	configMaps := map[string]*engines.ConfigMap{}
	for name, data := range p.ConfigMaps {
		configMaps[name] = set.ReadConfigMap(data, nil)
	}
	return set.Match(p.read(set), p.HasData, func(name string) (*engines.ConfigMap, bool) {
		if m, ok := configMaps[name]; ok && !p.Forbidden {
			return m, false
		}
		return nil, !p.Forbidden
	}, nil)
}

func parsePod(t *testing.T, text string) (p *pod) {
	t.Helper()
	require.NoError(t, yaml.UnmarshalStrict([]byte(text), &p), text)
	return p
}

func match(t *testing.T, set engines.Set, container string) *engines.Spec {
	t.Helper()
	return parsePod(t, "containers: ["+container+"]").match(set)
}

// describe prints the setting under a limit of 1 GiB.
func describe(spec *engines.Spec) string {
	if spec == nil {
		return "none"
	}
	s := spec.Setting(1 << 30)
	text := fmt.Sprintf("%s %s=%d %s", s.Engine, s.Name, s.Bytes>>20, s.Mode)
	if s.ReadAtStart {
		text += " at start"
	}
	return strings.Join(strings.Fields(text), " ")
}

func TestSettingsAreReadFromTheSpec(t *testing.T) {
	const limit = "{name: LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}"
	for container, want := range map[string]string{
		`{image: nginx, args: [-m, "64"]}`:                                                   "none",
		`{image: "quay.io/oliver006/redis_exporter:v1", env: [{name: ENGINE, value: java}]}`: "none",

		`{image: "redis:8"}`: "Redis maxmemory=0",
		`{args: [redis-server, --maxmemory, 100mb, --maxmemory-policy, noeviction]}`:           "Redis maxmemory=100",
		`{command: [sh, -c, "exec valkey-server --save '' --maxmemory '2gb'"]}`:                "Redis maxmemory=2048",
		`{image: stack, env: [{name: REDIS_ARGS, value: "--maxmemory 268435456"}]}`:            "Redis maxmemory=256",
		`{args: [--maxmemory, $(MAX)], env: [{name: MAX, value: 64M}]}`:                        "Redis maxmemory=61",
		`{command: [sh, -c, "redis-server --maxmemory $((LIMIT / 2))"], env: [` + limit + `]}`: "Redis maxmemory=0 follows at start",

		`{image: "postgres:17", args: [-c, shared_buffers=256MB]}`: "PostgreSQL shared_buffers=256 fixed at start",
		`{args: [postgres, --shared-buffers=16384]}`:               "PostgreSQL shared_buffers=128 fixed at start",
		`{image: "ghcr.io/cloudnative-pg/postgresql@sha256:0123"}`: "PostgreSQL shared_buffers=0 at start",

		`{args: [mariadbd, --innodb-buffer-pool-size=320M, --innodb-buffer-pool-size-max=8G, --innodb-buffer-pool-load-at-startup=0]}`: "MySQL innodb_buffer_pool_size=320",
		`{image: "mysql:8.4", args: [--innodb_buffer_pool_size=1G, --innodb_buffer_pool_size=2G]}`:                                     "MySQL innodb_buffer_pool_size=2048",

		`{image: mongo, args: [--wiredTigerCacheSizeGB, "0.25"]}`: "MongoDB wiredTigerCacheSizeGB=256",
		`{image: "mongo:8"}`:                          "MongoDB wiredTigerCacheSizeGB=512 follows at start",
		`{image: "clickhouse/clickhouse-server"}`:     "ClickHouse max_server_memory_usage=921 follows",
		`{image: "memcached:1.6", args: [-m, "512"]}`: "memcached -m=512",
		`{command: [memcached, -m512, -M]}`:           "memcached -m=512",

		`{command: [/usr/bin/java, -Xms64m, -Xmx128m, "-XX:MaxRAMPercentage=50"]}`:           "the JVM -Xmx=128 fixed at start",
		`{image: app, env: [{name: JAVA_TOOL_OPTIONS, value: "-XX:MaxRAMPercentage=75.0"}]}`: "the JVM -XX:MaxRAMPercentage=768 follows at start",
		`{image: kafka, env: [{name: KAFKA_HEAP_OPTS, value: "-Xmx2G -Xms2G"}]}`:             "Kafka -Xmx=2048 fixed at start",
		`{command: [java, -jar, app.jar, postgres]}`:                                         "the JVM -Xmx=256 follows at start",
		`{image: app, env: [{name: JAVA_TOOL_OPTIONS, value: "-javaagent:/agent.jar"}]}`:     "the JVM -Xmx=256 follows at start",
		`{args: [java, -Xmx512m], env: [{name: JAVA_TOOL_OPTIONS, value: -Xmx900m}]}`:        "the JVM -Xmx=512 fixed at start",
		`{args: [java, -Xms900m]}`: "the JVM -Xmx=0 at start",
		`{args: [java], env: [{name: JAVA_OPTS, valueFrom: {secretKeyRef: {name: a, key: b}}}]}`:    "the JVM -Xmx=0 at start",
		`{image: "strimzi/kafka:1.0", env: [{name: STRIMZI_DYNAMIC_HEAP_PERCENTAGE, value: "50"}]}`: "Kafka STRIMZI_DYNAMIC_HEAP_PERCENTAGE=512 follows at start",
		`{image: "apache/kafka", env: [{name: JAVA_TOOL_OPTIONS, value: -Da=b}]}`:                   "Kafka -Xmx=0 at start",
		`{image: "elasticsearch:9.1.0", env: [{name: ES_JAVA_OPTS, value: -Da=b}]}`:                 "Elasticsearch -Xmx=512 follows at start",
		`{image: zookeeper, env: [{name: ZOO_HEAP_SIZE, value: "768"}]}`:                            "a Java server ZOO_HEAP_SIZE=768 fixed at start",

		`{image: "pingcap/tikv:v8.5.2"}`:     "TiKV storage.block-cache.capacity=460 follows at start",
		`{command: [/tidb-server]}`:          "TiDB tidb_server_memory_limit=819 follows at start",
		`{image: "rabbitmq:4.1-management"}`: "RabbitMQ vm_memory_high_watermark.absolute=0",

		`{image: app, env: [{name: NODE_OPTIONS, value: --max_old_space_size=700}]}`: "Node.js --max-old-space-size=700 fixed at start",
		`{command: [node, server.js]}`:       "Node.js --max-old-space-size=512 follows at start",
		`{image: csi, args: [--mode, node]}`: "none",

		`{env: [{name: GOMEMLIMIT, value: 900MiB}]}`:                                                                                       "Go GOMEMLIMIT=900 fixed at start",
		`{env: [{name: GOMEMLIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]}`:                                            "Go GOMEMLIMIT=1024 follows at start",
		`{image: postgres, env: [{name: GOMEMLIMIT, value: 100MiB}]}`:                                                                      "PostgreSQL shared_buffers=0 at start",
		`{image: spilo-18, env: [{name: SPILO_CONFIGURATION, value: '{"postgresql":{"parameters":{"shared_buffers":"512MB","a":"b"}}}'}]}`: "PostgreSQL shared_buffers=512 fixed at start",

		`{image: redis, args: [--maxmemory, "0"]}`:  "Redis maxmemory=0 fixed",
		`{image: dragonfly, args: [--maxmemory=0]}`: "Redis maxmemory=0",
		`{image: redis, args: [--maxmemory, $(MAX)], env: [{name: MAX, valueFrom: {secretKeyRef: {name: a, key: b}}}]}`: "Redis maxmemory=0",

		`{image: redis, command: [sh, -c, "mount /data && exec postgres -c shared_buffers=16MB"]}`: "PostgreSQL shared_buffers=16 fixed at start",
		`{image: redis, command: [sh, -c, "echo starting node 1; start.sh"]}`:                      "Redis maxmemory=0",

		`{image: elasticsearch, env: [{name: ES_JAVA_OPTS, value: -Xmx600m}, {name: CLI_JAVA_OPTS, value: -Xmx64m}]}`: "Elasticsearch -Xmx=600 fixed at start",
		`{env: [{name: A, value: "-XX:MaxRAMPercentage=75"}, {name: B, value: -Xmx64m}]}`:                             "the JVM -Xmx=0 at start",
		`{args: [java, -Xmx256m, "-XX:MaxDirectMemorySize=700m"]}`:                                                    "the JVM -Xmx=0 at start",
		`{args: [java, -Xmx256m, -Xms256m, "-XX:MaxDirectMemorySize=64m"]}`:                                           "the JVM -Xmx=256 fixed at start",
		`{args: [cockroach, --cache=50%], env: [{name: GOMEMLIMIT, value: 100MiB}]}`:                                  "Go GOMEMLIMIT=0 at start",
		`{args: [postgres, -c, shared_buffers=256MB, -c, effective_cache_size=768MB]}`:                                "PostgreSQL shared_buffers=256 fixed at start",
		`{args: [java], env: [{name: JAVA_XMX, value: 900m}]}`:                                                        "the JVM -Xmx=0 at start",
		`{image: mongo, envFrom: [{secretRef: {name: mongodb-config}}]}`:                                              "MongoDB wiredTigerCacheSizeGB=0",

		`{image: graphdb, env: [{name: DB_PAGECACHE_SIZE, value: 5G}]}`:                            "an engine =0",
		`{image: broker, args: [--memory, 6G]}`:                                                    "an engine =0",
		`{image: app, env: [{name: DOTNET_GCHeapHardLimit, value: "200000000"}]}`:                  "an engine =0",
		`{image: app, env: [{name: HEAP_DUMP_PATH, value: /tmp}, {name: CACHE_TTL, value: "60"}]}`: "none",
	} {
		assert.Equal(t, want, describe(match(t, engines.BuiltIn(), container)), container)
	}
}

func TestAVariableMayWinOverTheCommandLine(t *testing.T) {
	const (
		java       = "containers: [{args: [java, -Xmx512m], "
		configMaps = "configMaps: {c: {_JAVA_OPTIONS: -Xmx900m, other: -Xmx800m}}"
		fromKey    = "env: [{name: _JAVA_OPTIONS, valueFrom: {configMapKeyRef: {name: c, key: other}}}]}]"
	)
	for text, mib := range map[string]int64{
		java + "env: [{name: _JAVA_OPTIONS, value: -Xmx4g}]}]":                                4096,
		java + "env: [{name: _JAVA_OPTIONS, value: -Xmx4g -Xmx256m}]}]":                       256,
		java + "env: [{name: _JAVA_OPTIONS, value: -Da=b}]}]":                                 512,
		java + "env: [{name: _JAVA_OPTIONS, value: '-XX:MaxRAMPercentage=75'}]}]":             512,
		java + "env: [{name: _JAVA_OPTIONS, value: -Xmx$(UNSET)}]}]":                          0,
		java + "env: [{name: _JAVA_OPTIONS, valueFrom: {secretKeyRef: {name: a, key: b}}}]}]": 0,
		java + "envFrom: [{configMapRef: {name: c}}]}]":                                       900,
		java + "envFrom: [{prefix: APP, configMapRef: {name: c}}]}]":                          512,
		java + fromKey:                       800,
		java + fromKey + ", forbidden: true": 0,
		java + "volumeMounts: [{name: v}]}], volumes: [{name: v, configMap: {name: c}}]":                                    512,
		"containers: [{image: kafka, env: [{name: KAFKA_HEAP_OPTS, value: -Xmx2g}, {name: _JAVA_OPTIONS, value: -Xmx1g}]}]": 1024,
	} {
		spec := parsePod(t, "{"+text+", "+configMaps+"}").match(engines.BuiltIn())
		assert.Equal(t, mib, spec.Setting(8<<30).Bytes>>20, text)
	}
}

func TestAShareIsFixedAtItsMaximum(t *testing.T) {
	const (
		connect = `{image: kafka, env: [{name: STRIMZI_DYNAMIC_HEAP_PERCENTAGE, value: "50"}]}`
		broker  = `{image: kafka, env: [{name: STRIMZI_DYNAMIC_HEAP_PERCENTAGE, value: "50"}, {name: STRIMZI_DYNAMIC_HEAP_MAX, value: "5368709120"}]}`
	)
	for _, test := range []struct {
		container         string
		limitGiB, wantGiB int64
		mode              recommender.SettingMode
	}{
		{`{image: node}`, 4, 2, recommender.SettingFollows},
		{`{image: node}`, 24, 4, recommender.SettingFixed},
		{`{image: node, args: [--max-old-space-size-percentage=50]}`, 24, 12, recommender.SettingFollows},
		{`{image: node, args: [--max-old-space-size=8192]}`, 24, 8, recommender.SettingFixed},
		{`{image: elasticsearch}`, 60, 30, recommender.SettingFollows},
		{`{image: elasticsearch}`, 128, 31, recommender.SettingFixed},
		{`{image: opensearch}`, 128, 0, ""},
		{broker, 8, 4, recommender.SettingFollows},
		{broker, 10, 5, recommender.SettingFixed},
		{broker, 32, 5, recommender.SettingFixed},
		{connect, 32, 16, recommender.SettingFollows},
	} {
		spec := match(t, engines.BuiltIn(), test.container)
		setting := spec.Setting(test.limitGiB << 30)
		assert.Equal(t, test.wantGiB<<30, setting.Bytes, "%+v", test)
		assert.Equal(t, test.mode, setting.Mode, "%+v", test)
		if setting.Mode == recommender.SettingFixed {
			assert.InEpsilon(t, setting.Bytes, spec.Setting(setting.FloorBytes).Bytes, 0.11, "a limit at the floor keeps the heap: %+v", test)
		}
	}
}

func TestOnlyAnExitForAFullHeapCounts(t *testing.T) {
	asked, plain := `{args: [java, "-XX:+ExitOnOutOfMemoryError"]}`, `{args: [java]}`
	for _, test := range []struct {
		container string
		end       corev1.ContainerStateTerminated
		want      bool
	}{
		{asked, corev1.ContainerStateTerminated{ExitCode: 3}, true},
		{asked, corev1.ContainerStateTerminated{ExitCode: 1}, false},
		{plain, corev1.ContainerStateTerminated{ExitCode: 3}, false},
		{plain, corev1.ContainerStateTerminated{ExitCode: 1, Message: `Exception in thread "main" java.lang.OutOfMemoryError: Java heap space`}, true},
		{plain, corev1.ContainerStateTerminated{ExitCode: 1, Message: "java.lang.OutOfMemoryError: unable to create native thread"}, false},
		{`{image: elasticsearch}`, corev1.ContainerStateTerminated{ExitCode: 3}, true},
		{`{image: kafka}`, corev1.ContainerStateTerminated{ExitCode: 3}, false},
		{`{image: kafka, env: [{name: KAFKA_OPTS, value: "-XX:+ExitOnOutOfMemoryError"}]}`, corev1.ContainerStateTerminated{ExitCode: 3}, true},
		{`{image: node}`, corev1.ContainerStateTerminated{ExitCode: 134, Message: "Allocation failed - JavaScript heap out of memory"}, true},
		{`{image: nginx}`, corev1.ContainerStateTerminated{ExitCode: 3}, false},
	} {
		set, p := engines.BuiltIn(), parsePod(t, "containers: ["+test.container+"]")
		require.Equal(t, test.want, set.RanOutOfMemory(p.read(set), &test.end), "%+v", test)
	}
}

func load(t *testing.T, description string) (engines.Set, error) {
	file := filepath.Join(t.TempDir(), "engine.yaml")
	require.NoError(t, os.WriteFile(file, []byte(description), 0o600))
	return engines.Load([]string{file})
}

func TestUsersAddAndReplaceDescriptions(t *testing.T) {
	set, err := load(t, "{name: Ledger, programs: ledger, setting: the cache, options: [--ledger-cache], unit: 1Mi, reloads: never}")
	require.NoError(t, err)
	require.Equal(t, "Ledger the cache=700 fixed at start", describe(match(t, set, `{env: [{name: OPTIONS, value: --ledger-cache=700}]}`)))
	require.Len(t, set, len(engines.BuiltIn())+1)

	set, err = load(t, "{name: redis, setting: maxmemory, options: [--maxmemory], overhead: {share: 100%}}")
	require.NoError(t, err)
	require.EqualValues(t, 2<<30, match(t, set, `{args: [--maxmemory, 1g]}`).Setting(0).FloorBytes)
	require.Len(t, set, len(engines.BuiltIn()))
}

func TestMistakesInADescriptionAreNamed(t *testing.T) {
	const valid = "name: x\nsetting: y\n"
	for description, want := range map[string]string{
		"":                                    "name or setting is missing",
		valid:                                 "nothing identifies the engine",
		valid + "images: a\nruns_on: Kafka":   "no engine that runs by itself",
		valid + "option: [a]":                 "3:1: option: unknown field",
		valid + "options: a b":                "is not one word",
		valid + "default_share: 0.5":          "no percentage",
		valid + "images: a\ndefault_max: 4Gi": "default_max bounds nothing",
		valid + "unit: page":                  "no amount of memory",
		valid + "reloads: newer":              "never",
		valid + "exit: {code: 0}":             "from 1 to 255",
		valid + `series: {refusals: ["", a]}`: "is empty",
	} {
		_, err := load(t, description)
		require.ErrorContains(t, err, want, description)
		require.ErrorContains(t, err, "engine.yaml")
	}
}

func FuzzParse(f *testing.F) {
	files, err := filepath.Glob("descriptions/*.yaml")
	require.NoError(f, err)
	for _, file := range files {
		data, err := os.ReadFile(file)
		require.NoError(f, err)
		f.Add(data, "java -Xmx1g --maxmemory $(A) -m 99999999999999999999t")
	}
	f.Fuzz(func(t *testing.T, data []byte, arguments string) {
		engine, err := engines.Parse("file", data)
		if err != nil {
			return
		}
		p := pod{PodSpec: corev1.PodSpec{Containers: []corev1.Container{{Args: []string{arguments}, Env: []corev1.EnvVar{{Name: "A", Value: arguments}}}}}}
		if spec := p.match(engines.Set{engine}); spec != nil {
			s := spec.Setting(1 << 30)
			require.True(t, 0 <= s.Bytes && s.Bytes <= s.FloorBytes, "%+v", s)
		}
	})
}
