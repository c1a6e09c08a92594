// Package kubernetes resizes StatefulSets and Deployments, and the pods of operators through their custom resources (Operators).
//
// CPU and memory are changed in place. Pods that shrink or restart do so one at a time. Where resizing in place is not possible,
// the pod template is changed, if the recommendation allows restarts. The number of replicas is
// changed if the recommendation changes it. A workload that is scaled to zero stays so.
//
// Every call of Apply reads the state of the cluster, takes one step and returns; the agent calls again until the sizes match.
// No state is kept between calls, so after a restart the agent continues where it left off.
//
// After pods were resized in place, the template keeps its old size, as changing it would restart them. The size is noted on
// the workload instead. A Controller gives it to new pods, and repairs resizes that were not applied. With an Actuator alone, a new
// pod has the size of the template until the agent notices it and tells the server (Size).
package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	fieldManager = kube.AgentFieldManager
	// stepTimeout bounds one call of Apply, which is a few requests.
	stepTimeout = 30 * time.Second

	// These are the delays before the next attempt.
	nextStepDelay   = 50 * time.Millisecond // a step is done, and another follows
	pollInterval    = 2 * time.Second       // Kubernetes is at work, such as on a resize
	blockedInterval = 30 * time.Second      // the change waits for a rollout, a node or the server
	refusedInterval = 10 * time.Minute      // a person has to change the workload or the cluster
)

// Actuator resizes workloads. It implements agent.Actuator.
type Actuator struct {
	Client kubernetes.Interface
	// Dynamic keeps the groups of a recommendation. Without it, they are refused.
	Dynamic dynamic.Interface
	// Workload is the namespace and name of a service's workload, with {tenant} and {name} for the parts of the service's
	// key. By default it is the recommendation's workload, or "{tenant}/{name}" if that is absent.
	Workload string
	// Container is resized where there are several and the pod template does not say which is the service, by the annotation
	// kubectl.kubernetes.io/default-container. The container of a recommendation's workload takes precedence.
	Container string
	// ForceConflicts changes a template or a number of replicas also where somebody else has set it, such as helm or an
	// operator.
	ForceConflicts bool
	// DryRun has the API server check changes without making them.
	DryRun bool
	// Operators are the kinds of custom resource that are changed. It may be nil.
	Operators *Operators
	Logger    *slog.Logger
}

// change is one attempt to take a step.
type change struct {
	*Actuator

	controller     *Controller     // nil if the Actuator is used alone
	state          *containerState // likewise
	recommendation *tidemarkv1.Recommendation
	workload       *workload
	container      string
	note           *kube.Note        // nil if there is none, or it is void
	pods           []corev1.Pod      // those that have the container and are not about to go
	otherPods      int               // those that are terminating or lack the container
	autoscalers    []kube.Autoscaler // the HorizontalPodAutoscalers of the workload
	hasChanged     bool              // by this step, or by an earlier one in a custom resource
	whyInPlace     error             // why the custom resource is not changed
}

// Apply takes the next step towards the target of a recommendation. It succeeds when nothing is left to do.
func (a *Actuator) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	if err := a.checkCluster(r); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if len(r.GetGroups()) > 0 {
		return nil, a.applyGroups(ctx, r)
	}
	c, err := a.inspect(ctx, a, r)
	if err != nil {
		return nil, err
	}
	size, _, err := c.apply(ctx)
	return size, err
}

// apply takes the next step. If none is left, it returns the size and the limits of the service.
func (c *change) apply(ctx context.Context) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	r := c.recommendation
	if c.workload.isAsleep() {
		if err := c.workload.checkOperatorIdle(); err != nil { // some operators restart a pod by scaling to zero
			return nil, nil, c.describeError(err)
		}
		gets, err := c.resizeAsleep(ctx)
		if err != nil {
			return nil, nil, c.describeError(err)
		}
		return sizeOf(gets), nil, nil
	}
	if err := c.step(ctx); err != nil {
		return nil, nil, c.describeError(err)
	}
	size := &tidemarkv1.Size{CpuMillis: r.GetTarget().GetCpuMillis(), MemoryBytes: r.GetTarget().GetMemoryBytes(), Replicas: c.workload.replicas}
	if len(c.pods) == 0 || c.DryRun {
		return size, nil, nil
	}
	pod := c.findPod(func(pod *corev1.Pod) bool { return hasSize(c.resourcesOf(pod), size) })
	if pod == nil { // somebody else's size was left alone
		pod = &c.pods[0]
		size = sizeOf(c.resourcesOf(pod))
		size.Replicas = c.workload.replicas
	}
	return size, limitsOf(c.resourcesOf(pod)), nil
}

// describeError names the workload, and tells the server if a scale-down that waits has taken nothing away.
func (c *change) describeError(err error) error {
	err = fmt.Errorf("%s: %w", c.workload, err)
	if details, ok := errors.AsType[*agent.Error](err); ok && details.Outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED {
		deferral := *details
		deferral.Err, deferral.NotStarted = err, model.ScalesDown(c.recommendation) && !c.hasBegunScaleDown()
		return &deferral
	}
	return err
}

// hasBegunScaleDown reports whether the workload may have lost any CPU, memory or replica, in this step or an earlier one.
func (c *change) hasBegunScaleDown() bool {
	current := c.recommendation.GetCurrent()
	hasLess := func(pod *corev1.Pod) bool { return !hasSize(c.resourcesOf(pod), growth(c.resourcesOf(pod), current)) }
	return c.hasChanged || c.findPod(hasLess) != nil || c.workload.replicas < current.GetReplicas() || c.note != nil && c.note.Rollback != nil
}

// Size returns the size of a service, or nil if it has no pods. If its pods differ, the smallest one counts.
func (a *Actuator) Size(ctx context.Context, service string) (*tidemarkv1.Size, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	c, err := a.inspect(ctx, a, &tidemarkv1.Recommendation{Service: service})
	if err != nil {
		return nil, err
	}
	return c.smallestSize(), nil
}

func (c *change) smallestSize() *tidemarkv1.Size {
	if len(c.pods) == 0 || c.workload.isAsleep() {
		return nil
	}
	size := sizeOf(c.resourcesOf(&c.pods[0]))
	for i := range c.pods {
		one := sizeOf(c.resourcesOf(&c.pods[i]))
		size.CpuMillis, size.MemoryBytes = min(size.CpuMillis, one.CpuMillis), min(size.MemoryBytes, one.MemoryBytes)
	}
	size.Replicas = c.workload.replicas
	return size
}

// inspect reads the workload and the pods of a service. It returns an error if the agent must not change them.
func (a *Actuator) inspect(ctx context.Context, from reader, r *tidemarkv1.Recommendation) (*change, error) {
	w, err := a.findWorkload(ctx, from, a.locate(r))
	if err != nil {
		return nil, err
	}
	container, err := a.containerFor(w, r)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", w, err)
	}
	pods, err := from.listPods(ctx, w)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", w, err)
	}
	c := a.newChange(w, container, pods, r)
	if len(c.pods) == 0 && c.templateContainer() == nil && !w.isAsleep() {
		return nil, refuse("%s: it has no container %q", w, container)
	}
	return c, nil
}

func (a *Actuator) newChange(w *workload, container string, pods []corev1.Pod, r *tidemarkv1.Recommendation) *change {
	c := &change{Actuator: a, recommendation: r, workload: w, container: container, note: w.noteOf(container)}
	for i := range pods {
		switch pod := &pods[i]; {
		case !w.owns(pod) || kube.HasFinished(pod):
		case pod.DeletionTimestamp != nil || c.containerOf(pod) == nil:
			c.otherPods++
		default:
			c.pods = append(c.pods, *pod)
		}
	}
	// The pod that was killed last goes first.
	slices.SortStableFunc(c.pods, func(x, y corev1.Pod) int { return killTime(c.statusOf(&y)).Compare(killTime(c.statusOf(&x))) })
	return c
}

// step takes the next step. It never reduces the capacity below the lower one of the old and the new size.
func (c *change) step(ctx context.Context) error {
	if err := c.findAutoscaler(ctx); err != nil {
		return err
	}
	c.roundCPU()
	refusal := c.keepAutoscaled()
	if c.workload.operated != nil {
		return cmp.Or(c.stepWithOperator(ctx), refusal)
	}
	return cmp.Or(c.stepInPlace(ctx), refusal)
}

// stepInPlace takes the next step with the pods themselves, and with the template where that is impossible.
func (c *change) stepInPlace(ctx context.Context) error {
	if pod := c.findPod(c.awaitsUnwantedCPU); pod != nil {
		if err := c.revertResizes(ctx); err != nil {
			return err
		}
		return c.changed(ctx, nextStepDelay, "took back a resize that the node of the pod %s had no room for", pod.Name)
	}
	grew, err := c.grow(ctx)
	restoring := c.restore(ctx) // neither waits for the other
	if err := cmp.Or(restoring, err); err != nil {
		return err
	}
	if err := c.noteTarget(ctx); err != nil {
		return err
	}
	if err := c.checkQuiet(); err != nil {
		return err
	}
	replicas := c.replicas()
	if replicas > c.workload.replicas && c.addsReplicasFirst() {
		return c.scale(ctx, replicas)
	}
	if !grew { // as in a dry run
		if err := c.resize(ctx); err != nil {
			return err
		}
	}
	if replicas != c.workload.replicas {
		return c.scale(ctx, replicas)
	}
	if missing := int(replicas) - len(c.pods); missing != 0 && !c.DryRun {
		return wait(pollInterval, "it has %d pods, and should have %d", len(c.pods), replicas)
	}
	return nil
}

// replicas returns the desired number of replicas. If the recommendation does not change them, that is the current number.
func (c *change) replicas() int32 {
	has, gets := c.recommendation.GetCurrent().GetReplicas(), c.recommendation.GetTarget().GetReplicas()
	if gets == 0 || gets == has || isSidecar(c.recommendation) {
		return c.workload.replicas
	}
	return gets
}

func isSidecar(r *tidemarkv1.Recommendation) bool {
	_, ok := model.MainService(r.GetService(), r.GetWorkload())
	return ok
}

// addsReplicasFirst reports whether new replicas have to be there before the others change: because those get smaller, or
// because a single one may have to restart.
func (c *change) addsReplicasFirst() bool {
	if c.workload.replicas == 1 && c.disruption() == tidemarkv1.Disruption_DISRUPTION_ROLLING {
		return true
	}
	for i := range c.pods {
		if shrinks(c.resourcesOf(&c.pods[i]), c.targetOf(&c.pods[i])) {
			return true
		}
	}
	return false
}

// disruption returns what the change may do to the service.
func (c *change) disruption() tidemarkv1.Disruption {
	if d := c.recommendation.GetDisruption(); d != tidemarkv1.Disruption_DISRUPTION_UNSPECIFIED {
		return d
	}
	return tidemarkv1.Disruption_DISRUPTION_NONE
}

// changed ends a step that has changed something. The next one follows after the delay.
func (c *change) changed(ctx context.Context, delay time.Duration, format string, args ...any) error {
	if !c.DryRun {
		c.hasChanged = true
		return wait(delay, format, args...)
	}
	c.Logger.InfoContext(ctx, "dry run: would have "+fmt.Sprintf(format, args...), "service", c.recommendation.GetService(), "workload", c.workload.String())
	return nil
}

func (c *change) dryRun() []string {
	if c.DryRun {
		return []string{metav1.DryRunAll}
	}
	return nil
}

// wait is an error that says why a change has to wait.
func wait(delay time.Duration, format string, args ...any) error {
	return &agent.Error{
		Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, RetryAfter: delay,
	}
}

// refuse is an error that says why a change is not made unless somebody changes the workload or the cluster.
func refuse(format string, args ...any) error {
	return &agent.Error{
		Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, RetryAfter: refusedInterval,
	}
}
