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

// This file has the agent's unit of work, the step. A step is for one service, which is one container of a workload with all its replicas.
// It reads the cluster into a snapshot, asks the package planner for the next action, and executes that. Begin with step.run.

// stepTimeout bounds one step, which is a few requests.
const stepTimeout = 30 * time.Second

// Actuator finds, reads and changes workloads for a Controller.
//
// A service's key has the form tenant/name, where the tenant is usually a namespace.
type Actuator struct {
	Client kubernetes.Interface
	// Dynamic reads and writes the groups of a recommendation, which are copies of a workload with another size.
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

	notes annotationMemory // the agent's annotations for workloads that cannot store them; see notes.go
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

	actuator           *Actuator
	controller         *Controller
	isFromCaches       bool             // the constraints are from the informers' caches, whose objects are incomplete
	hasSetNote         bool             // the step has written the note (the agent's annotation), which the snapshot predates
	isConfirmed        bool             // Tidemark's server has confirmed that the recommendation is still valid
	workloadsInTransit []*pods.Workload // workloads with a terminating or unscheduled pod; read just after the agent's start
	evictions          int              // how many evictions had begun when the step last called readKeptRoom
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

// cachedRescue saves reads from the API server during a rescue, which is an urgent scale-up. If the caches show that all pods have been
// resized already, it returns a step whose workload and pods are from the caches. Otherwise it returns nil.
func (k *Controller) cachedRescue(ctx context.Context, r *tidemarkv1.Recommendation) *step {
	key := k.actuator.locate(r)
	from := k.cachesOf(key.namespace)
	if _, isWatched := from.lastKnown(key); !isWatched || !model.IsRescue(r) || key.kind == pods.DaemonSet {
		return nil
	}
	service, err := k.actuator.findService(ctx, from, r)
	if err != nil {
		return nil // The caches may be out of date, so let the caller ask the API server.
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
	k.addStateTo(&s.Snapshot)
	return s
}

// run asks the planner for the next action, and executes it. Each round of the loop goes through these stages:
//
//  1. The planner decides from the snapshot.
//  2. If the snapshot was not enough for that decision, readWhatIsNeeded reads more, and a new round begins.
//  3. The step ends with an error if it may not write, or if Tidemark's server has not confirmed a change that needs confirmation.
//  4. The writes are made. If the API server rejects one, the rejection goes into the snapshot, and a new round lets the planner find
//     another way. Otherwise the step is over.
//
// The snapshot is in one of three states:
//
//   - Constraints (quotas, nodes and the like) is nil. The workload and the pods are from the informers' caches, or out of date.
//   - isFromCaches is set. The constraints have been added, but the workload and the pods are still from the caches.
//   - Otherwise the workload and the pods are from the API server.
//
// Writes are made only in the last state. The exception is a nudge, which adds a few KiB to a memory limit (isKnownNudge).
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
		// The planner asks for a write that has been rejected in this step already, so it has found no other way.
		if err := action.Rejection(s.Rejections); err != nil {
			return action, err
		}
		if action.NeedsServer && !s.confirmWithServer(ctx) {
			return action, wait(planner.PollInterval, "the server has yet to confirm the change")
		}
		// Tell the other services which free capacity this action counts on. That fails if another step has evicted a pod meanwhile, whose
		// replacement may need the same capacity. Then read what is reserved for such replacements, and decide again.
		if !s.publishCommitments(&action) {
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
		// Read everything again if this step has made writes, which the snapshot does not show. Do so too if the step has used objects from
		// the informers, because those may have been out of date and so have caused the rejection.
		if written > 0 || usesWatches {
			s.Constraints = nil
		}
	}
}

// checkMayWrite fails if this replica of the agent has lost its Lease, or the namespace no longer matches its selector. It is called after
// the reads, which may have taken a while. A step that undoes the agent's changes in a namespace needs only the Lease.
func (s *step) checkMayWrite() error {
	if s.IsLeaving {
		return s.controller.election.check()
	}
	return cmp.Or(s.controller.election.check(), s.controller.selection.check(s.Workload.Namespace))
}

// confirmWithServer reports whether the step's recommendation is still valid, as Tidemark's server may have withdrawn it.
func (s *step) confirmWithServer(ctx context.Context) bool {
	// host is the agent that talks to the server. If the Controller runs without one, there is no server to ask.
	host := s.controller.sharer.host.Load()
	s.isConfirmed = s.isConfirmed || host == nil || host.IsUpToDate(ctx, s.Recommendation)
	return s.isConfirmed
}

// readWhatIsNeeded adds the facts to the snapshot that the planner has lacked for an action. It reports whether it has read anything, in
// which case the planner has to decide again. A snapshot without Constraints is from the caches, or out of date.
func (s *step) readWhatIsNeeded(ctx context.Context, action *planner.Decision) (bool, error) {
	switch {
	// A write has to be decided from the API server's own answers.
	case s.Constraints == nil && len(action.Writes) > 0 && !s.isKnownNudge(action):
		return true, s.readAgain(ctx)
	// The planner has come to a decision without writes, and has needed no constraints for that.
	case s.Constraints == nil && !action.NeedsConstraints && len(action.Writes) == 0:
		return false, nil
	// All pods have been resized for an urgent scale-up, so the caches are enough to wait for the kubelets.
	case s.Constraints == nil && s.awaitsOnlyKubelets():
		return true, s.readFromCaches(ctx)
	// The planner needs the constraints, or has decided more from cached ones than they can be trusted for.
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
	s.answerQuestions(ctx, action.Questions)
	return len(action.Questions) > 0, nil
}

// isKnownNudge reports whether a decision only nudges a container, and an earlier dry run has covered that. A nudge adds a few KiB to a
// memory limit, to make a kubelet update the pod's cgroup. The caches are enough for such a decision.
func (s *step) isKnownNudge(action *planner.Decision) bool {
	isUnknown := func(q dryrun.Question) bool { return !s.controller.prober.HasAdmittedNudges(q) }
	return action.Event == planner.Nudged && len(action.Writes) == 1 && !slices.ContainsFunc(action.Questions, isUnknown)
}

// onlyWaits reports whether a decision is done or waits, and names no obstacle. Only such a decision can be trusted if it is from the
// caches. Those lack parts of each object, so an obstacle might look different with the complete objects.
func onlyWaits(action *planner.Decision) bool {
	switch {
	case len(action.Writes) > 0, action.Outcome == planner.Refuse, action.Unapplied != nil:
		return false
	case action.NeedsAllPods, len(action.NeedsVolumes) > 0, len(action.Questions) > 0:
		return false
	default:
		return action.Problem == "" && action.Outage == ""
	}
}

// toApplyResult converts the result of a step to the return values of ApplyWithLimits, which the agent reports to Tidemark's server. A
// finished change returns its requests and limits. In every other case, an error says why the change waits or is refused.
func (s *step) toApplyResult(action *planner.Decision, err error) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	// partial is the size after a change that a constraint has cut short. It is set only if the server cannot learn the service's size from
	// metrics, that is, if IsReported is false.
	var partial *tidemarkv1.Size
	switch {
	case err != nil:
	// The planner has not worked on the recommendation that the caller wants applied.
	case !action.HasActiveChange:
		err = wait(planner.BlockedInterval, "a newer recommendation holds it, or has another target")
	case action.Outcome == planner.Done, action.Outcome == planner.Change && s.actuator.DryRun:
		size, limits := action.Size.ToAPI(s.Workload)
		if len(s.Pods) == 0 || s.Workload.IsAsleep() {
			// The workload has no pods or is scaled to zero, so no pod shows the limits.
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
		if rest := action.Unapplied; rest != nil {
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
