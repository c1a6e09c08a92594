package neighbours

import (
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A day is played in so many steps, each of which lasts until the controller has settled.
const stepsPerDay = 6

// scaledService is a Deployment under the real controller of HorizontalPodAutoscalers.
type scaledService struct {
	*kubetest.Cluster

	t         *testing.T
	namespace string
	hpa       autoscalingv2.HorizontalPodAutoscaler
	main      size.Size

	trough, peak, idle int64 // CPU of the main container: of all replicas, and of each on top of that
	memory             int64
	proxyUses          int64 // of its 100m
}

func drawScaledService(t *testing.T, seed uint64) *scaledService {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 0))
	s := &scaledService{Cluster: kubetest.Start(t), t: t, idle: random.Int64N(30), proxyUses: 5 + random.Int64N(90), memory: (200 + random.Int64N(600)) << 20}
	s.namespace, s.main = s.Namespace(t), size.Size{CPUMillis: 500 * (1 + random.Int64N(4)), MemoryBytes: 4 << 30}
	least, target := 1+random.Int64N(4), 40+10*random.Int64N(5)
	s.peak = int64(float64(s.main.CPUMillis*least*target) / 100 * (0.2 + 1.5*random.Float64()))
	s.trough = s.peak / (2 + random.Int64N(6))
	metrics := fmt.Sprintf("{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: %d}}}", target)
	switch seed % 3 {
	case 1:
		metrics = fmt.Sprintf("{type: ContainerResource, containerResource: {name: cpu, container: app, target: {type: Utilization, averageUtilization: %d}}}", target)
	case 2:
		metrics += ", {type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 80}}}"
	}
	require.NoError(t, yaml.Unmarshal(fmt.Appendf(nil, `{metadata: {name: web, labels: {kubedev: run}}, spec: {minReplicas: %d, maxReplicas: %d,
 scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, metrics: [%s]}}`, least, 2*least+2+random.Int64N(8), metrics), &s.hpa))

	var deployment appsv1.Deployment
	require.NoError(t, yaml.Unmarshal(fmt.Appendf(nil, `{metadata: {name: web}, spec: {replicas: %d, selector: {matchLabels: {app: web}},
 strategy: {type: Recreate}, template: {metadata: {labels: {app: web}}, spec: {containers: [
 {name: app, image: app, resources: {requests: {cpu: %dm, memory: 4Gi}}}, {name: proxy, image: proxy, resources: {requests: {cpu: 100m, memory: 128Mi}}}]}}}}`,
		least, s.main.CPUMillis), &deployment))
	s.RunPods(t, s.namespace)
	_, err := s.Client.AppsV1().Deployments(s.namespace).Create(t.Context(), &deployment, metav1.CreateOptions{})
	require.NoError(t, err)
	_, err = s.Client.AutoscalingV2().HorizontalPodAutoscalers(s.namespace).Create(t.Context(), &s.hpa, metav1.CreateOptions{})
	require.NoError(t, err)
	return s
}

func (s *scaledService) loadAt(step int) int64 {
	return s.trough + int64(float64(s.peak-s.trough)*(1-math.Cos(2*math.Pi*float64(step)/stepsPerDay))/2)
}

// play returns the replicas at which the controller settles under a load.
func (s *scaledService) play(load int64) int64 {
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"usage.kubedev/app.cpu": "%d %d", "usage.kubedev/app.memory": "0 %d",
		"usage.kubedev/proxy.cpu": "0 %d", "usage.kubedev/proxy.memory": "0 %d"}}}`, load, s.idle, s.memory, s.proxyUses, 64<<20)
	_, err := s.Client.CoreV1().Namespaces().Patch(s.t.Context(), s.namespace, types.MergePatchType, patch, metav1.PatchOptions{})
	require.NoError(s.t, err)
	var replicas int64
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		hpa, err := s.Client.AutoscalingV2().HorizontalPodAutoscalers(s.namespace).Get(s.t.Context(), "web", metav1.GetOptions{})
		require.NoError(t, err)
		deployment, err := s.Client.AppsV1().Deployments(s.namespace).Get(s.t.Context(), "web", metav1.GetOptions{})
		require.NoError(t, err)
		require.NotEmpty(t, hpa.Status.CurrentMetrics)
		require.Equal(t, deployment.Generation, deployment.Status.ObservedGeneration)
		replicas = int64(*deployment.Spec.Replicas)
		for _, count := range []int32{hpa.Status.CurrentReplicas, hpa.Status.DesiredReplicas, deployment.Status.UpdatedReplicas, deployment.Status.ReadyReplicas} {
			require.EqualValues(t, replicas, count)
		}
		// The status has to be about this load, this size and these replicas.
		used, requested, seen := load/replicas+s.idle, s.main.CPUMillis, hpa.Status.CurrentMetrics[0]
		var current autoscalingv2.MetricValueStatus
		switch {
		case seen.Resource != nil:
			used, requested, current = used+s.proxyUses, requested+100, seen.Resource.Current
		case seen.ContainerResource != nil:
			current = seen.ContainerResource.Current
		}
		require.NotNil(t, current.AverageUtilization)
		require.Equal(t, []int64{used, 100 * used / requested}, []int64{current.AverageValue.MilliValue(), int64(*current.AverageUtilization)})
	}, 2*time.Minute, 200*time.Millisecond)
	return replicas
}

// playDay returns the replicas in each step, and at last those in the next trough.
func (s *scaledService) playDay() (replicas []int64) {
	for step := range stepsPerDay + 1 {
		replicas = append(replicas, s.play(s.loadAt(step)))
	}
	return replicas
}

// decide returns the default policy's decision after eight such days.
func (s *scaledService) decide(replicas []int64) recommender.Decision {
	now := time.Date(2026, 5, 3, 0, 0, 0, 0, time.UTC)
	app, proxy := &recommender.History{Now: now}, &recommender.History{Now: now}
	for start := now.Add(-recommender.Window); start.Before(now); start = start.Add(recommender.SlotLength) {
		step := start.Hour() * stepsPerDay / 24
		n := replicas[step]
		add := func(h *recommender.History, has size.Size, cpu, memory int64) {
			if has.Replicas = n; has != h.Current {
				h.Current, h.Limits.Known = has, true
				h.Changes = append(h.Changes, recommender.Change{Time: start, Size: has, Limits: h.Limits})
			}
			h.Usage = append(h.Usage, recommender.Slot{
				Start: start.Unix(), CPUMillis: cpu, CPUTotalMillis: cpu * n, MemoryBytes: memory,
				CPUReplicas: int32(n), MemoryReplicas: int32(n), ThrottlingKnown: true, CacheKnown: true,
			})
		}
		add(app, s.main, s.loadAt(step)/n+s.idle, s.memory)
		add(proxy, size.Size{CPUMillis: 100, MemoryBytes: 128 << 20}, s.proxyUses, 64<<20)
	}
	for name, h := range map[string]*recommender.History{"app": app, "proxy": proxy} {
		h.Pods.Known = true
		labelname.AddFacts(h, kube.AutoscalerLabels([]kube.Autoscaler{kube.ReadAutoscaler(&s.hpa)}, name, nil))
	}
	app.Containers = []*recommender.History{proxy}
	return recommender.Decide(evaluation.PolicyFor(policy.Default(), "shop/web", nil, nil), app)
}

func (s *scaledService) resize(to size.Size) {
	patch := fmt.Appendf(nil, `{"spec": {"template": {"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "%dm", "memory": "%d"}}}]}}}}`,
		to.CPUMillis, to.MemoryBytes)
	_, err := s.Client.AppsV1().Deployments(s.namespace).Patch(s.t.Context(), "web", types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	require.NoError(s.t, err)
	s.main = to
}

var replayed = regexp.MustCompile(`would have run (?:(\d+) to )?(\d+) of at most`)

func TestRealAutoscalerDoesWhatTheReplaySays(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			s := drawScaledService(t, seed)
			owners, most := s.main, int64(s.hpa.Spec.MaxReplicas)
			before := s.playDay()
			d := s.decide(before)
			require.Less(t, d.Target.MemoryBytes, owners.MemoryBytes, "%v", d.Reasons)
			s.resize(d.Target)
			after := s.playDay()
			t.Logf("%v with the replicas %v becomes %v with %v, of at most %d", owners, before, d.Target, after, most)

			require.Less(t, slices.Max(after), most)
			for _, floor := range d.Floors {
				if parts := replayed.FindStringSubmatch(floor.Cause.Message); parts != nil && floor.Amount == d.Target.CPUMillis {
					highest, _ := strconv.Atoi(parts[2])
					lowest, err := strconv.Atoi(parts[1])
					if err != nil {
						lowest = highest
					}
					require.InDelta(t, highest, slices.Max(after), 1, floor.Cause.Message)
					require.InDelta(t, lowest, after[stepsPerDay], 1, floor.Cause.Message)
				}
			}
			doubled := s.play(2 * s.peak)
			require.LessOrEqual(t, 2*s.peak/doubled+s.idle, d.Target.CPUMillis, "it serves twice its peak")
			require.LessOrEqual(t, s.play(s.trough), before[stepsPerDay]+1, "the replicas go again")
		})
	}
}
