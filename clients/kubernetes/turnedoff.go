package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// A team turns sizing off with an annotation or a label: it sets the mode "off", or it opts the workload out. The agent normally hears of
// that indirectly. A source (the part of Tidemark that collects metrics and settings) reports the setting to Tidemark's server. The server
// then sends a recommendation, whose labels show the settings that it has seen. That takes a while, so this file reads the settings
// directly:
//
//   - remainingOffTime tells for how long new pods are left alone while the server has yet to see the setting.
//   - readTurnedOff passes that on to the planner, which decides on resizes.
//   - checkUnreadSettings deals with settings on an operator's custom resource, which some sources never report.

const (
	modeSetting = "mode"
	// maxUnconfirmedOff is how long the agent respects a setting that the server has not confirmed. A source may never see the annotation.
	maxUnconfirmedOff = 5 * time.Minute
)

// remainingOffTime returns for how much longer the new pods of a workload are left alone because its team has just turned sizing off, or 0.
// People restart their pods right after that, or in the same commit, so the first new pod is there before the server has said whether the
// setting counts. The namespace is nil or empty if it could not be read.
func (k *Controller) remainingOffTime(w *pods.Workload, namespace *corev1.Namespace) time.Duration {
	// Collect the settings in the form in which a source would report them: as labels whose names say where the setting was written.
	settings, writes := map[string]string{}, w.ManagedFields
	maps.Copy(settings, w.Labels)
	kube.TeamSettingsIn(w.Annotations).Or(w.Resource().Team()).AddTo(settings, labelname.OnWorkload)
	kube.TeamSettingsOf(w.Template.Annotations, w.Template.Labels).AddTo(settings, labelname.OnPods)
	if resource := w.Resource(); resource != nil {
		writes = slices.Concat(writes, resource.GetManagedFields())
	}
	if namespace != nil {
		kube.TeamSettingsOf(namespace.Annotations, namespace.Labels).AddTo(settings, labelname.OnNamespace)
		writes = slices.Concat(writes, namespace.ManagedFields)
	}
	// settings is what the objects say now. Below, r.GetLabels is what the server has seen of that.
	if !saysOff(settings) {
		return 0
	}
	remaining := max(0, time.Until(lastWriteOfMode(writes).Add(maxUnconfirmedOff)))
	_, hasOptedOut := labelname.FindOptOut(settings)
	for _, r := range k.recommendationsOf(w) {
		isOff := r.GetModes().GetCpu() == tidemarkv1.Mode_MODE_OFF && r.GetModes().GetMemory() == tidemarkv1.Mode_MODE_OFF
		switch {
		// The server agrees. The agent's annotation on the workload may still hold a size for new pods, so keep leaving them alone.
		case isOff && saysOff(r.GetLabels()):
			remaining = maxUnconfirmedOff
		// The server has seen the setting, and overrules it by the central policy or by a pin, which is a size that a person has fixed.
		case saysOff(r.GetLabels()):
			return 0
		// The server has not seen the setting yet. A pin may overrule the mode "off", though not an opt-out, so the server decides.
		case model.HasReason(r, reason.Pinned) && !hasOptedOut:
			return 0
		}
	}
	return remaining
}

// checkUnreadSettings fails if a custom resource has settings that the server does not know, and that may forbid a recommendation. That
// happens if the source is Prometheus, whose metrics never show those settings.
func checkUnreadSettings(w *pods.Workload, r *tidemarkv1.Recommendation) error {
	unread := w.Resource().Team().Unread(r.GetLabels())
	// "Off" may forbid any recommendation. Any other setting may forbid a change, but an urgent scale-up (a rescue) goes ahead.
	mayBeForbidden := unread.IsOff() || (model.HasChange(r) && !model.IsRescue(r) && len(unread.Values) > 0)
	// A hold, by which a team suspends all changes, always counts. The other settings do not count against a pinned size.
	if unread.Holds(time.Now()) || (mayBeForbidden && !model.HasReason(r, reason.Pinned)) {
		return errors.New(w.Resource().DescribeUnread(unread))
	}
	return nil
}

// saysOff reports whether the team's settings among the labels of a service turn sizing off.
func saysOff(labels map[string]string) bool {
	if _, hasOptedOut := labelname.FindOptOut(labels); hasOptedOut {
		return true
	}
	// An origin is an object on which a team can write settings, such as the workload or its namespace. The first that sets a mode wins.
	for _, origin := range labelname.Origins {
		if mode := labels[string(origin)+modeSetting]; mode != "" {
			return mode == "off"
		}
	}
	return false
}

// lastWriteOfMode estimates when sizing was turned off. It returns the last time at which a field manager that owns the mode or the opt-out
// wrote to the object. That time is no earlier than the setting, and is the same for every replica of the agent, also after a restart. It
// is zero for an object without managed fields, whose setting then counts only once the server has seen it.
func lastWriteOfMode(entries []metav1.ManagedFieldsEntry) (last time.Time) {
	for _, entry := range entries {
		if entry.FieldsV1 == nil || entry.Time == nil || entry.Time.Time.Before(last) {
			continue
		}
		for _, setting := range []string{modeSetting, labelname.OptOut} {
			if bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:`+labelname.OwnPrefix+setting+`"`)) {
				last = entry.Time.Time
			}
		}
	}
	return last
}

// readTurnedOff tells the planner that sizing has just been turned off. The planner would otherwise resize the new pods that the webhook
// has left alone.
func (s *step) readTurnedOff(ctx context.Context) error {
	// The setting matters only if the workload has a note (the agent's annotation with the size for its pods), and a pod lacks that size.
	if len(note.Containers(s.Workload)) == 0 {
		return nil
	}
	noted := note.Read(s.Workload, s.Container, time.Now())
	lacksSize := func(pod *pods.Replica) bool { return pod.Size != noted.Size().Overlaid(noted.Goal().Size) }
	if !slices.ContainsFunc(pods.NewSet(s.Workload, s.Container, s.Pods).Replicas, lacksSize) {
		return nil
	}
	// If this fails, the namespace's setting arrives with the next recommendation. A missing permission has its own warning.
	namespace, _ := s.actuator.Client.CoreV1().Namespaces().Get(ctx, s.Workload.Namespace, metav1.GetOptions{})
	remaining := s.controller.remainingOffTime(s.Workload, namespace)
	s.IsJustTurnedOff = remaining > 0
	if s.IsJustTurnedOff && !s.actuator.DryRun {
		s.controller.queue.AddAfter(keyOf(s.Workload), remaining) // No event tells when that time is over.
	}
	return nil
}
