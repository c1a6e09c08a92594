// Package relaytest gives the tests of the agents for VPA and KEDA a real server, the Kubernetes source and a real API server.
// A package that uses it needs
//
//	func TestMain(m *testing.M) { relaytest.Main(m) }
package relaytest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/kubernetes"
)

// Service is the service of a lab's workload.
const Service = "prod/db"

// Main runs the tests of a package. The API server ends with the process, and until then goroutines wait on its connections.
func Main(m *testing.M) {
	clickhousetest.Main(m, goleak.IgnoreTopFunction("internal/poll.runtime_pollWait"))
}

// Lab is a namespace with running pods, and a server that follows the test's advice.
type Lab struct {
	*kubetest.Cluster

	T          *testing.T
	Stack      *stacktest.Stack
	Kubelet    *kubetest.Kubelet
	Namespace  string
	StopFile   string // of the agents
	StopSource func()

	logger *slog.Logger
	policy string
}

// New returns a lab with a Deployment or StatefulSet "db" of two replicas. Its container "db" has 1 CPU without a limit and
// 1 GiB of memory, and the sidecar "log" has 64 MiB. The service has enough history for a scale-down.
func New(t *testing.T, kind string) *Lab {
	t.Helper()
	dir := t.TempDir()
	l := &Lab{
		Cluster: kubetest.Start(t), T: t, StopFile: filepath.Join(dir, "stop"),
		logger: slog.New(slog.NewTextHandler(t.Output(), nil)), policy: filepath.Join(dir, "policy.yaml"),
	}
	l.SetPolicy("", "")
	l.Stack, l.Namespace = stacktest.Start(t, server.Config{Policy: l.policy}), l.Cluster.Namespace(t)
	l.Kubelet = l.RunPods(t, l.Namespace)
	l.Create("/apis/apps/v1/namespaces/"+l.Namespace+"/"+strings.ToLower(kind)+"s", `
apiVersion: apps/v1
kind: `+kind+`
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - {name: log, image: log, resources: {requests: {memory: 64Mi}}}
        - {name: db, image: db, resources: {requests: {cpu: 1, memory: 1Gi}, limits: {memory: 1Gi}}}
`)
	l.AwaitPods("1 1Gi", "1 1Gi")

	var slots []recommender.Slot
	for start := time.Now().Add(-4 * 24 * time.Hour).Truncate(recommender.SlotLength); start.Before(time.Now()); start = start.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{
			Start: start.Unix(), CPUMillis: 100, CPUTotalMillis: 200, MemoryBytes: 200 << 20, CPUReplicas: 20, MemoryReplicas: 20, CacheKnown: true,
		})
	}
	require.NoError(t, l.Stack.DB.SaveUsage(t.Context(), map[string][]recommender.Slot{Service: slots}))
	l.StopSource = l.Go(func(ctx context.Context) error {
		return kubernetes.Run(ctx, kubernetes.Config{
			Cluster: l.Config, Namespaces: []string{l.Namespace}, ServiceName: "prod/{{.Name}}", SkipUsage: true,
			Server: l.Stack.Client, Logger: slog.New(slog.DiscardHandler),
		})
	})
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.EqualValues(t, 2, r.GetCurrent().GetReplicas())
	})
	return l
}

// Go runs a function until it is stopped or the test ends.
func (l *Lab) Go(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(l.T.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); ctx.Err() == nil {
			l.T.Errorf("it ended by itself: %v", err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	l.T.Cleanup(stop)
	return stop
}

// RelayConfig returns the configuration of a relay for the lab's namespace.
func (l *Lab) RelayConfig() relay.Config {
	return relay.Config{Cluster: l.Config, Namespaces: []string{l.Namespace}, Monitor: monitor.New("agent"), Logger: l.logger}
}

// RunAgent runs an agent until it is stopped or the test ends.
func (l *Lab) RunAgent(name string, actuator agent.Actuator) (stop func()) {
	return l.Go(agent.New(agent.Config{
		MaxChangesPerMinute: agent.NoLimit,
		Client:              l.Stack.Client, Actuator: actuator, Name: name, StopFile: l.StopFile, Logger: l.logger.With("agent", name),
		Filter: &tidemarkv1.Filter{AllContainers: true},
	}).Run)
}

// RunUntilDelegated runs an agent until its controller leaves a change to another agent, and checks that the server got no report.
func (l *Lab) RunUntilDelegated(controller agent.Controller) {
	l.T.Helper()
	watched := &watchedController{Controller: controller}
	stop := l.RunAgent("kubernetes", watched)
	l.Eventually(func(t *assert.CollectT) { assert.True(t, watched.hasDelegated.Load()) })
	stop() // it sends its last reports
	response, err := l.Stack.Client.GetRecommendation(l.T.Context(), &tidemarkv1.GetRecommendationRequest{Service: Service})
	require.NoError(l.T, err)
	require.Nil(l.T, response.GetRecommendation().GetScalingReport())
}

type watchedController struct {
	agent.Controller
	hasDelegated atomic.Bool
}

func (c *watchedController) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	size, limits, err := c.Controller.ApplyWithLimits(ctx, r)
	if e, ok := errors.AsType[*agent.Error](err); ok && e.Delegated {
		c.hasDelegated.Store(true)
	}
	return size, limits, err
}

// SetPolicy writes the policy file, with further lines at the top and further fields of the defaults.
func (l *Lab) SetPolicy(top, defaults string) {
	text := top + "\ndefaults: {rule: {external: {max_age: 1h}}, cool_down: {up: 0s, down: 0s}, memory_setting: none, " + defaults + "}\n"
	require.NoError(l.T, os.WriteFile(l.policy+".new", []byte(text), 0o600))
	require.NoError(l.T, os.Rename(l.policy+".new", l.policy))
}

// Advise has a service evaluated with a new need.
func (l *Lab) Advise(service string, need size.Size) {
	l.T.Helper()
	advice := recommender.Advice{Time: time.Now(), Size: need}
	require.NoError(l.T, l.Stack.DB.SaveAdvice(l.T.Context(), []model.Advice{{Service: service, Advice: advice}}))
	_, err := l.Stack.Client.Evaluate(l.T.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(l.T, err)
}

// Eventually waits until a check passes.
func (l *Lab) Eventually(check func(*assert.CollectT)) {
	l.T.Helper()
	require.EventuallyWithT(l.T, check, kubetest.Patience, 50*time.Millisecond)
}

// Await waits until the recommendation of Service passes a check.
func (l *Lab) Await(check func(*assert.CollectT, *tidemarkv1.Recommendation)) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) {
		response, err := l.Stack.Client.GetRecommendation(l.T.Context(), &tidemarkv1.GetRecommendationRequest{Service: Service})
		require.NoError(t, err)
		check(t, response.GetRecommendation())
	})
}

// AwaitReport waits for a report with an outcome, such as "APPLIED", whose message contains a text.
func (l *Lab) AwaitReport(outcome, text string) {
	l.T.Helper()
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, "SCALING_OUTCOME_"+outcome, r.GetScalingReport().GetOutcome().String(), "%v", r)
		assert.Contains(t, r.GetScalingReport().GetMessage(), text)
	})
}

// Create posts a manifest, unless the object exists. It waits for a kind that has just been defined.
func (l *Lab) Create(path, manifest string) {
	l.T.Helper()
	var err error
	l.Eventually(func(t *assert.CollectT) {
		err = l.Client.AppsV1().RESTClient().Post().AbsPath(path).Param("fieldValidation", "Strict").
			SetHeader("Content-Type", "application/yaml").Body([]byte(manifest)).Do(l.T.Context()).Error()
		assert.False(t, apierrors.IsNotFound(err), err)
	})
	if !apierrors.IsAlreadyExists(err) {
		require.NoError(l.T, err)
	}
}

// Patch sends a merge patch.
func (l *Lab) Patch(path, patch string) {
	l.T.Helper()
	require.NoError(l.T, l.Client.AppsV1().RESTClient().Patch(types.MergePatchType).AbsPath(path).Body([]byte(patch)).Do(l.T.Context()).Error())
}

// Pods returns the pods by name.
func (l *Lab) Pods(t require.TestingT) []corev1.Pod {
	list, err := l.Client.CoreV1().Pods(l.Namespace).List(l.T.Context(), metav1.ListOptions{})
	require.NoError(t, err)
	return list.Items
}

// AwaitPods waits until the pods run, and the container "db" has these requests in them, such as "500m 1Gi".
func (l *Lab) AwaitPods(want ...string) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) {
		var sizes []string
		for _, pod := range l.Pods(t) {
			require.Len(t, pod.Status.ContainerStatuses, 2)
			requests := pod.Status.ContainerStatuses[1].Resources.Requests
			sizes = append(sizes, fmt.Sprint(requests.Cpu(), " ", requests.Memory()))
		}
		assert.ElementsMatch(t, want, sizes)
	})
}

// AddScaledObjectAutoscaler makes the HorizontalPodAutoscaler that KEDA would make for a ScaledObject of the workload.
func (l *Lab) AddScaledObjectAutoscaler(object, kind, metric string, most int32, others ...autoscalingv2.MetricSpec) {
	l.T.Helper()
	hpa := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "keda-hpa-" + object}}
	hpa.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: kind, Name: "db"}
	hpa.Spec.MaxReplicas = most
	hpa.Spec.Metrics = append(others, autoscalingv2.MetricSpec{Type: "External", External: &autoscalingv2.ExternalMetricSource{
		Metric: autoscalingv2.MetricIdentifier{
			Name: "s0-" + metric, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"scaledobject.keda.sh/name": object}},
		},
		Target: autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: new(resource.MustParse("1"))},
	}})
	_, err := l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.Namespace).Create(l.T.Context(), hpa, metav1.CreateOptions{})
	require.NoError(l.T, err)
}

// Scale sets the replicas of the workload.
func (l *Lab) Scale(kind string, replicas int64) {
	l.T.Helper()
	l.Patch("/apis/apps/v1/namespaces/"+l.Namespace+"/"+strings.ToLower(kind)+"s/db/scale", fmt.Sprintf(`{"spec": {"replicas": %d}}`, replicas))
}
