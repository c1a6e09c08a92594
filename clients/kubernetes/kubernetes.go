// Package kubernetes resizes StatefulSets, Deployments, DaemonSets and CronJobs, and the pods of operators through their custom
// resources (Operators).
//
// CPU and memory are changed in place. Pods that shrink or restart do so one at a time. Where resizing in place is not possible,
// the pod template is changed, if the recommendation allows restarts. The number of replicas is
// changed if the recommendation changes it. A workload that is scaled to zero stays so.
//
// Every call of Apply and every event reads the state of the cluster and takes one step; the agent calls again until the sizes match.
// All that matters is kept in the cluster, so after a restart the agent continues where it left off. Package planner decides each step.
//
// After pods were resized in place, the template keeps its old size, as changing it would restart them. The size is noted on
// the workload instead. The Controller gives it to new pods, and repairs resizes that were not applied.
package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// stepTimeout bounds one step, which is a few requests.
const stepTimeout = 30 * time.Second

// Actuator finds, reads and changes workloads for a Controller.
type Actuator struct {
	Client kubernetes.Interface
	// Dynamic keeps the groups of a recommendation.
	Dynamic dynamic.Interface
	// Workload is the namespace and name of a service's workload, with {tenant} and {name} for the parts of the service's
	// key. By default it is the recommendation's workload, or "{tenant}/{name}" if that is absent.
	Workload string
	// Container is resized where there are several and the pod template does not say which is the service, by the annotation
	// kubectl.kubernetes.io/default-container. The container of a recommendation's workload takes precedence.
	Container string
	// ForceConflicts changes a template, a custom resource or a number of replicas also where somebody else has set it, such as Helm
	// or an operator. The annotation tidemark.dev/hand-over does that for the applied fields of one object.
	ForceConflicts bool
	// DryRun has the API server check changes without making them.
	DryRun bool
	// Operators are the kinds of custom resource that are changed. It may be nil.
	Operators *Operators
	// LargestNode is the allocatable CPU and memory of the largest node that a cluster autoscaler can add. If it is nil, the
	// present nodes count as the largest, unless Karpenter has made them.
	LargestNode *tidemarkv1.Size
	Logger      *slog.Logger

	notes memory // of the workloads whose operator would remove them
}

// smallestSize returns the size of a service, or nil if it has no pods. If its pods differ, the smallest one counts.
func (a *Actuator) smallestSize(ctx context.Context, from reader, r *tidemarkv1.Recommendation, self planner.Agent) (*tidemarkv1.Size, error) {
	service, err := a.findService(ctx, from, r)
	if err != nil {
		return nil, err
	}
	if service.Pods, err = from.listPods(ctx, service.Workload); err != nil {
		return nil, fmt.Errorf("%s: %w", service.Workload, err)
	}
	return planner.SmallestSize(&planner.Snapshot{Service: service, Agent: self}), nil
}

// step is one decision for a service and its execution. Recommendations and events in the cluster both lead to one.
type step struct {
	planner.Snapshot

	actuator     *Actuator
	controller   *Controller
	isFromCaches bool             // see readFromCaches
	hasSetNote   bool             // so the snapshot may lack it
	isConfirmed  bool             // see confirm
	incomplete   []*pods.Workload // see readIncompleteWorkloads
	evictions    int              // how many had begun when it read the kept room
}

// newStep reads what it takes to apply a recommendation.
func (k *Controller) newStep(ctx context.Context, r *tidemarkv1.Recommendation) (*step, error) {
	if s := k.cachedRescue(ctx, r); s != nil {
		return s, nil
	}
	service, err := k.actuator.findService(ctx, k.actuator, r)
	if err != nil {
		return nil, err
	}
	s := k.stepFor(service)
	if err := s.readCluster(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", s.Workload, err)
	}
	if !s.HasContainer() {
		return nil, refuse("%s: it has no container %q", s.Workload, s.Container)
	}
	return s, nil
}

// cachedRescue returns a step from the caches, as after an event, if those show that all pods have been given a rescue. Otherwise it returns nil.
func (k *Controller) cachedRescue(ctx context.Context, r *tidemarkv1.Recommendation) *step {
	key := k.actuator.locate(r)
	from := k.cachesOf(key.namespace)
	if _, isWatched := from.lastKnown(key); !isWatched || !model.IsRescue(r) || key.kind == pods.DaemonSet {
		return nil
	}
	service, err := k.actuator.findService(ctx, from, r)
	if err != nil {
		return nil // The API server has the last word on that.
	}
	service.Pods, _ = from.listPods(ctx, service.Workload) // It fails only for an unknown index.
	if s := k.stepFor(service); s.awaitsOnlyKubelets() {
		return s
	}
	return nil
}

func (k *Controller) stepFor(service planner.Service) *step {
	a := k.actuator
	s := &step{actuator: a, controller: k, Snapshot: planner.Snapshot{
		Service: service, IsReported: a.reportedWorkload(service.Recommendation) != nil, Rejections: map[string]error{},
		Agent: planner.Agent{ForceConflicts: a.ForceConflicts, DryRun: a.DryRun, LargestNode: pods.SizeFromAPI(a.LargestNode, nil)},
	}}
	k.describe(&s.Snapshot)
	return s
}

// run decides and executes. Apart from nudges, it writes only what was decided from the API server's own answers, not from the caches.
// After a write is rejected it decides again, and fails if the plan has no other way.
func (s *step) run(ctx context.Context) (planner.Decision, error) {
	for {
		action := planner.Next(&s.Snapshot, time.Now())
		hasRead, err := s.readWhatIsNeeded(ctx, &action)
		if err != nil {
			return action, err
		}
		if hasRead {
			continue
		}
		if err := s.checkMayWrite(); err != nil {
			return action, err
		}
		if err := action.Rejection(s.Rejections); err != nil {
			return action, err
		}
		if action.NeedsServer && !s.confirm(ctx) {
			return action, wait(planner.PollInterval, "the server has yet to confirm the change")
		}
		if !s.shareStake(&action) {
			s.readKeptRoom()
			continue
		}
		written, err := s.execute(ctx, action)
		if err == nil {
			s.History = action.History
		}
		if !isRejection(err) {
			return action, err
		}
		usesWatches := s.mayUseWatches()
		s.Rejections[action.Writes[written].ID()] = err
		if written > 0 || usesWatches {
			s.Constraints = nil
		}
	}
}

// checkMayWrite fails if the agent has lost its lease or the namespace. It follows the reads, which may have taken a while.
func (s *step) checkMayWrite() error {
	if s.IsLeaving {
		return s.controller.election.check()
	}
	return cmp.Or(s.controller.election.check(), s.controller.selection.check(s.Workload.Namespace))
}

// confirm reports whether the server still stands by the recommendation.
func (s *step) confirm(ctx context.Context) bool {
	host := s.controller.sharer.host.Load()
	s.isConfirmed = s.isConfirmed || host == nil || host.IsUpToDate(ctx, s.Recommendation)
	return s.isConfirmed
}

// readWhatIsNeeded adds to the snapshot what an action has lacked, and reports whether that was anything.
func (s *step) readWhatIsNeeded(ctx context.Context, action *planner.Decision) (bool, error) {
	switch {
	case s.Constraints == nil && len(action.Writes) > 0 && !s.isKnownNudge(action):
		return true, s.readAgain(ctx)
	case s.Constraints == nil && !action.NeedsConstraints && len(action.Writes) == 0:
		return false, nil
	case s.Constraints == nil && s.awaitsOnlyKubelets():
		return true, s.readFromCaches(ctx)
	case s.Constraints == nil, s.isFromCaches && !onlyWaits(action) && !s.isKnownNudge(action):
		return true, s.readAgain(ctx)
	}
	if action.NeedsAllPods {
		s.readAllPods()
	}
	if len(action.NeedsVolumes) > 0 {
		s.readVolumes(ctx, action.NeedsVolumes)
	}
	if action.NeedsAllPods || len(action.NeedsVolumes) > 0 {
		return true, nil // The next decision may have other questions.
	}
	s.answer(ctx, action.Questions)
	return len(action.Questions) > 0, nil
}

// isKnownNudge reports whether a decision only nudges a container for whose raise the dry run has left room. The caches are enough for that.
func (s *step) isKnownNudge(action *planner.Decision) bool {
	isUnknown := func(q dryrun.Question) bool { return !s.controller.prober.HasAdmittedNudges(q) }
	return action.Event == planner.Nudged && len(action.Writes) == 1 && !slices.ContainsFunc(action.Questions, isUnknown)
}

// onlyWaits reports whether a decision is done or waits, and has come across no obstacle that the whole objects might explain otherwise.
func onlyWaits(action *planner.Decision) bool {
	switch {
	case len(action.Writes) > 0, action.Outcome == planner.Refuse, action.Remainder != nil:
		return false
	case action.NeedsAllPods, len(action.NeedsVolumes) > 0, len(action.Questions) > 0:
		return false
	default:
		return action.Problem == "" && action.Outage == ""
	}
}

// report returns what agent.Controller's ApplyWithLimits does for the result of a step.
func (s *step) report(action *planner.Decision, err error) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	var partial *tidemarkv1.Size // for a server that has no other way to learn of a change that was cut
	switch {
	case err != nil:
	case !action.IsOpen:
		err = wait(planner.BlockedInterval, "a newer recommendation holds it, or has another target")
	case action.Outcome == planner.Done, action.Outcome == planner.Change && s.actuator.DryRun:
		size, limits := action.Size.ToAPI(s.Workload)
		if len(s.Pods) == 0 || s.Workload.IsAsleep() {
			limits = nil
		}
		return size, limits, nil
	case action.Cause != nil:
		err = action.Cause
	default:
		details := &agent.Error{
			Err: errors.New(action.Reason), Outcome: deferred, RetryAfter: action.Delay, Delegated: action.Delegated, NotStarted: action.NotStarted,
		}
		if action.Outcome == planner.Refuse {
			details.Outcome, details.Constraint = refused, action.Constraint
		}
		if rest := action.Remainder; rest != nil {
			details.Remainder = &agent.Error{Err: fmt.Errorf("%s: %s", s.Workload, rest.Reason), Outcome: refused, Constraint: rest.Constraint}
		}
		if details.Constraint != "" && !s.IsReported {
			partial = planner.SmallestSize(&s.Snapshot)
		}
		err = details
	}
	return partial, nil, fmt.Errorf("%s: %w", s.Workload, err)
}

const (
	deferred = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED
	refused  = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
)

// wait is an error that says why a change has to wait.
func wait(delay time.Duration, format string, args ...any) error {
	return &agent.Error{Err: fmt.Errorf(format, args...), Outcome: deferred, RetryAfter: delay}
}

// refuse is an error that says why a change is not made unless somebody changes the workload or the cluster.
func refuse(format string, args ...any) error {
	return &agent.Error{Err: fmt.Errorf(format, args...), Outcome: refused, RetryAfter: planner.RefusedInterval}
}

func isRefused(err error) bool {
	details, ok := errors.AsType[*agent.Error](err)
	return ok && details.Outcome == refused
}
