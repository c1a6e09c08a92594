package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	vpaclient "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/client/clientset/versioned/typed/autoscaling.k8s.io/v1"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/model"

	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	"github.com/tidemark-project/tidemark/recommender"
)

// victimLabel marks the autoscalers that are watched. A watch of all would add to what VPA seems to cost the API server.
const victimLabel = "victim"

// vpa is the recommender of the Vertical Pod Autoscaler with its defaults.
type vpa struct {
	*process.Process

	address string
	client  *vpaclient.AutoscalingV1Client
	metrics *metricsServer
	loops   int64 // They are those of the measurement.
}

func measureVPA(ctx context.Context, o options, c *cluster) (*figures, error) {
	spec := vpav1.VerticalPodAutoscalerSpec{UpdatePolicy: &vpav1.PodUpdatePolicy{UpdateMode: new(vpav1.UpdateModeOff)}}
	return withVPA(ctx, o, c, spec, func(v *vpa) (*figures, error) { return c.measure(ctx, o, v) })
}

// withVPA runs the recommender on autoscalers with a spec, for as long as a measurement takes.
func withVPA(
	ctx context.Context, o options, c *cluster, spec vpav1.VerticalPodAutoscalerSpec, measure func(*vpa) (*figures, error),
) (f *figures, err error) {
	if err := c.undoKills(ctx); err != nil {
		return nil, err
	}
	v := &vpa{metrics: startMetricsServer(c.fleet)}
	defer v.metrics.Close()
	if err := v.metrics.register(ctx, c); err != nil {
		return nil, fmt.Errorf("register metrics.k8s.io: %w", err)
	}
	if v.client, err = vpaclient.NewForConfig(c.config); err != nil {
		return nil, err
	}
	if err := v.install(ctx, o, c, spec); err != nil {
		return nil, err
	}
	directory, err := os.MkdirTemp("", "tidemark-peer-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(directory)
	var release func()
	if v.address, release, err = porttest.Bind(); err != nil {
		return nil, err
	}
	defer release()
	program := filepath.Join(o.vpa, "recommender")
	if v.Process, err = startProcess(directory, inheritedEnv(), program, "--kubeconfig="+c.kubeconfig, "--address="+v.address); err != nil {
		return nil, err
	}
	defer func() { stopProcess(v.Process, err) }()
	return measure(v)
}

func (v *vpa) pids() map[string]int { return map[string]int{"recommender": v.PID()} }

func installVPADefinitions(ctx context.Context, o options, c *cluster) error {
	definitions, err := os.ReadFile(o.vpaCRDs)
	if err != nil {
		return err
	}
	for document := range strings.SplitSeq(string(definitions), "\n---\n") {
		if err := c.create(ctx, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", document); err != nil {
			return err
		}
	}
	for _, resource := range []string{"verticalpodautoscalers", "verticalpodautoscalercheckpoints"} {
		if err := c.awaitPath(ctx, "/apis/autoscaling.k8s.io/v1/"+resource); err != nil {
			return err
		}
	}
	return nil
}

// install creates the definitions, and for each workload an autoscaler and its checkpoint.
func (v *vpa) install(ctx context.Context, o options, c *cluster, spec vpav1.VerticalPodAutoscalerSpec) error {
	log.Print("creating autoscalers, and checkpoints with 8 days of history")
	if err := installVPADefinitions(ctx, o, c); err != nil {
		return err
	}
	model.GetAggregationsConfig() // The first call sets a global variable without a lock.
	victims := c.fleet.victims(o.kills)
	return c.forEachWorkload(ctx, func(ctx context.Context, w *workload) error {
		autoscaler := &vpav1.VerticalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: w.name}, Spec: spec}
		autoscaler.Spec.TargetRef = &autoscalingv1.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: w.kind, Name: w.name}
		if slices.Contains(victims, w.pods[0]) {
			autoscaler.Labels = map[string]string{victimLabel: "true"}
		}
		if _, err := v.client.VerticalPodAutoscalers(w.namespace).Create(ctx, autoscaler, metav1.CreateOptions{}); err != nil {
			return err
		}
		checkpoint, err := checkpointObject(w, time.Now())
		if err != nil {
			return err
		}
		_, err = v.client.VerticalPodAutoscalerCheckpoints(w.namespace).Create(ctx, checkpoint, metav1.CreateOptions{})
		return err
	})
}

// checkpointObject returns what VPA would have saved after 8 days: a sample of CPU a minute and a peak of memory a day for each pod.
func checkpointObject(w *workload, now time.Time) (*vpav1.VerticalPodAutoscalerCheckpoint, error) {
	const minutesPerSample = 30 // Fewer samples with more weight give the same histogram sooner.
	state := model.NewAggregateContainerState()
	for age := recommender.Window; age >= 0; age -= minutesPerSample * time.Minute {
		at := now.Add(-age)
		for _, p := range w.pods {
			state.AddSample(&model.ContainerUsageSample{MeasureStart: at, Resource: model.ResourceCPU, Usage: model.CPUAmountFromCores(p.cores(at))})
			if age%day == 0 {
				peak := model.MemoryAmountFromBytes(w.dailyPeak(at) + activeFileBytes)
				state.AddSample(&model.ContainerUsageSample{MeasureStart: at, Resource: model.ResourceMemory, Usage: peak})
			}
		}
	}
	status, err := state.SaveToCheckpoint()
	if err != nil {
		return nil, err
	}
	status.TotalSamplesCount *= minutesPerSample
	status.CPUHistogram.TotalWeight *= minutesPerSample
	return &vpav1.VerticalPodAutoscalerCheckpoint{
		ObjectMeta: metav1.ObjectMeta{Name: w.name + "-" + containerName},
		Spec:       vpav1.VerticalPodAutoscalerCheckpointSpec{VPAObjectName: w.name, ContainerName: containerName},
		Status:     *status,
	}, nil
}

func (v *vpa) watch(ctx context.Context, observe func(string, int64)) error {
	// The API server may end a watch at any time. The next one begins with the present state.
	for sleep(ctx, time.Second) == nil {
		watcher, err := v.client.VerticalPodAutoscalers("").Watch(ctx, metav1.ListOptions{LabelSelector: victimLabel, ResourceVersion: "0"})
		if err != nil {
			return err
		}
		for event := range watcher.ResultChan() {
			if autoscaler, ok := event.Object.(*vpav1.VerticalPodAutoscaler); ok {
				target := recommendationOf(autoscaler).Target
				observe(autoscaler.Namespace+"/"+autoscaler.Name, target.Memory().Value())
			}
		}
	}
	return ctx.Err()
}

func recommendationOf(autoscaler *vpav1.VerticalPodAutoscaler) vpav1.RecommendedContainerResources {
	if r := autoscaler.Status.Recommendation; r != nil && len(r.ContainerRecommendations) > 0 {
		return r.ContainerRecommendations[0]
	}
	return vpav1.RecommendedContainerResources{}
}

// firstSteadyLoop is the loop with which the measurement begins. The one before it matches every pod with every autoscaler.
const firstSteadyLoop = 2

func (v *vpa) awaitSteady(ctx context.Context) error {
	for loop := int64(1); loop <= firstSteadyLoop; loop++ {
		if err := v.awaitLoop(ctx, loop); err != nil {
			return err
		}
	}
	return nil
}

// awaitEnd makes the measurement cover whole loops. One that ends a little early is not worth waiting for another.
func (v *vpa) awaitEnd(ctx context.Context, began time.Time, duration time.Duration) error {
	for time.Since(began) < duration-15*time.Second {
		v.loops++
		if err := v.awaitLoop(ctx, firstSteadyLoop+v.loops); err != nil {
			return err
		}
	}
	return nil
}

// awaitLoop returns when a loop asks for the usage, which each does once.
func (v *vpa) awaitLoop(ctx context.Context, loop int64) error {
	log.Printf("waiting for loop %d", loop)
	return await(ctx, patience, func() error {
		if v.metrics.lists.Load() < loop {
			return fmt.Errorf("loop %d has not begun", loop)
		}
		return nil
	})
}

func (v *vpa) checkWork(ctx context.Context, f *figures) error {
	f.PerMinute["loops"] = 60 * float64(v.loops) / f.Seconds
	if f.PerMinute["loops"] < 0.9 {
		f.Notes = append(f.Notes, "A loop takes more than its interval of a minute, so VPA reads usage less often than it is set to.")
	}
	m, err := readMetrics(ctx, v.address)
	if err != nil {
		return err
	}
	// VPA compares each sample that it takes with the recommendation, once there is one.
	samples := m.sum("vpa_quality_usage_recommendation_relative_diffs_count", `resource="cpu"`)
	if due := v.loops * int64(replicas*f.Workloads); int64(samples) < due {
		return fmt.Errorf("%d samples of CPU were due, and VPA took %.0f", due, samples)
	}
	autoscalers, err := v.client.VerticalPodAutoscalers("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, autoscaler := range autoscalers.Items {
		r := recommendationOf(&autoscaler)
		if r.Target.Cpu().IsZero() {
			return fmt.Errorf("%s has no recommendation", autoscaler.Name)
		}
		// With minutes of history instead of days, the upper bound is hundreds of times the target.
		if r.UpperBound.Cpu().MilliValue() > 2*r.Target.Cpu().MilliValue() {
			return errors.New("VPA has not loaded the checkpoint of " + autoscaler.Name)
		}
	}
	return nil
}
