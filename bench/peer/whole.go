package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"
)

// admissionInterval is how often a new pod passes the webhook.
const admissionInterval = 2 * time.Second

// whole is a contender that also applies its sizes. It is judged by what happens to the pods.
//
// Its fleet has been sized already: the templates ask for more than the pods have. Otherwise VPA would resize all pods at once while
// Tidemark's brake lets a few through, and the figures would compare different work. Tidemark's memory requests follow the usage. A
// minimum keeps all other amounts where they are, which spares VPA every resize but those for a kill.
type whole struct {
	contender

	cluster *cluster
	// admissions has the seconds that the API server took for each new pod.
	admissions      []float64
	measuredResizes int

	mu      sync.Mutex
	resized map[*workload]bool // those that have got another limit
	resizes int                // of pods without a kill in their workload
}

func measureWhole(ctx context.Context, o options, c *cluster, parts contender) (*figures, error) {
	return c.measure(ctx, o, &whole{contender: parts, cluster: c, resized: map[*workload]bool{}})
}

// watch plays the kubelets' part of each resize. It passes on the memory limit of each workload's first pod, which is the one that
// may be killed.
func (w *whole) watch(ctx context.Context, observe func(string, int64)) error {
	byName := map[string]*pod{}
	for _, p := range w.cluster.fleet.pods {
		byName[p.podName] = p
		observe(p.service(), memoryBytes)
	}
	pods := w.cluster.client.CoreV1().Pods("")
	present, err := pods.List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return err
	}
	events, err := watchtools.NewRetryWatcherWithContext(ctx, present.ResourceVersion, &cache.ListWatch{WatchFuncWithContext: pods.Watch})
	if err != nil {
		return err
	}
	defer events.Stop()
	for event := range events.ResultChan() {
		object, ok := event.Object.(*corev1.Pod)
		if !ok {
			return fmt.Errorf("it has sent %v", event.Object)
		}
		if object.DeletionTimestamp != nil {
			return fmt.Errorf("%s was evicted, although its node has room", object.Name)
		}
		p, wanted := byName[object.Name], object.Spec.Containers[0].Resources
		if p == p.pods[0] {
			observe(p.service(), wanted.Limits.Memory().Value())
		}
		if err := w.resize(ctx, p, wanted); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (w *whole) resize(ctx context.Context, p *pod, wanted corev1.ResourceRequirements) error {
	if equality.Semantic.DeepEqual(wanted, p.resources()) {
		return nil
	}
	w.mu.Lock()
	if !equality.Semantic.DeepEqual(wanted.Limits, p.size.Limits) {
		w.resized[p.workload] = true
	}
	if p.pods[0].restarts() == 0 {
		w.resizes++
	}
	w.mu.Unlock()
	p.resizedTo.Store(&wanted)
	return w.cluster.publish(ctx, p)
}

// awaitEnd sends new pods through the webhook meanwhile.
func (w *whole) awaitEnd(ctx context.Context, began time.Time, duration time.Duration) error {
	w.takeResizes()
	defer func() { w.measuredResizes = w.takeResizes() }()
	running, stop := context.WithCancel(ctx)
	var admitting errgroup.Group
	admitting.Go(func() error {
		for i := 0; sleep(running, admissionInterval) == nil; i++ {
			if err := w.admit(ctx, w.cluster.fleet.pods[i%len(w.cluster.fleet.pods)]); err != nil {
				return err
			}
		}
		return nil
	})
	err := w.contender.awaitEnd(ctx, began, duration)
	stop()
	return errors.Join(err, admitting.Wait())
}

// takeResizes returns the resizes since its last call.
func (w *whole) takeResizes() (count int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	count, w.resizes = w.resizes, 0
	return count
}

// admit creates another pod from a pod's template, and checks that the webhook has sized it. A dry run leaves the fleet as it is.
func (w *whole) admit(ctx context.Context, like *pod) error {
	object := podObject(like)
	object.Name, object.Spec = fmt.Sprint(like.name, "-", replicas), podSpec("", oversizedResources())
	began := time.Now()
	created, err := w.cluster.client.CoreV1().Pods(like.namespace).Create(ctx, object, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		return err
	}
	w.admissions = append(w.admissions, time.Since(began).Seconds())
	if equality.Semantic.DeepEqual(created.Spec.Containers[0].Resources, oversizedResources()) {
		return fmt.Errorf("the webhook has not sized a new pod of %s", like.service())
	}
	return nil
}

func (w *whole) checkWork(ctx context.Context, f *figures) error {
	slices.Sort(w.admissions)
	f.AdmissionMedian = median(w.admissions)
	f.ResizesPerDay = new(float64(w.measuredResizes) / float64(len(w.cluster.fleet.pods)) / f.Seconds * day.Seconds())
	f.PerMinute["admissions"] = 60 * float64(len(w.admissions)) / f.Seconds
	return errors.Join(w.contender.checkWork(ctx, f), w.checkOnlyRescues())
}

func (w *whole) checkOnlyRescues() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for resized := range w.resized {
		if resized.pods[0].restarts() == 0 {
			return fmt.Errorf("%s has got another limit without an OOM kill, so the contenders have done different work", resized.service())
		}
	}
	return nil
}
