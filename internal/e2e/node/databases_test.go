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
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// site is a node with real engines, and with drives for their data.
type site struct {
	*cluster
	drives map[string]chan string // unused devices of each kind, each with its own copy of the data
}

// startSite starts a node with drives of the given kinds.
func startSite(t *testing.T, kinds ...string) *site {
	s := &site{drives: map[string]chan string{}}
	drives := []string{"readonly=on,file=" + *databasesDir + "/programs.img"}
	for i, kind := range kinds {
		drives = append(drives, "snapshot=on,"+fmt.Sprintf(kind, *databasesDir))
		if s.drives[kind] == nil {
			s.drives[kind] = make(chan string, len(kinds))
		}
		s.drives[kind] <- fmt.Sprintf("/dev/vd%c", 'd'+i)
	}
	s.cluster = startCluster(t, currentRelease(), "", drives...)
	s.kubectl(t, "", "create", "namespace", "tidemark")
	s.mustShell(t, "mkdir /programs && mount -t ext4 -o ro /dev/vdc /programs")
	return s
}

// run runs a scenario whose database has a drive of the given kind.
func (s *site) run(t *testing.T, name, drive string, test func(*testing.T, *database)) {
	t.Run(name, func(t *testing.T) {
		scenario := newScenario(t, s.cluster, name)
		scenario.volumes = ", {name: programs, hostPath: {path: /programs}}"
		test(t, &database{scenario: scenario, drives: s.drives[drive]})
	})
}

// lrus are the kernel's two ways of choosing the pages to evict.
var lrus = []struct{ name, enabled string }{{"mglru", "y"}, {"classic", "n"}}

func (s *site) useLRU(t *testing.T, enabled string) {
	s.mustShell(t, "echo "+enabled+" >/sys/kernel/mm/lru_gen/enabled")
}

// TestDatabases judges by the engines' answers and their reads from disk. Queries a second are noisy on an emulated CPU, so a
// scenario that judges by them measures first what its database can serve.
func TestDatabases(t *testing.T) {
	testenv.Only(t, "databases")
	site := startSite(t, slices.Concat(slices.Repeat([]string{limitedDrive}, 15), slices.Repeat([]string{cloudDrive}, 5), []string{remoteDrive})...)

	var shared errgroup.Group
	shared.SetLimit(*together)
	run := func(name string, test func(*testing.T, *database)) { site.run(t, name, limitedDrive, test) }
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
	site.run(t, "cost-skewed", cloudDrive, skewedWritesAreRaisedWhileThatHelps)
	site.run(t, "cost-healthy", remoteDrive, healthyDatabaseIsNotRaised)
	site.run(t, "cost-mapped", cloudDrive, mappedFileIsRaised)
	site.run(t, "cost-direct", cloudDrive, smallPoolUnderDirectIOIsNamed)

	for _, lru := range lrus {
		site.useLRU(t, lru.enabled)
		// On a shared core and a drive without latency, the probe costs about 15 % of the time, which is just where thrashing begins.
		site.run(t, "postgres-probe-"+lru.name, cloudDrive, harmfulProbeIsUndone)
		// Its deadline includes warming the cache, which takes as long as its neighbours let it if it shares the core.
		run("postgres-grows-"+lru.name, growingHotSetIsFollowed)
		share("postgres-huge-"+lru.name, uselessRaisesStop)
		share("postgres-full-"+lru.name, fullCacheIsKept)
		share("postgres-small-"+lru.name, smallDatabaseShrinks)
		require.NoError(t, shared.Wait())
	}
	share("redis", redisIsHelpedOnlyIfItsSettingFollows)
	share("jvm-share", followingHeapIsRescued)
	share("jvm-fixed", fixedHeapIsNamed)
	share("jvm-restart", heapThatFailsAtALateRestartGetsItsMemoryBack)
	share("mariadb", untouchedPoolIsKept)
	require.NoError(t, shared.Wait())
	givingBack.Wait()
	run("postgres-neighbour", neighbourAboveItsRequestLeaves) // It fills the node.
}

// database is a scenario with a real engine.
type database struct {
	*scenario
	drives chan string
	port   string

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

// createOnDrive creates a container that mounts a drive itself. Its cache so ends with it, as that of a persistent volume does.
func (d *database) createOnDrive(limit int, script string) {
	d.create("StatefulSet", 1, d.container(limit, fmt.Sprintf("mkdir /data && busybox mount -t ext4 -o noatime %s /data && %s", <-d.drives, script)))
}

// createWithData creates a database that listens at d.port.
func (d *database) createWithData(limit int, command string) {
	d.port = <-d.cluster.podPorts
	d.createOnDrive(limit, fmt.Sprintf("rm -f /data/pg/postmaster.pid && echo db:x:999:999::/:/bin/sh >>/etc/passwd && "+
		"exec busybox su db -c 'exec %s --port=%s'", command, d.port))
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
	d.createMariaDB(1024, "--innodb-buffer-pool-size=320M")
	d.seed(1024, 165, 0)
	d.startAgent()
	p := d.awaitPod("it is scaled down", func(p pod) bool { return p.limit() < 1024 && !p.isResizing() })
	t.Logf("measured: 1024Mi to %dMi", p.limit())
	require.Equal(t, []int{1024, 512}, d.limits())

	rows, err := d.mariaDB("select count(filler) from test.t")
	require.NoError(t, err)
	require.Equal(t, "1000000\n", rows)
	require.Zero(t, d.cgroup(p, "db").kills)
}

// createJVM creates a JVM that needs 150 MiB of heap.
func (d *database) createJVM(limit int, heap string) {
	d.create("StatefulSet", 1, d.container(limit, "echo 150 >/need/jvm; exec java -Xint -XX:+UseSerialGC -XX:+ExitOnOutOfMemoryError "+heap+" -cp /usr/share/fill Fill /need/jvm"))
}

func followingHeapIsRescued(t *testing.T, d *database) {
	d.upWithAgent()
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

// Nothing in the pod shows the heap, and its exit looks like any crash.
func heapThatFailsAtALateRestartGetsItsMemoryBack(t *testing.T, d *database) {
	const before, lowered, week = 1024, 384, 7 * 24 * time.Hour
	d.upWithPolicy("")
	d.create("StatefulSet", 1, d.container(before, "echo 150 >/need/jvm; j=java; $j -Xint -XX:+UseSerialGC -cp /usr/share/fill Fill /need/jvm"))
	d.awaitPod("the JVM holds its data", func(p pod) bool { return d.cgroup(p, "db").used >= 150 })
	d.resize(lowered)
	d.writeSize(time.Now().Add(-2*week), &tidemarkv1.Size{CpuMillis: 50, MemoryBytes: before << 20, Replicas: 1})
	d.writeSize(time.Now().Add(-week), &tidemarkv1.Size{CpuMillis: 50, MemoryBytes: lowered << 20, Replicas: 1})
	d.startSource()
	d.startAgent()
	require.EqualValues(t, lowered<<20, d.evaluate().GetTarget().GetMemoryBytes())

	running := d.pods.live()[0]
	d.cluster.shell(t, fmt.Sprintf("echo 1 >%s/%s/cgroup.kill", running.cgroupDir(), strings.TrimPrefix(running.container("db").ContainerID, "containerd://")))
	failed := d.first("the new JVM fails", func(p pod) bool {
		return slices.ContainsFunc([]corev1.ContainerState{p.container("db").State, p.container("db").LastTerminationState}, func(s corev1.ContainerState) bool {
			return s.Terminated != nil && s.Terminated.ExitCode == 1
		})
	})
	patched := d.first("the pod is patched", func(p pod) bool { return p.seen.After(running.seen) && p.limit() == before })
	measured(t, "first failure of the JVM to the patch", patched.seen.Sub(failed.seen), 5*time.Second)
	d.awaitPod("the JVM holds its data again", func(p pod) bool { return d.cgroup(p, "db").used >= 150 && d.cgroup(p, "db").limit == before })
}
