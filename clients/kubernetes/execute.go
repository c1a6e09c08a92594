package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file makes the writes that the planner has decided on, such as resizing a pod or patching a template. It then reports them in the
// log, in an Event and in the metrics.
//
// The planner is the package that decides what to do, and an "action" is one of its decisions. A step makes one such decision for one
// container of a workload, and executes it. Errors from wait say that a later attempt may succeed, and errors from refuse that somebody has
// to change something first.

const (
	fieldManager = kube.AgentFieldManager
	// noteManager is the field manager for the agent's annotations on pods, and for its notes: the annotations in which a workload has its
	// applied size. It differs from fieldManager, because some workloads have changes of templates and replicas that were stored without a
	// time. The agent dates those by the time of fieldManager's entry in managedFields, so writing a note must not update that entry.
	noteManager = "tidemark-agent-notes"
	// eventTimeout is short, because the workload stays locked meanwhile, and its next change may be urgent.
	eventTimeout = 2 * time.Second
)

// countedActions are the values of the label of tidemark_agent_pod_actions_total.
var countedActions = map[planner.Event]string{
	planner.SizedNewPod: "resize", planner.Nudged: "nudge", planner.Replaced: "replace", planner.Restored: "restore",
	planner.GaveWay: "give_way", planner.Moved: "move",
}

// object is a part of a patch.
type object = map[string]any

// execute makes the writes of an action in order, and then reports the action. It returns how many writes have succeeded.
func (s *step) execute(ctx context.Context, action planner.Decision) (int, error) {
	for i, write := range action.Writes {
		// Stop if a person has paused the agent, unless the writes so far have changed something and the action has to be completed.
		if err := s.checkMayContinue(action.Writes[:i]); err != nil {
			return i, err
		}
		if err := s.write(ctx, write); err != nil {
			return i, err
		}
		// A nudge adds a few KiB to a memory limit, so that a kubelet that has missed an earlier resize updates the pod's cgroup.
		if resize, ok := write.(planner.ResizePod); ok && action.Event == planner.Nudged {
			s.controller.cgroups.CountNudge(resize.Pod, time.Now())
		}
	}
	if action.Notice != "" && !s.actuator.DryRun { // A notice is an Event about something that the agent cannot change.
		s.actuator.createEvent(ctx, s.Workload, planner.NodeFull, "container "+s.Container+": "+action.Notice)
	}
	if len(action.Writes) > 0 {
		// Admitted is the recommendation that is being applied, if there is one. Recommendation is the latest.
		s.actuator.record(ctx, s.Workload, action.EventFor(cmp.Or(s.Admitted, s.Recommendation)), action.Describe(s.Container, s.Recommendation))
		s.countAction(&action)
	}
	return len(action.Writes), nil
}

// countAction counts an executed action in the metrics. If the action has moved a pod to another node, it also tells Tidemark's server.
func (s *step) countAction(action *planner.Decision) {
	if s.actuator.DryRun {
		return
	}
	if label := countedActions[action.Event]; label != "" {
		s.controller.actions.WithLabelValues(label).Inc()
	}
	// host is the agent that runs the Controller and talks to the server. It is nil if the Controller runs without one.
	if host := s.controller.sharer.host.Load(); host != nil && action.MovedPod != "" {
		host.ReportMove(s.Recommendation, action.MovedPod, action.Reason)
	}
}

// record logs what the agent has done, and tells those who look at the workload by an Event.
func (a *Actuator) record(ctx context.Context, w *pods.Workload, reason planner.Event, message string) {
	if a.DryRun {
		a.Logger.InfoContext(ctx, "dry run: would have changed a workload", "workload", w.String(), "change", message)
		return
	}
	a.Logger.InfoContext(ctx, "changed a workload", "workload", w.String(), "change", message)
	if reason != planner.Recorded { // Recorded stands for routine writes, which are only logged.
		a.createEvent(ctx, w, reason, message)
	}
}

// warnings are the reasons of the Events whose type is Warning.
var warnings = []planner.Event{planner.Restored, planner.TookBackResize, planner.Moved, planner.NodeFull, planner.TemplateTooSmall, planner.SettingIgnored}

func (a *Actuator) createEvent(ctx context.Context, w *pods.Workload, reason planner.Event, message string) {
	if w.Pool.Name != "" {
		message = "node pool " + w.Pool.Name + ": " + message
	}
	event := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{GenerateName: w.Name + "-"},
		InvolvedObject: corev1.ObjectReference{APIVersion: w.APIVersion, Kind: model.KindName(w.Kind), Namespace: w.Namespace, Name: w.Name, UID: w.UID},
		Type:           corev1.EventTypeNormal, Reason: string(reason), Message: message, Source: corev1.EventSource{Component: kube.EventSource},
		Count: 1, FirstTimestamp: metav1.Now(), LastTimestamp: metav1.Now(), ReportingController: fieldManager,
	}
	if slices.Contains(warnings, reason) {
		event.Type = corev1.EventTypeWarning
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	if _, err := a.Client.CoreV1().Events(w.Namespace).Create(ctx, event, metav1.CreateOptions{}); err != nil {
		a.Logger.DebugContext(ctx, "cannot record an Event", "workload", w.String(), "error", err) // A missing permission has its own warning.
	}
}

// isRejection reports whether a write has certainly not been made, and would not be if it were simply repeated.
func isRejection(err error) bool {
	if errors.Is(err, errPaused) {
		return false // The write follows after the pause, so the planner must not look for another way.
	}
	if _, isExplained := errors.AsType[*agent.Error](err); isExplained {
		return true // It is from wait or refuse.
	}
	answer, ok := errors.AsType[*apierrors.StatusError](err)
	return ok && answer.Status().Code < http.StatusInternalServerError
}

func (s *step) write(ctx context.Context, write planner.Write) error {
	switch write := write.(type) {
	case planner.ResizePod:
		return s.resizePod(ctx, write)
	case planner.EvictPod:
		return s.evict(ctx, write.Pod)
	case planner.ProbeEviction:
		return s.probeEviction(ctx, write)
	case planner.AnnotatePod:
		return s.annotatePod(ctx, write)
	case planner.SetNote:
		return s.setNote(ctx, write.Note)
	case planner.SetTemplate:
		return s.setTemplate(ctx, write)
	case planner.SetReplicas:
		return s.setReplicas(ctx, write)
	case planner.PatchField:
		return s.patchField(ctx, write)
	case planner.ProbeField:
		options := metav1.PatchOptions{FieldManager: fieldManager, DryRun: []string{metav1.DryRunAll}}
		return s.actuator.Operators.patch(ctx, s.Workload.Resource(), write.Field.Object, types.JSONPatchType, write.Patch, options)
	default:
		return fmt.Errorf("unknown write %T", write)
	}
}

func (a *Actuator) dryRun() []string {
	if a.DryRun {
		return []string{metav1.DryRunAll}
	}
	return nil
}

func (s *step) options(manager string) metav1.PatchOptions {
	return metav1.PatchOptions{FieldManager: manager, DryRun: s.actuator.dryRun()}
}

func (s *step) resizePod(ctx context.Context, write planner.ResizePod) error {
	s.recordSizes(ctx, write) // Remember the pod's earlier sizes, which limit later resizes if a dry run gives no answer.
	pod := write.Pod
	list, _ := pods.ContainerPath(&pod.Spec, write.Container)
	metadata := object{"uid": pod.UID}
	// If the step has read the pod from an informer, it may have missed a later resize, which this patch would undo. With the
	// resourceVersion, the patch fails instead.
	if s.isFromCaches {
		metadata["resourceVersion"] = pod.ResourceVersion
	}
	patch, err := json.Marshal(object{
		"metadata": metadata, "spec": object{list: []object{{"name": write.Container, "resources": write.Resources}}},
	})
	if err != nil {
		return err
	}
	patched, err := s.actuator.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, s.options(fieldManager), "resize")
	switch {
	case apierrors.IsConflict(err) && s.isFromCaches:
		return wait(planner.NextStepDelay, "the pod %s has just changed", pod.Name)
	case apierrors.IsNotFound(err):
		return wait(planner.PollInterval, "resize the pod %s: it is gone, or the API server is older than Kubernetes 1.33: %w", pod.Name, err)
	case err != nil:
		return err
	}
	s.controller.recordResize(patched)
	for _, container := range slices.Concat(patched.Spec.Containers, patched.Spec.InitContainers) {
		if container.Name == write.Container && !pods.SizeOf(container.Resources).HasRequestsOf(pods.SizeOf(write.Resources)) {
			return refuse("the pod %s did not get the requested size: a webhook changed it", pod.Name)
		}
	}
	return nil
}

// annotatePod sets an annotation of a pod. It returns every failure as a rejection, so that the step decides again without this write.
// Other webhooks are called for this patch although not for a resize, and one that is down must not hold up an urgent raise.
func (s *step) annotatePod(ctx context.Context, write planner.AnnotatePod) error {
	pod := write.Pod
	patch, err := json.Marshal(object{"metadata": object{"uid": pod.UID, "annotations": object{write.Name: write.Value}}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	if _, err := s.actuator.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.MergePatchType, patch, s.options(noteManager)); err != nil {
		s.actuator.Logger.WarnContext(ctx, "cannot annotate a pod", "workload", s.Workload.String(), "pod", pod.Name, "error", err)
		return refuse("annotate the pod %s: %w", pod.Name, err)
	}
	return nil
}

func (s *step) setTemplate(ctx context.Context, write planner.SetTemplate) error {
	w, options := s.Workload, s.options(fieldManager)
	// Server-side apply fails if another manager, such as Helm, owns the resources. Take them over only if the agent is configured to, or
	// if the workload's owner has allowed it with an annotation.
	options.Force = new(s.actuator.ForceConflicts || w.TemplateResources(s.Container).IsHandedOver())
	metadata := object{"name": w.Name, "namespace": w.Namespace, "uid": w.UID}
	if write.Annotations != nil {
		metadata["annotations"] = write.Annotations
	}
	err := s.patchWorkload(ctx, types.ApplyPatchType,
		object{"apiVersion": w.APIVersion, "kind": w.Kind, "metadata": metadata, "spec": object{"template": write.Template}}, options)
	if apierrors.HasStatusCause(err, metav1.CauseTypeFieldManagerConflict) {
		return refuse("%w: change the resources in its manifest, or hand them over with the annotation `%s: resources`", err, pods.HandOverAnnotation)
	}
	return err
}

func (s *step) setReplicas(ctx context.Context, write planner.SetReplicas) error {
	err := s.patchWorkload(ctx, types.MergePatchType, object{
		"metadata": object{"resourceVersion": s.Workload.ResourceVersion, "annotations": write.Annotations}, "spec": object{"replicas": write.Replicas},
	}, s.options(fieldManager))
	if apierrors.IsConflict(err) {
		return wait(planner.PollInterval, "it has just been changed")
	}
	return err
}

func (s *step) patchWorkload(ctx context.Context, patchType types.PatchType, patch object, options metav1.PatchOptions) error {
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	kind := builtInKinds[s.Workload.Kind]
	answer := kind.client(s.actuator.Client).Patch(patchType).Namespace(s.Workload.Namespace).Resource(kind.resource).Name(s.Workload.Name).
		VersionedParams(&options, metav1.ParameterCodec).Body(body).Do(ctx)
	return s.controller.recordPatch(s.Workload, answer)
}

// patchField changes a size in an operator's custom resource, and stores the agent's record of that change. The record is an annotation in
// the same patch. Some operators restart their pods when the resource is annotated, so for those it is kept in memory instead.
func (s *step) patchField(ctx context.Context, write planner.PatchField) error {
	operators, resource, patch := s.actuator.Operators, s.Workload.Resource(), write.Patch
	if resource.Kind.Annotate {
		patch = append(patch, write.Field.SetAnnotation(write.Annotation, write.Record))
	}
	switch err := operators.patch(ctx, resource, write.Field.Object, types.JSONPatchType, patch, s.options(fieldManager)); {
	case apierrors.IsConflict(err):
		return wait(planner.NextStepDelay, "its custom resource has just been changed")
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err), apierrors.IsBadRequest(err): // by RBAC, the schema or a webhook
		return refuse("change %s: %w", write.Field, err)
	case err != nil:
		return fmt.Errorf("change %s: %w", write.Field, err)
	case !resource.Kind.Annotate && !s.actuator.DryRun:
		operators.remember(resource, write.Annotation, &write.Record)
	}
	return nil
}
