//go:build linux

package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// site is a node with real engines, and with drives for their data that serve 500 reads a second.
type site struct {
	*cluster
	drives chan string // unused devices, each with its own copy of the data
}

// TestDatabases judges by the engines' answers and their reads from disk. Queries a second are noisy on an emulated CPU, so a
// scenario that judges by them measures first what its database can serve.
func TestDatabases(t *testing.T) {
	testenv.Only(t, "databases")
	site := &site{drives: make(chan string, 15)}
	drives := []string{"readonly=on,file=" + *databasesDir + "/programs.img"}
	for i := range cap(site.drives) {
		drives = append(drives, "snapshot=on,throttling.iops-total=500,file="+*databasesDir+"/data.img")
		site.drives <- fmt.Sprintf("/dev/vd%c", 'd'+i)
	}
	site.cluster = startCluster(t, "", drives...)
	site.kubectl(t, "", "create", "namespace", "tidemark")
	site.mustShell(t, "mkdir /programs && mount -t ext4 -o ro /dev/vdc /programs")

	var shared errgroup.Group
	shared.SetLimit(*together)
	run := func(name string, test func(*testing.T, *database)) {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t, site.cluster, name)
			s.volumes = ", {name: programs, hostPath: {path: /programs}}"
			test(t, &database{scenario: s, site: site})
		})
	}
	share := func(name string, test func(*testing.T, *database)) {
		shared.Go(func() error {
			run(name, test)
			return nil
		})
	}

	// Each of these needs most of the node's only core, apart from the first.
	share("cpu-idle", rareQueriesRaiseNothing)
	run("cpu-boost", boostedJVMStartsFaster)
	run("cpu-starved", starvedDatabaseRecovers)
	run("cpu-prometheus", prometheusAloneAnswersSurge)
	var givingBack sync.WaitGroup // That takes up to a quarter of an hour, and leaves the core to the other scenarios.
	defer givingBack.Wait()
	surging, endSurge := context.WithCancel(t.Context())
	givingBack.Go(func() {
		defer endSurge()
		run("cpu-surge", func(t *testing.T, d *database) {
			surgeAfterARescueIsAnswered(t, d)
			endSurge()
			d.awaitGivenBack()
		})
	})
	<-surging.Done()
	require.NoError(t, shared.Wait())

	for _, lru := range []struct{ name, enabled string }{{"mglru", "y"}, {"classic", "n"}} {
		site.mustShell(t, "echo "+lru.enabled+" >/sys/kernel/mm/lru_gen/enabled")
		share("postgres-grows-"+lru.name, growingHotSetIsFollowed)
		share("postgres-probe-"+lru.name, harmfulProbeIsUndone)
		share("postgres-huge-"+lru.name, uselessRaisesStop)
		share("postgres-full-"+lru.name, fullCacheIsKept)
		share("postgres-small-"+lru.name, smallDatabaseShrinks)
		require.NoError(t, shared.Wait())
	}
	share("redis", redisIsHelpedOnlyIfItsSettingFollows)
	share("jvm-share", followingHeapIsRescued)
	share("jvm-fixed", fixedHeapIsNamed)
	share("mariadb", untouchedPoolIsKept)
	require.NoError(t, shared.Wait())
}

// database is a scenario with a real engine.
type database struct {
	*scenario
	site *site
	port string

	guaranteedCPU int // its request and limit in millicores; with 0, it has a small request and no limit
}

// container returns the container db, which has the programs of all engines.
func (d *database) container(limit int, script string) string {
	resources := memory(limit, limit)
	if d.guaranteedCPU > 0 {
		resources = fmt.Sprintf("{requests: {cpu: %dm, memory: %dMi}, limits: {cpu: %[1]dm, memory: %[2]dMi}}", d.guaranteedCPU, limit)
	}
	return fmt.Sprintf(`{name: db, image: "localhost/redis:1", command: [sh, -c, %q], resources: %s, securityContext: {privileged: true},
        volumeMounts: [{name: programs, mountPath: /usr}, {name: need, mountPath: /need}]}`, script, resources)
}

// createWithData creates a database that mounts a drive itself. Its cache so ends with it, as that of a persistent volume does.
func (d *database) createWithData(limit int, command string) {
	d.port = <-d.cluster.podPorts
	d.create("StatefulSet", 1, d.container(limit, fmt.Sprintf("mkdir /data && busybox mount -t ext4 -o noatime %s /data && rm -f /data/pg/postmaster.pid && "+
		"echo db:x:999:999::/:/bin/sh >>/etc/passwd && exec busybox su db -c 'exec %s --port=%s'", <-d.site.drives, command, d.port)))
}

// upWithPolicy starts a Tidemark that evaluates often.
func (d *database) upWithPolicy(defaults string, flags ...string) {
	policy := writeFile(d.t, d.dir, "policy.yaml", "defaults: {"+defaults+"}")
	d.up(append(flags, "--period=20s", "--policy", policy)...)
}

// seed gives the service a week of history, and then starts the source.
func (d *database) seed(limit, resident, cache int64) {
	seedHistory(d.t, d.scenario, &tidemarkv1.Size{CpuMillis: 50, MemoryBytes: limit << 20, Replicas: 1}, resident, cache)
	d.startSource()
}

func (d *database) evaluate() *tidemarkv1.Recommendation {
	var answer tidemarkv1.Recommendation
	require.NoError(d.t, protojson.Unmarshal([]byte(d.mustTidemark("evaluate", d.service, "--output=json")), &answer))
	return &answer
}

// reason returns the message of a reason of the present recommendation, or "".
func (d *database) reason(code string) string {
	reasons := d.evaluate().GetReasons()
	if i := slices.IndexFunc(reasons, func(r *tidemarkv1.Reason) bool { return r.GetCode() == code }); i >= 0 {
		return reasons[i].GetMessage()
	}
	return ""
}

// problem returns the problem in the status that names the service and contains a text, or "".
func (d *database) problem(text string) string {
	for _, problem := range d.status().Problems {
		if strings.HasPrefix(problem, d.service+":") && strings.Contains(problem, text) {
			return problem
		}
	}
	return ""
}

// limits returns the memory limits that the pods have had, in order.
func (d *database) limits() (limits []int) {
	for _, p := range d.pods.all() {
		if p.DeletionTimestamp == nil {
			limits = append(limits, p.limit())
		}
	}
	return slices.Compact(limits)
}

func untouchedPoolIsKept(t *testing.T, d *database) {
	d.upWithPolicy("")
	d.createWithData(1024, "/usr/sbin/mariadbd --no-defaults --datadir=/data/maria --socket=/tmp/socket --pid-file=/tmp/pid --skip-grant-tables "+
		"--skip-name-resolve --innodb-buffer-pool-size=320M --innodb-log-file-size=16M --innodb-buffer-pool-load-at-startup=0")
	query := func(sql string) (string, error) {
		return output(command(d.dir, inside("mariadb", "--no-defaults", "--skip-ssl", "-h127.0.0.1", "-P"+d.port, "-uroot", "-BNe", sql)...))
	}
	await(t, "MariaDB answers", func() bool { _, err := query("select 1"); return err == nil })
	d.seed(1024, 165, 0)
	d.startAgent()
	p := d.awaitPod("it is scaled down", func(p pod) bool { return p.limit() < 1024 && !p.isResizing() })
	t.Logf("measured: 1024Mi to %dMi", p.limit())
	require.Equal(t, []int{1024, 512}, d.limits())

	rows, err := query("select count(filler) from test.t")
	require.NoError(t, err)
	require.Equal(t, "1000000\n", rows)
	require.Zero(t, d.cgroup(p, "db").kills)
}

// createJVM creates a JVM that needs 150 MiB of heap.
func (d *database) createJVM(limit int, heap string) {
	d.create("StatefulSet", 1, d.container(limit, "echo 150 >/need/jvm; exec java -Xint -XX:+UseSerialGC -XX:+ExitOnOutOfMemoryError "+heap+" -cp /usr/share/fill Fill /need/jvm"))
}

func followingHeapIsRescued(t *testing.T, d *database) {
	d.upWithPolicy("", append(d.sourceFlags(), "--kubernetes")...)
	d.startAgent()
	d.createJVM(256, "-XX:MaxRAMPercentage=50")
	crashed := d.first("the JVM exits", func(p pod) bool {
		return p.container("db").RestartCount > 0 || p.container("db").State.Terminated != nil
	})
	d.first("the pod is patched", func(p pod) bool { return p.limit() > 256 })
	p := d.awaitPod("the JVM holds its data", func(p pod) bool {
		started := p.container("db").State.Running
		return started != nil && d.cgroup(p, "db").used >= 150 && time.Since(started.StartedAt.Time) > 45*time.Second
	})
	measured(t, fmt.Sprintf("first exit to the start that lasts, with %dMi", p.limit()), p.container("db").State.Running.StartedAt.Sub(crashed.seen), 3*time.Minute)
	require.Zero(t, d.cgroup(p, "db").kills)
}

func fixedHeapIsNamed(t *testing.T, d *database) {
	d.upWithPolicy("")
	d.createJVM(512, "-Xmx128m")
	d.awaitPod("the pod runs", pod.isRunning)
	d.seed(512, 127, 0)
	await(t, "status names the setting", func() bool { return d.problem("`-Xmx` is 128 MiB") != "" })
	t.Log(d.problem("-Xmx"))
	d.startAgent()
	restarts := d.pods.live()[0].container("db").RestartCount
	d.awaitPod("it exits again", func(p pod) bool { return p.container("db").RestartCount > restarts && !p.isRunning() })
	require.EqualValues(t, 512<<20, d.evaluate().GetRecommended().GetMemoryBytes())
	require.Equal(t, []int{512}, d.limits())
}
