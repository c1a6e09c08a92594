package teamview_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	columns = "{.status.size} {.status.recommended} {.status.state} {.status.message}"
	names   = "{.items[*].metadata.name}"
	owner   = "{.metadata.ownerReferences[*]['apiVersion','uid']}"

	observing = "1/4Gi 500m/1Gi Observing It uses 800Mi."
)

func TestPlainManifestsHaveTheCRDOfTheChart(t *testing.T) {
	require.Equal(t, doctest.Read(t, crdFile), doctest.Read(t, "examples/kubernetes/base/sizings.yaml"))
}

func TestEachWorkloadOwnsOneSizing(t *testing.T) {
	l := newLab(t)
	l.Create("/api/v1/namespaces/"+l.Namespace+"/pods", `
apiVersion: v1
kind: Pod
metadata: {name: db-1, ownerReferences: [{apiVersion: example.com/v2, kind: Database, name: db, uid: custom, controller: true}]}
spec: {`+podSpec+`}`)
	l.Create("/api/v1/namespaces/"+l.Namespace+"/replicationcontrollers", `
apiVersion: v1
kind: ReplicationController
metadata: {name: db-1, ownerReferences: [{apiVersion: apps.openshift.io/v1, kind: DeploymentConfig, name: db, uid: real, controller: true}]}
spec: {template: {metadata: {labels: {a: b}}, spec: {`+podSpec+`}}}`)
	deployment, set, job := l.workload("Deployment", "db"), l.workload("StatefulSet", "db"), l.workload("CronJob", "db")
	long := strings.Repeat("x", 235) + "." + strings.Repeat("x", 16)
	l.say(deployment, set, l.recommendation("CronJob", "db", ""), l.recommendation("Database", "db", ""),
		l.recommendation("DeploymentConfig", "db", "made up"), l.workload("ReplicaSet", long+"a"), l.workload("ReplicaSet", long+"b"))
	l.start(l.reporter("one"))

	l.await("db-deployment", owner, "apps/v1 "+deployment.GetWorkload().GetUid())
	l.await("db-statefulset", owner, "apps/v1 "+set.GetWorkload().GetUid())
	l.await("db-cronjob", owner, "batch/v1 "+job.GetWorkload().GetUid())
	l.await("db-database", owner, "example.com/v2 custom")
	l.await("db-deploymentconfig", owner, "apps.openshift.io/v1 real")
	l.await("", "{range .items[*]}{.status.state}{end}", strings.Repeat("Observing", 7))
	l.await("db-deployment", "{.metadata.labels}{.metadata.annotations}", `{"tidemark.dev/writer":"one"}`)

	l.delete(l.path("apps/v1", "deployments/db"))
	again := l.workload("Deployment", "db")
	l.say(again)
	l.await("db-deployment", owner, "apps/v1 "+again.GetWorkload().GetUid())
}

func TestSizingBelongsToTheWorkloadOfItsGroup(t *testing.T) {
	l := newLab(t)
	for _, name := range []string{"db", "alone"} {
		l.Create("/api/v1/namespaces/"+l.Namespace+"/pods", `
apiVersion: v1
kind: Pod
metadata: {name: `+name+`, ownerReferences: [{apiVersion: apps.kruise.io/v1, kind: StatefulSet, name: `+name+`, uid: `+name+`, controller: true}]}
spec: {`+podSpec+`}`)
	}
	set, alone := l.workload("StatefulSet", "db"), l.recommendation("StatefulSet.apps.kruise.io", "alone", "alone")
	alone.Service = "prod/alone"
	l.say(set, alone, l.recommendation("StatefulSet.apps.kruise.io", "db", "db"))
	l.start(l.reporter("one"))
	l.await("alone-statefulset", owner, "apps.kruise.io/v1 alone")
	l.await("db-statefulset", owner, "apps/v1 "+set.GetWorkload().GetUid())
	l.await("db-statefulset.apps.kruise.io", owner, "apps.kruise.io/v1 db")
}

func TestSizingFollowsItsContainers(t *testing.T) {
	l := newLab(t)
	l.start(l.reporter("one"))
	web := l.workload("Deployment", "web")
	agent := sidecarOf(web, "agent")
	web.Provisional, web.SizesReplicas = &tidemarkv1.Size{CpuMillis: 100, MemoryBytes: 128 << 20}, new(true)
	web.CurrentLimits = &tidemarkv1.Limits{MemoryBytes: 8 << 30}
	web.LastChange = &tidemarkv1.LastChange{ChangeTime: &timestamppb.Timestamp{Seconds: 60}, Sentence: "Raised."}
	l.say(agent, web)
	l.await("web-deployment", columns, "1/4Gi ~100m/128Mi Observing Container app: It uses 800Mi.")
	assert.JSONEq(t, `{
		"name": "app", "service": "prod/Deployment-web", "state": "Observing", "message": "It uses 800Mi.",
		"mode": {"cpu": "observe-only", "memory": "observe-only"},
		"current": {"requests": {"cpu": "1", "memory": "4Gi"}, "limits": {"memory": "8Gi"}, "replicas": 2},
		"recommended": {"requests": {"cpu": "500m", "memory": "1Gi"}, "replicas": 2},
		"estimate": {"requests": {"cpu": "100m", "memory": "128Mi"}},
		"lastChange": {"time": "1970-01-01T00:01:00Z", "message": "Raised."}}`, l.read(l.sizing("web-deployment"), "{.status.containers[0]}"))

	l.say(blocked(agent, "It is on hold."))
	l.await("web-deployment", `{.status.conditions[?(@.status=="True")]['type','message']}`, "RescueBlocked Container agent: It is on hold.")
	l.remove(agent)
	l.await("web-deployment", columns, "1/4Gi ~100m/128Mi Observing It uses 800Mi.")
	l.remove(web)
	l.await("", names, "")
}

func TestOnlyWhatAPersonWouldNoticeIsWritten(t *testing.T) {
	l := newLab(t)
	l.start(l.reporter("one"))
	type r = tidemarkv1.Recommendation
	lend := func(r *r) {
		lasting := &tidemarkv1.Cpu{RequestMillis: 1000}
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting, Target: lasting, Recommended: &tidemarkv1.Cpu{RequestMillis: 500}}
		r.Current.CpuMillis, r.Target.CpuMillis, r.Recommended.CpuMillis = 2000, 3000, 3000
		r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true, Urgent: true}}
		r.Summary = &tidemarkv1.Summary{State: "Resizing", Sentence: "Raising CPU."}
	}
	for name, test := range map[string]struct {
		change func(*r)
		writes int
	}{
		"jitter":     {func(r *r) { r.Recommended.CpuMillis, r.Summary.Sentence = 540, "It uses 812Mi." }, 0},
		"autoscaler": {func(r *r) { r.Current.Replicas, r.Recommended.Replicas = 9, 9 }, 0},
		"live":       {func(r *r) { lend(r); r.Reasons = []*tidemarkv1.Reason{{Code: reason.FollowsLoad}} }, 0},
		"surge":      {lend, 1},
		"routine": {func(r *r) {
			r.Current.MemoryBytes, r.Summary.State = 4000<<20, "Resizing"
			r.Reasons = []*tidemarkv1.Reason{{Code: reason.FollowsUsage}, {Code: reason.Routine}}
		}, 0},
		"day":    {func(r *r) { r.Recommended.MemoryBytes, r.ManifestMemoryBytes = 512<<20, 1<<30 }, 0},
		"growth": {func(r *r) { r.Recommended.CpuMillis = 600 }, 1},
		"resize": {func(r *r) { r.Current.CpuMillis = 1001 }, 1},
		"mode":   {func(r *r) { r.Modes.Cpu = tidemarkv1.Mode_MODE_OFF }, 1},
		"state":  {func(r *r) { r.Summary.State = "Held" }, 1},
		"words":  {func(r *r) { r.Summary.Sentence = "It needs 800Mi." }, 1},
		"advice": {func(r *r) { r.Advice = []*tidemarkv1.Advice{{Kind: "HEAP", Setting: "-Xmx", Sentence: "Lower it."}} }, 1},
		"setting": {func(r *r) {
			r.Recommended.CpuMillis, r.Labels = 510, map[string]string{string(labelname.OnWorkload) + "min-cpu": "510m"}
		}, 1},
	} {
		recommendation := l.workload("Deployment", name)
		l.say(recommendation)
		l.settle()
		l.takeWrites("")
		test.change(recommendation)
		l.say(recommendation)
		l.settle()
		assert.Len(t, l.takeWrites(name+"-deployment"), test.writes, name)
	}
	l.await("advice-deployment", "{.status.containers[0].advice[0].setting}", "-Xmx")
}

// heldBody hands on what it has read only while nobody holds a lock.
type heldBody struct {
	io.ReadCloser

	lock *sync.RWMutex
}

func (b heldBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.lock.RLock()
	defer b.lock.RUnlock()
	return n, err
}

func TestWriteIsNotRepeatedWhileTheWatchIsBehind(t *testing.T) {
	l := newLab(t)
	reporter, web := l.reporter("one"), l.workload("Deployment", "web")
	var watchLock sync.RWMutex
	reporter.Cluster.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(r)
			if err == nil && r.URL.Query().Has("watch") {
				response.Body = heldBody{response.Body, &watchLock}
			}
			return response, err
		})
	})
	l.say(web)
	l.start(reporter)
	l.settle()
	l.settle() // The watch has now brought all that the first one has waited for.
	l.takeWrites("")

	watchLock.Lock()
	release := sync.OnceFunc(watchLock.Unlock)
	defer release()
	web.Summary.State = "Held"
	l.say(web)
	l.await("web-deployment", "{.status.state}", "Held")
	web.Summary.State = "Resizing"
	l.say(web, l.workload("Deployment", "later"))
	l.await("later-deployment", "{.status.state}", "Observing")
	assert.Len(t, l.takeWrites("web-deployment"), 1)

	release()
	l.await("web-deployment", "{.status.state}", "Resizing")
}

// A policy engine may undo a write. The Sizing then keeps its version, as in a dry run, so the watch has nothing to show.
func TestWriteThatChangesNothingDoesNotHoldUpTheNext(t *testing.T) {
	l := newLab(t)
	reporter, web := l.reporter("one"), l.workload("Deployment", "web")
	var undoesNextWrite atomic.Bool
	reporter.Cluster.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/web-deployment/status") && undoesNextWrite.Swap(false) {
				r = r.Clone(r.Context())
				r.URL.RawQuery += "&dryRun=All"
			}
			return next.RoundTrip(r)
		})
	})
	l.say(web)
	l.start(reporter)
	l.await("web-deployment", "{.status.state}", "Observing")

	undoesNextWrite.Store(true)
	web.Summary.State = "Held"
	l.say(web)
	require.Eventually(t, func() bool { return !undoesNextWrite.Load() }, kubetest.Patience, 10*time.Millisecond)
	web.Summary.State = "Resizing"
	l.say(web)
	l.await("web-deployment", "{.status.state}", "Resizing")
}

func TestStartWritesOnlyWhatHasChangedMeanwhile(t *testing.T) {
	l := newLab(t)
	web, gone := l.workload("Deployment", "web"), l.workload("Deployment", "gone")
	l.say(web, sidecarOf(web, "log"), l.workload("StatefulSet", "web"), gone)
	stop := l.start(l.reporter("one"))
	l.settle()
	stop()
	l.takeWrites("")

	l.beforeSync = func() { time.Sleep(3 * time.Second) }
	web.Recommended.CpuMillis += 20
	l.say(web)
	l.remove(gone)
	l.start(l.reporter("one"))
	l.await("", names, "marker-deployment web-deployment web-statefulset")
	l.settle()
	assert.Empty(t, l.takeWrites("web"))
}

func TestSizingSaysWhenItsWriterLastConfirmedIt(t *testing.T) {
	l := newLab(t)
	l.say(l.workload("Deployment", "web"))
	stop := l.start(l.reporter("one"))
	l.await("web-deployment", columns, observing)
	path := l.sizing("web-deployment")
	for _, age := range []time.Duration{8 * time.Hour, -24 * time.Hour} {
		stop()
		then := time.Now().Add(-age).UTC().Format(time.RFC3339)
		patch := l.Client.AppsV1().RESTClient().Patch(types.MergePatchType).AbsPath(path+"/status").Param("fieldManager", "tidemark")
		require.NoError(t, patch.Body([]byte(`{"status": {"checkTime": "`+then+`"}}`)).Do(t.Context()).Error())
		stop = l.start(l.reporter("one"))
		l.Eventually(func(c *assert.CollectT) {
			checked, err := time.Parse(time.RFC3339, l.read(path, "{.status.checkTime}"))
			require.NoError(c, err)
			assert.WithinDuration(c, time.Now(), checked, time.Hour)
		})
	}
}

func TestEditsAreOverwritten(t *testing.T) {
	l := newLab(t)
	web, path := l.workload("Deployment", "web"), l.sizing("web-deployment")
	l.say(web)
	l.start(l.reporter("one"))
	l.await("web-deployment", columns, observing)
	const all = columns + owner + "{.metadata.labels}{.status.containers}"
	before := l.read(path, all)
	for _, edit := range []struct{ subresource, operation string }{
		{"/status", `"op": "replace", "path": "/status/containers/0/recommended/requests/cpu", "value": "501m"`},
		{"/status", `"op": "replace", "path": "/status/containers/0/current/requests/cpu", "value": 7`},
		{"/status", `"op": "remove", "path": "/status/message"`},
		{"", `"op": "remove", "path": "/metadata/ownerReferences"`},
		{"", `"op": "remove", "path": "/metadata/labels"`},
	} {
		patch := l.Client.AppsV1().RESTClient().Patch(types.JSONPatchType).AbsPath(path + edit.subresource)
		require.NoError(t, patch.Body([]byte("[{"+edit.operation+"}]")).Do(t.Context()).Error())
		l.await("web-deployment", all, before)
	}
	l.delete(path)
	l.await("web-deployment", all, before)
}

func TestNothingOfAnotherTenantOrClusterIsShown(t *testing.T) {
	l := newLab(t)
	l.start(l.reporter("one"))
	for name, change := range map[string]func(*tidemarkv1.Recommendation){
		"named-cluster":   func(r *tidemarkv1.Recommendation) { r.Workload.Cluster = "eu" },
		"unnamed-cluster": func(r *tidemarkv1.Recommendation) { r.Workload.Uid = "other" },
		"namespace":       func(r *tidemarkv1.Recommendation) { r.Workload.Namespace = "default" },
		"out-of-scope":    func(r *tidemarkv1.Recommendation) { r.Workload = model.HideWorkload(r).GetWorkload() },
		"taken":           func(r *tidemarkv1.Recommendation) { r.Reasons = []*tidemarkv1.Reason{{Code: reason.WorkloadTaken}} },
		"absent":          func(r *tidemarkv1.Recommendation) { r.Workload.Name = "nobody" },
		"no-workload":     func(r *tidemarkv1.Recommendation) { r.Workload = nil },
	} {
		r := blocked(l.workload("Deployment", name), name)
		change(r)
		l.say(r)
	}
	web := blocked(l.workload("Deployment", "web"), "own")
	namesake := sidecarOf(web, "foreign")
	namesake.Workload.Uid = "other"
	l.say(namesake, web)
	l.settle()
	assert.Equal(t, "marker-deployment web-deployment app app", l.read(l.sizing(""), names+" {.items[*].status.containers[*].name}"))
	l.Eventually(func(t *assert.CollectT) { assert.Equal(t, []string{"own"}, l.events(t, "type=Warning")) })
}

func TestSecondInstallationWaitsUntilTheFirstIsGone(t *testing.T) {
	first := newLab(t)
	web := first.workload("Deployment", "web")
	first.say(web, first.workload("Deployment", "only-first"))
	stop := first.start(first.reporter("one"))
	first.settle()

	second := newServerIn(first.Lab)
	web.Summary.State = "Sized"
	second.say(web)
	reporter := second.reporter("two")
	second.start(reporter)
	second.Eventually(func(t *assert.CollectT) {
		assert.Contains(t, reporter.Monitor.State().String(), "the installation one writes it")
	})
	assert.Equal(t, []string{"PATCH " + first.sizing("web-deployment")}, slices.Compact(second.takeWrites("")), "it has only asked")

	stop()
	second.await("web-deployment", "{.status.state} {.metadata.labels.*}{.metadata.annotations.*}", "Sized two")
	second.Eventually(func(t *assert.CollectT) { assert.Empty(t, reporter.Monitor.State().GetWarnings()) })
}

func TestReplicasOfOneInstallationComeToRest(t *testing.T) {
	l := newLab(t)
	l.start(l.reporter("one"))
	l.start(l.reporter("one"))
	web := l.workload("Deployment", "web")
	l.say(web)
	l.await("web-deployment", columns, observing)
	version := l.read(l.sizing("web-deployment"), "{.metadata.resourceVersion}")
	l.settle()
	l.delete(l.sizing("marker-deployment")) // It returns after they have looked at each other's earlier writes.
	l.await("marker-deployment", columns, observing)
	assert.Equal(t, version, l.read(l.sizing("web-deployment"), "{.metadata.resourceVersion}"))
}

func TestRescueGoesBeforeTheSizingsThatWait(t *testing.T) {
	l := newLab(t)
	l.gate = make(chan struct{})
	l.start(l.reporter("one"))
	var last *tidemarkv1.Recommendation
	for i := range 30 {
		last = l.workload("ReplicaSet", fmt.Sprint("web-", i))
		l.say(last)
	}
	last.Adjustments = []*tidemarkv1.Adjustment{{Resource: "memory", Urgent: true}}
	l.say(last, blocked(l.workload("Deployment", "held"), "It is on hold."))
	l.Eventually(func(t *assert.CollectT) { assert.Len(t, l.events(t, "type=Warning"), 1) }) // It has heard of all.
	close(l.gate)
	l.settle()
	assert.Contains(t, l.takeWrites("/status")[:3], "PUT "+l.sizing("web-29-replicaset/status"))
}

func TestMissingRightsAreNamedAndUsedOnceTheyCome(t *testing.T) {
	l := newLab(t)
	grant := func(name, rule string) {
		const version = "rbac.authorization.k8s.io/v1"
		head := "apiVersion: " + version + "\nmetadata: {name: " + name + "}\n"
		l.Create(l.path(version, "roles"), head+"kind: Role\nrules: [{apiGroups: ['*'], "+rule+"}]")
		l.Create(l.path(version, "rolebindings"), head+"kind: RoleBinding\nsubjects: [{kind: User, name: source}]\nroleRef: {kind: Role, name: "+name+"}")
	}
	grant("events", "resources: [events], verbs: [create]")
	l.say(blocked(l.workload("Deployment", "web"), "It is on hold."))
	reporter := l.reporter("one")
	reporter.Cluster.Impersonate.UserName = "source"
	l.start(reporter)
	for i, step := range []struct{ warning, rule string }{
		{"may not list and watch sizings.tidemark.dev", "resources: [sizings], verbs: [list, watch, create]"},
		{`cannot list resource "deployments"`, "resources: [deployments], verbs: [list]"},
		{`cannot update resource "sizings/status"`, "resources: [sizings/status], verbs: [update]"},
	} {
		l.Eventually(func(t *assert.CollectT) {
			assert.Contains(t, fmt.Sprint(reporter.Monitor.State().GetWarnings()), step.warning)
			assert.Len(t, l.events(t, "type=Warning"), 1)
		})
		grant(fmt.Sprint("step-", i), step.rule)
	}
	l.await("web-deployment", "{.status.state}", "Held")
	l.Eventually(func(t *assert.CollectT) { assert.Empty(t, reporter.Monitor.State().GetWarnings()) })
}

func TestSizingOfADaemonSetHasItsNodePools(t *testing.T) {
	l := newLab(t)
	l.start(l.reporter("one"))
	whole := l.workload("DaemonSet", "logs")
	whole.Summary = &tidemarkv1.Summary{State: "Observing", Code: "SIZED_ELSEWHERE", Sentence: "Each node pool has a size of its own."}
	pool := l.recommendation("DaemonSet", "logs", whole.GetWorkload().GetUid())
	pool.Service, pool.Labels = whole.GetService()+"@batch", map[string]string{"tidemark.dev/node-pool": "batch"}
	l.say(whole, pool)
	l.await("logs-daemonset", columns, "1/4Gi 500m/1Gi Observing Container app@batch: It uses 800Mi.")
}
