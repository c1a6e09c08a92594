package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func raise(db *service)  { db.recommend(500, 2048, rolling) }
func lower(db *service)  { db.recommend(500, 512, rolling) }
func rescue(db *service) { db.rescue(1, 1100, 1280, rolling) }

func TestDecisions(t *testing.T) {
	quotaOfOtherPods := func(db *service) {
		quota := simcluster.NewQuota(db.namespace, "batch", simcluster.Size{MemoryRequest: 3072 * mi})
		quota.Spec.ScopeSelector = &corev1.ScopeSelector{MatchExpressions: []corev1.ScopedResourceSelectorRequirement{
			{ScopeName: corev1.ResourceQuotaScopePriorityClass, Operator: corev1.ScopeSelectorOpIn, Values: []string{"batch"}},
		}}
		db.create(quota)
	}
	pinsCPU := func(pod *corev1.Pod) string {
		if cpuOf(pod)[0] != 500 {
			return corev1.PodReasonInfeasible
		}
		return ""
	}
	for name, test := range map[string]struct {
		setup       func(*setup)
		change      func(*service)
		memory      []int64
		next        int64  // what a new pod gets
		reason      string // part of the last one
		disruptions int
	}{
		"a raise":      {nil, raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"a scale-down": {nil, lower, []int64{512, 512, 512}, 512, "", 0},

		"a quota is shared evenly":           {withQuota(3372), raise, []int64{1124, 1124, 1124}, 1124, "ResourceQuota team", 0},
		"a killed pod comes first":           {withQuota(3428), rescue, []int64{1074, 1280, 1074}, 1074, "ResourceQuota team", 0},
		"a LimitRange's maximum":             {func(c *setup) { c.most = 1200 }, rescue, []int64{1200, 1200, 1200}, 1200, "has a maximum of 1200Mi", 0},
		"a LimitRange's minimum":             {func(c *setup) { c.least = 700 }, lower, []int64{700, 700, 700}, 700, "has a minimum of 700Mi", 0},
		"a node is shared too":               {onNodes(3328), rescue, []int64{1024, 1280, 1024}, 1024, "the node node-0 has 3328Mi", 0},
		"the kubelet says what is free":      {func(c *setup) { c.nodes, c.hidden = []int64{2048, 2048, 2048}, 900 }, rescue, []int64{1148, 1148, 1148}, 1280, "has no room", 0},
		"a DaemonSet fits its smallest node": {all(ofKind(pods.DaemonSet), onNodes(4096, 1500, 4096)), raise, []int64{1500, 1500, 1500}, 1500, "node node-1", 0},
		"a quota of other pods":              {preparing(quotaOfOtherPods), raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"a quota admits only some replicas, so the others keep their size": {withQuota(4500), func(db *service) {
			db.recommend(500, 512, rolling).Target.Replicas = 6
		}, []int64{1024, 1024, 1024, 1024}, 1024, "it gets 4 replicas instead of 6", 0},
		"replicas stay until the others are large enough": {func(c *setup) { c.most = 1200 }, func(db *service) {
			db.recommend(500, 2048, rolling).Target.Replicas = 2
		}, []int64{1200, 1200, 1200}, 1200, "LimitRange range", 0},
		"a limit that is cut is named": {
			func(c *setup) { c.resources, c.most = resources(500, 0, 512, 1024), 1024 },
			func(db *service) { db.rescue(1, 1100, 640, none) },
			[]int64{640, 640, 640},
			640, "(limit 1Gi) of memory instead of 640Mi (limit 1280Mi)", 0,
		},

		"pods move to a larger node":     {onNodes(1500, 1500, 1500, 9000), raise, []int64{2048, 2048, 2048}, 2048, "", 3},
		"a deferred resize moves no pod": {refusing(corev1.PodReasonDeferred), raise, []int64{1024, 1024, 1024}, 1024, "has no room", 0},
		"memory goes alone where CPU cannot change": {
			func(c *setup) { c.kubelet.Refuse = pinsCPU },
			func(db *service) { db.recommend(900, 2048, none) },
			[]int64{2048, 2048, 2048},
			2048, "900m of cpu is not tried again", 0,
		},

		"an init container is a floor":     {func(c *setup) { c.initMemory = 800 }, lower, []int64{800, 800, 800}, 800, "init container init, so less would free nothing: lower", 0},
		"a derived setting is a floor":     {ofKind(mongo), lower, []int64{1024, 1024, 1024}, 1024, "derives wiredTigerCacheSizeGB", 0},
		"a primary is not deleted":         {ofKind(postgres), raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"a primary may be switched over":   {underPostgres, raise, []int64{2048, 2048, 2048}, 2048, "", 3},
		"a field that Argo CD owns stays":  {all(underPostgres, appliedBy("argocd-controller")), raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"the operator refuses less memory": {all(underPostgres, func(c *setup) { c.sharedBuffers = 900 }), lower, []int64{1024, 1024, 1024}, 1024, "shared_buffers", 0},
		"a broker's limit is not lowered in place": {
			ofKind(kafka), func(db *service) { db.recommend(500, 512, none) },
			[]int64{1024, 1024, 1024},
			1024, "the operator restarts a pod", 0,
		},
		"a broker's stuck resize is taken back": {
			all(ofKind(kafka), refusing(corev1.PodReasonDeferred)), func(db *service) { db.recommend(500, 2048, none) },
			[]int64{1024, 1024, 1024},
			1024, "the operator restarts such a pod", 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			test.change(db)
			db.run(2 * time.Minute)
			db.runLong(6 * time.Minute)
			require.Equal(t, test.memory, db.memory(), db.last.Reason)
			require.Equal(t, test.next, db.nextMemory())
			require.Contains(t, db.last.Reason, test.reason)
			require.Equal(t, test.disruptions, db.disruptions())
		})
	}
}

// raised gives all pods 2 GiB in place.
func raised(db *service) {
	raise(db)
	db.run(time.Minute)
	db.confirm()
}

// strand has the first replica wait for a node with the 2 GiB that its siblings have.
func strand(db *service) {
	raised(db)
	db.setNodeMemory(0, 5500)
	db.drain(0)
	db.run(tick)
}

// Each case ends with something that must not have happened 15 seconds before its time, and must have 30 seconds after it.
func TestTimeouts(t *testing.T) {
	isBack := func(db *service) bool { return db.memory()[0] == 1024 }
	for name, test := range map[string]struct {
		setup    func(*setup)
		begin    func(*service)
		after    time.Duration
		happened func(*service) bool
	}{
		"a refused pod gets the last size": {nil, func(db *service) {
			raised(db)
			db.setLimitRange(db.namespace, 0, 1500)
			db.drain(0)
		}, 20 * time.Second, isBack},
		"a pod without a node gets the last size": {nil, strand, time.Minute, isBack},
		"later if Events cannot be read": {nil, func(db *service) {
			db.changeConstraints = func(known *planner.Constraints) { known.ScaleUps = nil }
			strand(db)
		}, 2 * time.Minute, isBack},
		"later if a node is being added": {nil, func(db *service) {
			db.NodePool = &simcluster.NodePool{Types: []simcluster.NodeType{{CPU: nodeCPU, Memory: nodeMemory * mi}}, StartTime: 24 * time.Hour}
			strand(db)
		}, 15 * time.Minute, isBack},
		"a limit that cannot fall is kept": {nil, func(db *service) {
			db.need(everyReplica, 800)
			db.recommend(500, 512, none)
		}, 5 * time.Minute, func(db *service) bool { return memoryOf(asked(db.pod(0))) == 1024 }},
		"healthy pods restart after a rescue": {restartsForMemory, rescue, 10 * time.Minute, func(db *service) bool { return db.disruptions() > 0 }},
		"an operator's field follows a rescue": {underPostgres, func(db *service) {
			rescue(db)
			db.run(30 * time.Second)
			db.confirm()
		}, 9*time.Minute + 30*time.Second, func(db *service) bool { return memoryOf(db.template()) == 1280 }},
		"a size that failed is tried again": {nil, func(db *service) {
			strand(db)
			db.run(70 * time.Second)
			db.setNodeMemory(0, 65536)
			raise(db)
		}, time.Hour - 10*time.Second, func(db *service) bool { return db.memory()[0] == 2048 }},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			test.begin(db)
			db.run(test.after - 15*time.Second)
			require.False(t, test.happened(db), db.last.Reason)
			db.run(45 * time.Second)
			require.True(t, test.happened(db), db.last.Reason)
		})
	}
}
