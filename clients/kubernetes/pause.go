package kubernetes

import (
	"context"
	"errors"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
)

// This file keeps work that is already under way from beginning a change after a person has paused the agent.
//
// The agent begins no step (a decision and its writes) during a pause. But a step that has begun may wait seconds for its workload's lock
// or for the API server. If it went on, it could evict a pod, and the new pod would start with the size of the template, because the
// agent's admission webhook changes no pod during a pause.

var errPaused = errors.New("the agent is paused")

// checkNotPaused fails while a person has paused the agent.
func (k *Controller) checkNotPaused() error {
	if _, pause := k.status(); planner.IsStopped(pause) {
		return wait(planner.PollInterval, "%w", errPaused)
	}
	return nil
}

// checkMayContinue is called between the writes of a step, with those that have been made so far. It fails if the agent is paused and those
// writes have changed nothing yet. A step that has changed something is allowed to finish, because its last write may be the annotation
// that says how to undo the change.
func (s *step) checkMayContinue(made []planner.Write) error {
	if slices.ContainsFunc(made, changesCluster) {
		return nil
	}
	return s.controller.checkNotPaused()
}

// changesCluster reports whether a write changes an object. The probes are only dry runs.
func changesCluster(write planner.Write) bool {
	switch write.(type) {
	case planner.ProbeEviction, planner.ProbeField:
		return false
	default:
		return true
	}
}

// pausableGroups is the client for groups, which are copies of a workload with another size that the agent creates if a recommendation asks
// for them. It refuses all writes while the agent is paused.
type pausableGroups struct {
	dynamic.ResourceInterface

	controller *Controller
}

func (p pausableGroups) Create(
	ctx context.Context, group *unstructured.Unstructured, options metav1.CreateOptions, subresources ...string,
) (*unstructured.Unstructured, error) {
	if err := p.controller.checkNotPaused(); err != nil {
		return nil, err
	}
	return p.ResourceInterface.Create(ctx, group, options, subresources...)
}

func (p pausableGroups) Update(
	ctx context.Context, group *unstructured.Unstructured, options metav1.UpdateOptions, subresources ...string,
) (*unstructured.Unstructured, error) {
	if err := p.controller.checkNotPaused(); err != nil {
		return nil, err
	}
	return p.ResourceInterface.Update(ctx, group, options, subresources...)
}

func (p pausableGroups) Delete(ctx context.Context, name string, options metav1.DeleteOptions, subresources ...string) error {
	if err := p.controller.checkNotPaused(); err != nil {
		return err
	}
	return p.ResourceInterface.Delete(ctx, name, options, subresources...)
}
