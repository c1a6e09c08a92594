package plan

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// checkController refuses if something else makes the workload, and would change back its template or replicas.
func (p *planner) checkController() *Action {
	if name := p.Workload.StrictOperator; name != "" {
		return refuse("it is managed by an operator (%s), which would undo the change: set the size in its custom resource, or %s", name, HowToEnable(name))
	}
	owner := metav1.GetControllerOfNoCopy(p.Workload)
	if owner == nil || p.Agent.ForceConflicts {
		return nil
	}
	return refuse("it is managed by the %s %s, which would undo the change: set the size there, %s, or start the agent with --force-conflicts",
		owner.Kind, owner.Name, HowToEnable(owner.Kind))
}

// checkTake refuses if a field belongs to a deployer, such as Helm.
func (p *planner) checkTake(field pods.SpecField) *Action {
	if err := field.CheckTake(p.Agent.ForceConflicts); err != nil {
		return refuse("%v", err)
	}
	return nil
}

// HowToEnable tells how the agent can resize the pods of a kind of custom resource.
func HowToEnable(kind string) string {
	if builtIn := operator.BuiltInFor(kind); builtIn != nil {
		return "start the agent with --operator " + builtIn.Name
	}
	return "describe the kind for --operator (docs/reference/formats.md)"
}

// checkOperatorIdle waits while the workload's operator is paused or changes pods.
func checkOperatorIdle(w *pods.Workload) *Action {
	switch r := w.Resource(); {
	case r == nil:
		return nil
	case r.Paused() != "":
		return wait(BlockedInterval, "the %s is paused: %s", r, r.Paused())
	case r.Rolling() != "":
		return wait(5*PollInterval, "the %s is rolling or not ready: %s", r, r.Rolling())
	default:
		return nil
	}
}

// soonestRelease tells a program that undoes a change from a release by a person, which comes later.
const soonestRelease = time.Hour

// checkNotUndone refuses if a program, such as Argo CD or an operator, has soon undone the agent's change of a field. It would do
// that again, and pods would be replaced, or made and removed, each time.
func checkNotUndone(w *pods.Workload, field, annotation string) *Action {
	own, other, others := w.LastChanges(field, annotation)
	if others.Sub(own) > soonestRelease {
		return nil
	}
	return refuse("%s has undone a change of its %s: configure it to ignore that field, and then remove the annotation %s", other, field, annotation)
}
