package planner_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// cpu is a request and a limit.
type cpu [2]int64

func cpuIn(r corev1.ResourceRequirements) cpu {
	return cpu{r.Requests.Cpu().MilliValue(), r.Limits.Cpu().MilliValue()}
}

func cpuOf(pod *corev1.Pod) cpu { return cpuIn(asked(pod)) }

func (a cpu) toAPI() *tidemarkv1.Cpu {
	return &tidemarkv1.Cpu{RequestMillis: int32(a[0]), LimitMillis: int32(a[1])}
}

func (s *service) requireCPU(want cpu) {
	require.Len(s.t, s.pods(), s.countReplicas())
	for _, pod := range s.pods() {
		require.Equal(s.t, want, cpuOf(pod), "%s: %s", pod.Name, s.last.Reason)
		require.NotEmpty(s.t, pod.Spec.NodeName)
		require.Equal(s.t, want, cpuIn(granted(pod)))
	}
}

func (w *workload) nextCPU() cpu { return cpuIn(w.newPod()) }

// serviceWith returns three replicas with some CPU, each on a node of its own.
func serviceWith(t testingT, has cpu, changes ...func(*setup)) *service {
	return newService(t, func(c *setup) { c.resources = resources(has[0], has[1], 1024, 1024) }, onNodes(4096, 4096, 4096), all(changes...))
}

func autoscaled(least, most int32) func(*setup) {
	metric := &autoscalingv2.ResourceMetricSource{Name: "cpu", Target: autoscalingv2.MetricTarget{AverageUtilization: new(int32(70))}}
	hpa := &autoscalingv2.HorizontalPodAutoscaler{Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
		MinReplicas: &least, MaxReplicas: most, Metrics: []autoscalingv2.MetricSpec{{Resource: metric}},
	}}
	hpa.Namespace, hpa.Name = "prod", "busy"
	return preparing(func(db *service) { db.create(hpa) })
}

var half, one, two = cpu{500, 500}, cpu{1000, 1000}, cpu{2000, 2000}

func TestTemporaryCPUComesAndGoesInPlace(t *testing.T) {
	for name, test := range map[string]struct {
		setup             func(*setup)
		has, target, gets cpu
		constraint        string
	}{
		"through whole cores":    {nil, half, two, two, ""},
		"from whole cores":       {nil, one, cpu{1250, 1250}, cpu{1250, 1250}, ""},
		"only the limit":         {nil, cpu{500, 1000}, cpu{500, 2000}, cpu{500, 2000}, ""},
		"without a limit":        {nil, cpu{500}, cpu{1000}, cpu{1000}, ""},
		"OnDelete":               {onDelete, half, two, two, ""},
		"CloudNativePG":          {underPostgres, half, two, two, ""},
		"a full node":            {func(c *setup) { c.freeCPU = 1300 }, one, two, cpu{1300, 1300}, "node node-0"},
		"a limit on a full node": {func(c *setup) { c.freeCPU = 500 }, cpu{500, 1000}, cpu{1000, 2000}, cpu{500, 2000}, "node node-0"},
		"a small node":           {nil, half, cpu{80000, 80000}, cpu{64000, 64000}, "node node-0"},
		"a quota":                {withCPUQuota(2400), half, two, cpu{800, 800}, "ResourceQuota team"},
		"pinned cores":           {func(c *setup) { c.kubelet.PinsCPUs = true }, one, two, one, "node node-0"},
		"a restart":              {restartsForCPU, half, two, half, "resizePolicy"},
		"a broker's limit":       {ofKind(kafka), cpu{500, 1000}, cpu{500, 2000}, cpu{500, 2000}, ""},
		"a broker's request":     {ofKind(kafka), cpu{500, 1000}, cpu{1000, 2000}, cpu{500, 2000}, "KafkaNodePool db"},
		"a LimitRange":           {preparing(limitingCPU(corev1.LimitRangeItem{Max: resources(800, 0, 0, 0).Requests})), half, two, cpu{800, 800}, "LimitRange cores"},
		"an HPA that can act":    {autoscaled(1, 9), half, two, half, "HorizontalPodAutoscaler busy"},
		"an HPA at its maximum":  {autoscaled(1, 3), half, two, two, ""},
		"a limit under an HPA":   {autoscaled(1, 9), cpu{500, 1000}, cpu{500, 2000}, cpu{500, 2000}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, test.has, test.setup)
			db.surge(test.has, test.target)
			db.run(45 * time.Second)
			db.requireCPU(test.gets)
			require.Equal(t, test.constraint, db.last.Constraint, db.last.Reason)
			require.Equal(t, test.constraint == "", db.last.Outcome == planner.Done, db.last.Reason)
			require.Equal(t, pods.Amount{Request: test.gets[0], Limit: test.gets[1]}, db.last.Size[pods.CPU])

			db.surge(test.gets, test.gets)
			db.drain(1)
			db.run(time.Minute)
			db.runLong(14 * time.Minute)
			db.requireCPU(test.gets)
			require.Equal(t, test.has, db.nextCPU())

			db.surge(test.gets, test.has)
			db.run(20 * time.Second)
			db.requireCPU(test.has)
			require.False(t, db.isApplying, db.last.Reason)
			require.Zero(t, db.disruptions()+db.templateChanges())
		})
	}
}

func TestSurgeWaitsForNoOtherChange(t *testing.T) {
	withMemory := func(db *service, memory int64) {
		r := db.surge(half, two)
		r.Target.MemoryBytes, r.TargetLimits.MemoryBytes = memory*mi, memory*mi
	}
	stuck := func(memory int64, reason string) func(*service) {
		return func(db *service) {
			db.Kubelet.Refuse = func(pod *corev1.Pod) string {
				if memoryOf(asked(pod)) != 1024 {
					return reason
				}
				return ""
			}
			db.recommend(500, memory, none)
			db.run(30 * time.Second)
			withMemory(db, memory)
		}
	}
	for name, begin := range map[string]func(*service){
		"a rollout": func(db *service) {
			db.holdStart()
			db.release()
			db.surge(half, two)
		},
		"a rescue": func(db *service) {
			db.rescue(1, 1100, 1280, rolling)
			db.run(5 * time.Second)
			withMemory(db, 1280)
		},
		"memory that cannot fall": stuck(512, corev1.PodReasonError),
		"memory that cannot rise": stuck(2048, corev1.PodReasonDeferred),
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half)
			begin(db)
			db.run(time.Minute)
			db.requireCPU(two)
			require.Equal(t, half, db.nextCPU())
		})
	}
}

func TestTemplatesAndFieldsGetOnlyLastingCPU(t *testing.T) {
	for name, test := range map[string]struct {
		setup    func(*setup)
		lasting  cpu
		memory   int64
		isRescue bool
	}{
		"OnDelete":                      {onDelete, cpu{700, 700}, 2048, false},
		"a rollout":                     {nil, cpu{300, 300}, 512, false},
		"a field":                       {underPostgres, cpu{700, 700}, 2048, false},
		"a lower field":                 {underPostgres, cpu{300, 300}, 512, false},
		"a field that follows a rescue": {underPostgres, half, 1280, true},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half, test.setup)
			r := db.surge(half, two)
			r.Target.MemoryBytes, r.TargetLimits.MemoryBytes, r.LastingCpu.Target, r.NeedsRestart = test.memory*mi, test.memory*mi, test.lasting.toAPI(), true
			r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: "memory", Urgent: test.isRescue})
			db.run(3 * time.Minute)
			require.Equal(t, planner.Done, db.last.Outcome, db.last.Reason)
			db.confirm()
			db.runLong(15 * time.Minute)
			db.requireCPU(two)
			require.Equal(t, test.memory, memoryOf(db.template()))
			require.Equal(t, test.lasting, cpuIn(db.template()))
			require.Equal(t, 1, db.templateChanges())

			db.surge(two, test.lasting)
			db.run(time.Minute)
			db.requireCPU(test.lasting)
		})
	}
}

func TestTemporaryCPUThatBecomesLastingReachesNewPods(t *testing.T) {
	db := serviceWith(t, half)
	db.surge(half, two)
	db.run(time.Minute)
	db.surge(two, two).LastingCpu = nil
	db.run(time.Minute)
	db.requireCPU(two)
	require.Equal(t, two, db.nextCPU())
}

func TestLastingCPUThatFellDuringASurgeIsReached(t *testing.T) {
	db, less := serviceWith(t, half), cpu{300, 300}
	db.surge(half, two)
	for range 3 {
		db.run(time.Minute)
		db.surge(cpuOf(db.pod(0)), less).LastingCpu = &tidemarkv1.LastingCpu{Current: less.toAPI(), Target: less.toAPI()}
	}
	db.run(time.Minute)
	db.requireCPU(less)
	require.Equal(t, less, db.nextCPU())
}

func TestRequestFollowsTheLoadUnderATemporaryLimit(t *testing.T) {
	for name, change := range map[string]func(*setup){"OnDelete": onDelete, "CloudNativePG": underPostgres} {
		t.Run(name, func(t *testing.T) {
			has := cpu{500, 1000}
			db := serviceWith(t, has, change)
			for _, target := range []cpu{{800, 2000}, {600, 2000}, {900, 4000}, {700, 1000}} {
				r := db.surge(has, target)
				r.LastingCpu = &tidemarkv1.LastingCpu{Current: cpu{has[0], 1000}.toAPI(), Target: cpu{target[0], 1000}.toAPI()}
				r.Reasons = []*tidemarkv1.Reason{{Code: reason.FollowsLoad}}
				db.run(time.Minute)
				db.requireCPU(target)
				require.Equal(t, cpu{target[0], 1000}, db.nextCPU())
				has = target
			}
			require.Zero(t, db.disruptions()+db.templateChanges())
		})
	}
}

func TestGivingBackKeepsWhatTheOwnerAddedDuringTheSurge(t *testing.T) {
	db := serviceWith(t, half)
	giveBack := db.surge(two, half)
	db.surge(half, two)
	db.run(time.Minute)
	db.confirm()
	db.setTemplate(resources(800, 800, 1024, 1024))
	db.run(2 * time.Minute)
	db.requireCPU(two)
	db.setRecommendation(giveBack)
	db.run(time.Minute)
	db.requireCPU(cpu{800, 800})
}

func TestTemporaryCPUMakesRoomForANewReplica(t *testing.T) {
	for name, change := range map[string]func(*setup){
		"in a quota": withCPUQuota(6000),
		"on a node":  func(c *setup) { c.freeCPU = 2000 },
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half, change)
			db.surge(half, two)
			db.run(time.Minute)
			db.confirm()
			db.scale(4)
			db.run(time.Minute)
			require.Equal(t, 4, db.countReady())
			db.runLong(17 * time.Minute)
			var requested int64
			for _, pod := range db.pods() {
				requested += cpuOf(pod)[0]
			}
			require.EqualValues(t, 6000, requested, "after the pause in lending, the surge gets what is left")
		})
	}
}

func TestRequestMovesUnderAnAutoscalerOnlyIfTheServerKnowsOfIt(t *testing.T) {
	for name, test := range map[string]struct {
		least, most, target, want int32
		knownBy                   string
		isUrgent                  bool
	}{
		"less, known":                {least: 1, most: 9, target: 200, want: 200, knownBy: "cpu"},
		"more, known":                {least: 1, most: 9, target: 900, want: 900, knownBy: "cpu,memory"},
		"less, unknown":              {least: 3, most: 9, target: 200, want: 500},
		"less, known only by memory": {least: 3, most: 9, target: 200, want: 500, knownBy: "memory"},
		"more, unknown":              {least: 3, most: 9, target: 900, want: 500},
		"more, unknown but urgent":   {least: 3, most: 9, target: 900, want: 900, isUrgent: true},
		"more at its maximum":        {least: 1, most: 3, target: 900, want: 900},
		"less at its maximum":        {least: 1, most: 3, target: 200, want: 500},
		"less with fixed replicas":   {least: 3, most: 3, target: 200, want: 200},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, autoscaled(test.least, test.most))
			r := db.recommend(test.target, 1024, none)
			r.Labels = map[string]string{labelname.AutoscaledBy: test.knownBy}
			if test.isUrgent {
				r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: "SCALE_DOWN_REVERTED", Urgent: true}}
			}
			db.run(time.Minute)
			db.requireCPU(cpu{int64(test.want)})
		})
	}
}

func TestSurgeThatTheAPIServerRefusesIsNamedAndHoldsUpNoOtherPod(t *testing.T) {
	db := serviceWith(t, half)
	db.reject = func(write planner.Write) error {
		if resize, ok := write.(planner.ResizePod); ok && resize.Pod.Name != "db-0" {
			return nil
		}
		return errors.New("forbidden") // That includes the note.
	}
	db.surge(half, two)
	db.run(20 * time.Second)
	require.Equal(t, []cpu{half, two, two}, []cpu{cpuOf(db.pod(0)), cpuOf(db.pod(1)), cpuOf(db.pod(2))})
	require.Equal(t, "API server", db.last.Constraint)
}

func TestPodThatIsDownGetsNoTemporaryCPUButGivesItBack(t *testing.T) {
	db := serviceWith(t, half)
	db.need(0, 1100)
	db.surge(half, two)
	db.run(15 * time.Second)
	require.Equal(t, half, cpuOf(db.pod(0)), "its cgroup would keep the limit")
	require.Equal(t, planner.Wait, db.last.Outcome)

	db.need(1, 1100)
	db.surge(two, half)
	db.run(15 * time.Second)
	db.requireCPU(half)
}

func TestNodeThatHasRefusedASurgeKeepsNoOtherFromIt(t *testing.T) {
	db := serviceWith(t, half, withReplicas(2))
	db.addPod("node-0", largeNodeCPU-500, 0, nil)
	db.surge(half, one)
	db.run(15 * time.Second)
	db.surge(half, two)
	db.run(15 * time.Second)
	require.Equal(t, []cpu{half, two}, []cpu{cpuOf(db.pod(0)), cpuOf(db.pod(1))})
}

func TestSurgeBeginsOnlyInItsTurn(t *testing.T) {
	db := serviceWith(t, half)
	db.surge(half, two)
	db.isApplying = false // The agent limits the rate of changes.
	db.run(15 * time.Second)
	require.Empty(t, db.writes)
}

func TestTemporaryCPUIsGivenBackAfterTheRecommendationHasForgottenIt(t *testing.T) {
	db := serviceWith(t, half)
	db.surge(half, two)
	db.run(15 * time.Second)
	db.restart()
	db.surge(half, half) // The source has never seen it.
	db.run(30 * time.Second)
	db.requireCPU(half)
	require.Zero(t, db.note().Goal().LentCPU)
}

func TestOrdinaryPriorityBorrowsCPUWithoutSight(t *testing.T) {
	db := serviceWith(t, half, withPod(func(pod *corev1.Pod) { pod.Spec.Priority = new(int32(1000)) }))
	db.surge(half, two)
	db.run(15 * time.Second)
	db.requireCPU(two)
}

func TestLastingCPULimitDoesNotOvercommitAFullNodeInARescue(t *testing.T) {
	db := newService(t, withReplicas(1), withSight, sized(resources(500, 500, 1024, 2048)), func(c *setup) { c.freeCPU = 500 })
	afterKill(db.recommend(900, 1280, none))
	db.run(15 * time.Second)
	db.requireCPU(half)
}

func TestLastingScaleDownNeverTakesCPUThatASurgeNeeds(t *testing.T) {
	db := serviceWith(t, one, withReplicas(1))
	db.surge(one, cpu{800, 800}).LastingCpu.Target = half.toAPI()
	db.next = func(snapshot *planner.Snapshot, now time.Time) planner.Decision {
		require.GreaterOrEqual(t, cpuOf(db.pod(0))[0], int64(800))
		return planner.Next(snapshot, now)
	}
	db.run(20 * time.Second)
	db.requireCPU(cpu{800, 800})
}
