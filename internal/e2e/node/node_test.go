//go:build linux

package node

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var (
	toolsDir         = flag.String("tools", "", "directory that testdata/build.sh has filled")
	kubelet          = flag.String("kubelet", "", "binary of the current kubelet, in a directory bin with its control plane")
	logsDir          = flag.String("logs", "", "directory for the logs")
	keepLogs         = flag.Bool("keep", false, "keep the logs even if all scenarios pass")
	binary           = flag.String("tidemark", "", "binary to test")
	kubeStateMetrics = flag.String("kube-state-metrics", "", "binary of kube-state-metrics")
	databasesDir     = flag.String("databases", "", "directory that testdata/databases.sh has filled")
	exportersDir     = flag.String("exporters", "", "directory with MongoDB, and the exporters that Debian lacks")
	together         = flag.Int("together", 3, "how many scenarios share the node")
)

func TestNode(t *testing.T) {
	testenv.Only(t, "node")
	drives := createSharedDrives(t)
	c := startCluster(t, currentRelease(), "", drives...)
	c.kubectl(t, "", "create", "namespace", "tidemark")
	run := func(name string, test func(*testing.T, *scenario)) {
		t.Run(name, func(t *testing.T) { test(t, newScenario(t, c, name)) })
	}

	run("redis-killed-twice", killedRedisIsPatchedAtOnce)

	// Unlike t.Parallel, this starts them in order: the longest first.
	var shared errgroup.Group
	shared.SetLimit(*together)
	share := func(name string, test func(*testing.T, *scenario)) {
		shared.Go(func() error {
			run(name, test)
			return nil
		})
	}
	share("redis-grows", growingRedisIsNeverKilled)
	share("prometheus-only", prometheusAloneRescuesCrashLoop)
	share("crash-loop", crashLoopIsRescued)
	share("crash-loop-fast", fastCrashLoopIsRescued)
	share("leak", leakStopsAtEightTimes)
	share("successor", successorStartsAtNewSize)
	share("no-webhook", successorIsResizedWithoutWebhook)
	share("resized-while-down", resizeWhileDownReachesCgroup)
	share("scale-down", replicasScaleDownOneAtATime)
	share("scale-down-of-request", limitStaysInAScaleDown)
	share("sidecar", onlyKilledSidecarGetsMore)
	share("burstable", burstableLimitStaysModest)
	share("no-requests", missingRequestsAreExplained)
	require.NoError(t, shared.Wait())

	run("packed-burstable", burstableIsRescuedOnAFullNode)
	run("packed-down", replicaThatIsDownRunsOnceThereIsRoom)
	run("packed-lent", lentCPUReturnsForAPendingPod)
	run("both-sources", killCountsOnceWithBothSources) // alone, because it watches all namespaces
	run("move", func(t *testing.T, s *scenario) { replicaThatIsDownMovesWithItsData(t, s, drives) })
	run("child-killed", killOfChildProcessCounts) // last, because it reconfigures the kubelet
}

func killedRedisIsPatchedAtOnce(t *testing.T, s *scenario) {
	// Scrapes that saw Redis filling up would raise its limit before the kill.
	s.upKubernetes("--scrape-interval=2m")
	s.startAgent()
	db := s.runRedis(128)
	limit, data := 128, 0
	for _, kill := range []string{"first kill", "second kill"} {
		before := s.awaitPod("the pod runs with its size", func(p pod) bool { return p.isRunning() && !p.isResizing() })
		require.Error(t, db.fill(data, limit+8), "more data than the limit kill Redis")
		data = limit + 8

		shown := s.first("the API server shows the kill", func(p pod) bool { return p.showsKillOf(before.container("db").ContainerID) })
		patched := s.first("the pod is patched", func(p pod) bool { return p.limit() > limit })
		measured(t, kill+" to patch", patched.seen.Sub(shown.seen), 2*time.Second)

		var after pod
		after, limit = s.awaitLimitAbove(limit)
		measured(t, fmt.Sprintf("%s to running with %dMi", kill, limit), time.Since(shown.seen), patience)
		require.Equal(t, before.UID, after.UID, "it is resized in place")
		db.connect()
		require.NoError(t, db.fill(0, data))
		db.requireHolds(data)
	}
	require.EqualValues(t, 2, s.awaitPod("the pod runs", pod.isRunning).container("db").RestartCount)
}

func growingRedisIsNeverKilled(t *testing.T, s *scenario) {
	const limit, from, to, duration = 128, 80, 192, 6 * time.Minute
	s.upKubernetes()
	s.startAgent()
	db := s.runRedis(limit)
	require.NoError(t, db.fill(0, from))
	tick := time.Tick(duration / (to - from))
	leastFree := limit
	for data := from; data < to; data++ {
		<-tick
		require.NoError(t, db.fill(data, data+1))
		group := db.requireHolds(data + 1)
		leastFree = min(leastFree, group.limit-group.used)
	}
	group := db.requireHolds(to)
	t.Logf("measured: limit %dMi at the end, never less than %dMi free", group.limit, leastFree)
	require.Zero(t, group.kills)
	require.LessOrEqual(t, group.limit, 2*limit)
	s.mustTidemark("status")
}

func crashLoopIsRescued(t *testing.T, s *scenario) {
	s.upKubernetes()
	s.startAgent()
	requireRescue(t, s, 128, 3*time.Minute)
	requireInPlace(t, s)
}

// This container dies before anybody has seen it run.
func fastCrashLoopIsRescued(t *testing.T, s *scenario) {
	s.upKubernetes("--policy", writeFile(t, s.dir, "policy.yaml", "defaults: {"+smallSteps+"}"))
	s.startAgent()
	requireRescue(t, s, 8, 3*time.Minute)
	requireInPlace(t, s)
}

// smallSteps are the fields of a policy for a container of a few MiB.
const smallSteps = "min: {memory: 4Mi}, step: {memory: 4Mi}"

func prometheusAloneRescuesCrashLoop(t *testing.T, s *scenario) {
	s.up("--prometheus-url", s.cluster.startPrometheus(t))
	s.startAgent()
	requireRescue(t, s, 128, 2*patience) // each raise waits for several scrapes
}

func killCountsOnceWithBothSources(t *testing.T, s *scenario) {
	s.apply(s.example("source-rbac.yaml"))
	s.up("--kubernetes", s.kubeconfigFlag("source"), "--prometheus-url", s.cluster.startPrometheus(t))
	s.startAgent()
	raised, limit := raiseByKill(s, "StatefulSet")
	time.Sleep(time.Minute) // for Prometheus to see the kill, beside the new limit

	var answer tidemarkv1.Recommendation
	await(t, "Prometheus has given usage", func() bool {
		require.NoError(t, protojson.Unmarshal([]byte(s.mustTidemark("evaluate", s.service, "--output=json")), &answer))
		return answer.GetDataTime() != nil
	})
	require.EqualValues(t, limit<<20, answer.GetTargetLimits().GetMemoryBytes())
	require.Equal(t, limit, s.cgroup(raised, "db").limit)
	require.NotEmpty(t, answer.GetWorkload().GetUid(), "the size is from the Kubernetes source")
	s.mustTidemark("status")
}

// requireRescue creates a pod that needs three times its limit to start.
func requireRescue(t *testing.T, s *scenario, limit int, within time.Duration) {
	created := time.Now()
	s.create("StatefulSet", 1, hog("db", 3*limit, memory(limit, limit)))
	s.first("the pod is patched", func(p pod) bool { return p.limit() > limit })
	since, got := s.awaitHolds("db", 3*limit)
	measured(t, fmt.Sprintf("creation to running with %dMi", got), since.Sub(created), within)
}

// requireInPlace checks that the scenario's only pod has been neither replaced nor repaired.
func requireInPlace(t *testing.T, s *scenario) {
	versions := s.pods.all()
	for _, p := range versions {
		require.Equal(t, versions[0].UID, p.UID, "it is resized in place")
	}
	require.NotContains(t, s.eventReasons(), "Nudged", "this kubelet needs no repair")
}

func leakStopsAtEightTimes(t *testing.T, s *scenario) {
	const limit = 64
	s.upKubernetes()
	s.startAgent()
	created := time.Now()
	s.create("StatefulSet", 1, hog("db", 100*limit, memory(limit, limit)))
	s.awaitPod("it has used up eight times its limit", func(p pod) bool { return p.limit() >= 8*limit && s.peak(p) >= 8*limit })
	await(t, "the service is LIMITED", func() bool { return strings.Contains(s.mustTidemark("list", "--state=LIMITED"), s.service) })
	await(t, "status fails and names the service", func() bool {
		_, err := s.tidemark("status")
		return err != nil && strings.Contains(err.Error(), s.service)
	})
	measured(t, "creation to LIMITED in status", time.Since(created), 2*patience)
	t.Log(s.status().Problems)

	restarts := s.awaitPod("it is down", func(p pod) bool { return !p.isRunning() }).container("db").RestartCount
	s.awaitPod("it is killed once more", func(p pod) bool { return !p.isRunning() && p.container("db").RestartCount > restarts })
	time.Sleep(5 * time.Second) // for a patch that must not come
	for _, p := range s.pods.all() {
		require.LessOrEqual(t, p.limit(), 8*limit)
	}
}

func onlyKilledSidecarGetsMore(t *testing.T, s *scenario) {
	s.upKubernetes()
	s.startAgent()
	before := s.run("StatefulSet", hog("db", 60, memory(256, 256)), hog("proxy", 20, memory(128, 128)))
	begin := time.Now()
	s.need("proxy", 150)
	since, limit := s.awaitHolds("proxy", 150)
	measured(t, fmt.Sprintf("need to running with %dMi", limit), since.Sub(begin), patience)
	require.Equal(t, 256, s.cgroup(before, "db").limit, "the neighbour runs on with its limit")
	for _, p := range s.pods.all() {
		require.Equal(t, 256, p.request())
		require.Equal(t, 256, p.limit())
	}
	require.Contains(t, s.mustTidemark("list"), s.service+":proxy")

	// The pod's cgroup has to hold both at once.
	s.need("proxy", limit-24)
	s.need("db", 224)
	s.awaitHolds("db", 224)
	require.GreaterOrEqual(t, s.cgroup(before, "db").used, 224)
	s.awaitHolds("proxy", limit-24)
}

func burstableLimitStaysModest(t *testing.T, s *scenario) {
	s.upKubernetes("--period=10s") // a limit that feeds on itself grows with each evaluation
	s.startAgent()
	s.run("Deployment", hog("db", 400, memory(64, 512)))
	s.awaitHolds("db", 400)
	s.need("db.once", 600)
	s.awaitLimitAbove(512)
	s.awaitPod("the request covers the usage", func(p pod) bool { return p.request() >= 400 })
	time.Sleep(30 * time.Second)
	p, limit := s.awaitLimitAbove(512)
	t.Logf("measured: request %dMi, limit %dMi", p.request(), limit)
	require.NotZero(t, s.cgroup(p, "db").kills)
	require.Less(t, max(limit, p.limit()), 800)
}

// raiseByKill runs a pod of 128Mi, has it killed once, and waits until it has more.
func raiseByKill(s *scenario, kind string) (p pod, limit int) {
	s.run(kind, hog("db", 20, memory(128, 128)))
	begin := time.Now()
	s.need("db.once", 400)
	p, limit = s.awaitLimitAbove(128)
	measured(s.t, fmt.Sprintf("need to running with %dMi", limit), time.Since(begin), patience)
	return p, limit
}

func successorStartsAtNewSize(t *testing.T, s *scenario) {
	s.upKubernetes()
	stopAgent := s.startAgent()
	raised, limit := raiseByKill(s, "Deployment")

	s.need("db", 150)
	require.Equal(t, limit, s.replace(raised).limit())
	s.awaitHolds("db", 150)
	successor := s.awaitPod("the successor runs", pod.isRunning)
	require.Zero(t, s.cgroup(successor, "db").kills)
	require.Equal(t, "128Mi", s.kubectl("get", "deployment/db", "--output=jsonpath={.spec.template.spec.containers[0].resources.limits.memory}"))

	stopAgent()
	s.need("db", 20)
	begin := time.Now()
	s.replace(successor)
	since, _ := s.awaitHolds("db", 20)
	measured(t, "pod deletion to running successor, agent down", since.Sub(begin), patience)

	require.True(t, s.isListed())
	begin = time.Now()
	s.kubectl("delete", "deployment/db")
	await(t, "the service leaves the list", func() bool { return !s.isListed() })
	measured(t, "workload deletion to leaving the list", time.Since(begin), time.Minute)
}

func successorIsResizedWithoutWebhook(t *testing.T, s *scenario) {
	s.upKubernetes()
	s.startAgentWithoutWebhook()
	raised, limit := raiseByKill(s, "StatefulSet")

	s.need("db", 150)
	created := s.replace(raised)
	require.Equal(t, 128, created.limit())
	patched := s.first("the successor is patched", func(p pod) bool { return p.UID == created.UID && p.limit() >= limit })
	measured(t, "successor's creation to patch", patched.seen.Sub(created.seen), 30*time.Second)
	since, got := s.awaitHolds("db", 150)
	measured(t, "successor's creation to running", since.Sub(created.seen), 3*time.Minute)
	require.Equal(t, limit, got)
	require.NotContains(t, s.mustTidemark("evaluate", s.service, "--output=json"), "MEMORY_FOLLOWS", "nobody has scaled it down")
}

func resizeWhileDownReachesCgroup(t *testing.T, s *scenario) {
	patched := resizeWhileDown(t, s)
	since, limit := s.awaitHolds("db", 150)
	measured(t, "patch to running", since.Sub(patched.seen), time.Minute)
	require.Equal(t, patched.limit(), limit)
	requireInPlace(t, s)
}

// resizeWhileDown has the agent raise a pod of 128Mi that needs 150Mi while its kubelet backs off. It returns the patched pod.
func resizeWhileDown(t *testing.T, s *scenario) pod {
	s.upKubernetes()
	s.run("StatefulSet", hog("db", 20, memory(128, 128)))
	s.need("db", 150)
	s.awaitPod("the kubelet backs off", func(p pod) bool { return !p.isRunning() && p.container("db").RestartCount >= 2 })
	s.startAgentWithoutWebhook() // so a new pod is no way out
	patched := s.first("the pod is patched", func(p pod) bool { return p.limit() > 128 })
	require.False(t, patched.isRunning())
	return patched
}

func limitStaysInAScaleDown(t *testing.T, s *scenario) {
	const limit, uses = 256, 40
	s.up()
	s.create("StatefulSet", 1, hog("db", uses, memory(limit, limit)))
	s.kubectl("annotate", "statefulset/db", "tidemark.dev/memory-setting=none")
	s.awaitPod("it runs", pod.isRunning)
	seedHistory(t, s, &tidemarkv1.Size{CpuMillis: 50, MemoryBytes: limit << 20, Replicas: 1}, uses, 0)
	s.startSource()
	s.startAgent()

	lowered := s.awaitPod("its kubelet has lowered its request", func(p pod) bool { return p.request() < limit && !p.isResizing() })
	require.Equal(t, cgroup{limit: limit, used: uses}, s.cgroup(lowered, "db"))
	require.Zero(t, lowered.container("db").RestartCount)
}

func replicasScaleDownOneAtATime(t *testing.T, s *scenario) {
	const replicas, limit, uses = 3, 256, 40
	s.up("--policy", writeFile(t, s.dir, "policy.yaml", "defaults: {limits: ratio}")) // By default, the limit would stay.
	s.create("StatefulSet", replicas, hog("db", uses, memory(limit, limit)))
	s.kubectl("annotate", "statefulset/db", "tidemark.dev/memory-setting=none")
	s.awaitPod("the last replica runs", func(p pod) bool { return p.Name == "db-2" && p.isRunning() })
	before := s.pods.live()
	seedHistory(t, s, &tidemarkv1.Size{CpuMillis: 50, MemoryBytes: limit << 20, Replicas: replicas}, uses, 0)
	s.startSource()
	s.startAgent()

	begin := s.first("a pod is patched", func(p pod) bool { return p.limit() < limit })
	for _, p := range before {
		await(t, p.Name+" has less", func() bool { return s.cgroup(p, "db").limit < limit })
	}
	measured(t, fmt.Sprintf("first patch to all replicas at %dMi", begin.limit()), time.Since(begin.seen), patience)
	for _, p := range before {
		require.Equal(t, cgroup{limit: begin.limit(), used: uses}, s.cgroup(p, "db"), "the first container of %s runs on", p.Name)
	}
	resizing := map[string]bool{}
	for _, p := range s.pods.all() {
		delete(resizing, p.Name)
		if p.isResizing() {
			require.Empty(t, resizing, "%s is resized while another pod is", p.Name)
			resizing[p.Name] = true
		}
	}

	optedOut := time.Now()
	s.kubectl("annotate", "statefulset/db", "tidemark.dev/opt-out=true")
	for _, p := range before {
		await(t, p.Name+" has its manifest's size in its first container", func() bool { return s.cgroup(p, "db").limit == limit })
	}
	measured(t, "opt-out to all replicas at their manifest's size", time.Since(optedOut), patience)
}

func (s *scenario) connect() *tidemark.Client {
	client, err := tidemark.NewClient(s.server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(s.t, err)
	s.t.Cleanup(func() { client.Close() })
	return client
}

func (s *scenario) writeSize(since time.Time, size *tidemarkv1.Size) {
	sizes, err := s.connect().WriteSizes(s.t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
		Service: s.service, ChangeTime: timestamppb.New(since), Size: size,
	}}})
	require.NoError(s.t, err)
	require.Empty(s.t, sizes.GetRejections())
}

// seedHistory writes a week of steady usage.
func seedHistory(t *testing.T, s *scenario, size *tidemarkv1.Size, uses, cache int64) {
	const slot = 10 * time.Minute
	begin := time.Now().Add(-7 * 24 * time.Hour).Truncate(slot)
	s.writeSize(begin, size)

	replicas, cpu := size.GetReplicas(), max(10, size.GetCpuMillis()*4/5)
	var slots []*tidemarkv1.UsageSlot
	for at := begin; time.Since(at) > slot; at = at.Add(slot) {
		slots = append(slots, &tidemarkv1.UsageSlot{
			Service: s.service, StartTime: timestamppb.New(at), MemoryBytes: uses << 20, MemoryReplicas: replicas,
			PageCacheBytes: new(cache << 20),
			CpuMillis:      cpu, CpuTotalMillis: int64(cpu * replicas), CpuReplicas: replicas,
		})
	}
	usage, err := s.connect().WriteUsage(t.Context(), &tidemarkv1.WriteUsageRequest{Slots: slots})
	require.NoError(t, err)
	require.Empty(t, usage.GetRejections())
}

func missingRequestsAreExplained(t *testing.T, s *scenario) {
	s.upKubernetes()
	s.startAgent()
	seedHistory(t, s, &tidemarkv1.Size{Replicas: 1}, 100, 0)
	before := s.run("Deployment", hog("db", 100, "{}"))
	s.awaitWorkload()
	var answer tidemarkv1.Recommendation
	require.NoError(t, protojson.Unmarshal([]byte(s.mustTidemark("get", s.service, "--output=json")), &answer))
	require.EqualValues(t, 128<<20, answer.GetRecommended().GetMemoryBytes())
	require.Contains(t, fmt.Sprint(answer.GetReasons()), "NO_REQUEST")
	time.Sleep(5 * time.Second) // for a change that must not come
	for _, p := range s.pods.all() {
		require.Equal(t, before.UID, p.UID)
		require.Empty(t, p.Spec.Containers[0].Resources.Requests)
	}
}

func killOfChildProcessCounts(t *testing.T, s *scenario) {
	s.cluster.setKubeletOption(t, "singleProcessOOMKill", "true")
	s.upKubernetes()
	s.startAgent()
	before := s.run("StatefulSet", hog("db", 20, memory(128, 128)))
	begin := time.Now()
	s.need("db.child", 400)
	_, limit := s.awaitLimitAbove(128)
	measured(t, fmt.Sprintf("need to a limit of %dMi", limit), time.Since(begin), patience)
	require.Equal(t, cgroup{limit: limit, used: 20, kills: 1}, s.cgroup(before, "db"), "only the child was killed")
	await(t, "the kill is a reason", func() bool {
		return strings.Contains(s.mustTidemark("get", s.service, "--output=json"), "KILLED_FOR_MEMORY")
	})
}
