package planner

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// Other programs may manage the same workload: an operator, or a deployer such as Helm or Argo CD that applies a manifest again and again.
// They would undo a change of the template or the replicas, and each round would replace pods. The checks in this file refuse such a
// change. Each returns nil if the change may be made.

// checkController refuses if an operator or another controller has created the workload, and would change back its template or replicas.
// The flag --force-conflicts overrides that, except for a strict operator, which may delete the workload or replace its pods when it finds
// a change.
func (g *guard) checkController() *Action {
	if name := g.Workload.StrictOperator; name != "" {
		return refuse("it is managed by an operator (%s), which would undo the change: set the size in its custom resource, or %s", name, HowToEnable(name))
	}
	owner := metav1.GetControllerOfNoCopy(g.Workload)
	if owner == nil || g.Agent.ForceConflicts {
		return nil
	}
	return refuse("it is managed by the %s %s, which would undo the change: set the size there, %s, or start the agent with --force-conflicts",
		owner.Kind, owner.Name, HowToEnable(operator.KindOf(owner.APIVersion, owner.Kind)))
}

// checkFieldOwnership refuses if a deployer, such as Helm, has applied the field and no annotation on the object allows the agent to change
// the field anyway.
func (g *guard) checkFieldOwnership(field pods.SpecField) *Action {
	if err := field.CheckMayChange(g.Agent.ForceConflicts); err != nil {
		return refuse("%v", err)
	}
	return nil
}

// HowToEnable tells a user how to let the agent resize the pods of a kind of custom resource. Tidemark has built-in descriptions of some
// operators, which only have to be turned on. For any other, the user has to write a description.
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

// undoWindow separates a program that undoes the agent's change from a person's next release. Another change of the same field within this
// time counts as undoing it.
const undoWindow = time.Hour

// checkNotUndone refuses if a program, such as Argo CD or an operator, has undone the agent's last change of a field within undoWindow. The
// program would do that again, and each time pods would be replaced, or created and removed.
//
// The caller has already found that the field no longer has the agent's value, so only the time is checked here. The annotation is the one
// in which the agent has recorded its change.
func checkNotUndone(w *pods.Workload, field, annotation string) *Action {
	agentTime, manager, managerTime := w.LastChanges(field, annotation)
	if managerTime.Sub(agentTime) > undoWindow {
		return nil
	}
	return refuse("%s has undone a change of its %s: configure it to ignore that field, and then remove the annotation %s", manager, field, annotation)
}

// checkResourceOwner refuses if the agent must not change the object that contains a field: another controller manages that object, or the
// object is a Deployment from which the custom resource takes its pod template, and which still runs pods of its own.
func (g *guard) checkResourceOwner(field *operator.Field) *Action {
	object := field.Object
	if owner := metav1.GetControllerOfNoCopy(object); owner != nil && !g.Agent.ForceConflicts {
		return refuse("the %s %s is managed by the %s %s, which would undo the change: set the size there, or start the agent with --force-conflicts",
			object.GetKind(), object.GetName(), owner.Kind, owner.Name)
	}
	if replicas, _, _ := unstructured.NestedInt64(object.Object, "spec", "replicas"); object == g.Workload.Resource().Template && replicas > 0 {
		return refuse("its template is that of the Deployment %s, whose own pods would restart too: scale that to zero", object.GetName())
	}
	return nil
}

// checkFieldNotUndone is checkNotUndone for a field of a custom resource. It is called when the field no longer has the value of the
// agent's last change.
func checkFieldNotUndone(o *pods.Operated, field *operator.Field, last *note.FieldChange) *Action {
	manager := ""
	for _, entry := range field.Object.GetManagedFields() {
		if entry.Manager == kube.AgentFieldManager || entry.Time == nil {
			continue
		}
		since := entry.Time.Sub(last.Time.Time)
		if !pods.Manages(entry, "spec") || since < 0 || since > undoWindow {
			continue
		}
		// Without a status subresource, the operator shows up here each time it writes the status. So prefer a manager that does not write
		// the status.
		if manager == "" || !pods.Manages(entry, "status") {
			manager = entry.Manager
		}
	}
	if manager == "" {
		return nil
	}
	remedy := "restart the agent, or wait a day"
	// The agent records its change in an annotation of the resource only if that restarts no pods. Otherwise the record is in its memory.
	if o.Kind.Annotate {
		remedy = "remove the annotation " + note.FieldAnnotation(field)
	}
	return refuse("%s has undone a change of %s: configure it to ignore that field, and then %s", manager, field, remedy)
}
