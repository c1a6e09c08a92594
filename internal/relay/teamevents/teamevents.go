// Package teamevents tells teams by Kubernetes Events which of their settings are wrong, cut or ignored.
//
// Only the server can judge a setting, and it has no access to the cluster. So the Kubernetes source and the agent both run a Reporter,
// as an installation may lack either. An Event is named by its content, so that it exists once however many of them write it.
package teamevents

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/apimachinery/pkg/util/wait"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// repeatAfter is how soon an Event comes back after Kubernetes has dropped it, which it does after an hour.
	repeatAfter   = 10 * time.Minute
	reportTimeout = 30 * time.Second
	warningName   = "events about the settings of teams"
)

// eventReasons has the outcomes that get an Event.
var eventReasons = map[tidemarkv1.TeamSettingOutcome]string{
	tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_INVALID: "InvalidSetting",
	tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_CUT:     "SettingCut",
	tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_IGNORED: "SettingIgnored",
}

// Reporter writes the Events of one cluster. Server, Events and Logger are required.
type Reporter struct {
	Server     *tidemark.Client
	Events     corev1client.EventsGetter
	Cluster    string
	Namespaces []string // by default all
	Monitor    *monitor.Monitor
	Logger     *slog.Logger
	// Covers further limits the namespaces, for an agent that selects them by labels. Its answer may change at any time.
	Covers func(namespace string) bool

	queue   workqueue.TypedRateLimitingInterface[string]
	written *cache.Expiring // the names of recent Events, as all services of a namespace ask for the same ones
}

// Start reports until the context ends or stop is called.
func (r *Reporter) Start(ctx context.Context) (stop func()) {
	r.queue = workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](time.Second, repeatAfter))
	r.written = cache.NewExpiring()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		defer r.queue.ShutDown()
		wait.UntilWithContext(ctx, r.watch, time.Minute) // A watch ends if its token is refused, which may be mended.
	})
	running.Go(func() { r.work(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

func (r *Reporter) watch(ctx context.Context) {
	for event, err := range r.Server.WatchWithRestarts(ctx, &tidemarkv1.Filter{LabelSelector: labelname.HasTeamSettings}) {
		if err != nil {
			r.Logger.DebugContext(ctx, "stopped watching the settings of teams", "error", err)
			return
		}
		if r.needsEvents(event.Recommendation) {
			r.queue.Add(event.Recommendation.GetService())
		}
	}
}

func (r *Reporter) needsEvents(recommendation *tidemarkv1.Recommendation) bool {
	w := recommendation.GetWorkload()
	if w.GetNamespace() == "" || w.GetCluster() != r.Cluster {
		return false
	}
	if len(r.Namespaces) > 0 && !slices.Contains(r.Namespaces, w.GetNamespace()) {
		return false
	}
	if recommendation.GetLabels()[model.LabelOutOfScope] != "" {
		return false // One tenant would write Events into the namespace of another.
	}
	return model.HasReason(recommendation, reason.TeamSettingInvalid) || model.HasReason(recommendation, reason.TeamSettingLimited)
}

func (r *Reporter) work(ctx context.Context) {
	for {
		service, isShutDown := r.queue.Get()
		if isShutDown || ctx.Err() != nil {
			return
		}
		if err := r.report(ctx, service); err != nil && status.Code(err) != codes.NotFound {
			r.Logger.DebugContext(ctx, "cannot report the settings of a team, retrying", "service", service, "error", err)
			r.queue.AddRateLimited(service)
		} else {
			r.queue.Forget(service)
		}
		r.queue.Done(service)
	}
}

// report writes the Events of a service, and comes back to it for as long as it needs any.
func (r *Reporter) report(ctx context.Context, service string) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	latest, err := r.Server.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: service})
	if err != nil || !r.needsEvents(latest.GetRecommendation()) {
		return err
	}
	if namespace := latest.GetRecommendation().GetWorkload().GetNamespace(); r.Covers != nil && !r.Covers(namespace) {
		return fmt.Errorf("the namespace %s is not selected", namespace) // It may be at the next attempt.
	}
	policy, err := r.Server.GetServicePolicy(ctx, &tidemarkv1.GetServicePolicyRequest{Service: service})
	if err != nil {
		return err
	}
	for _, setting := range policy.GetTeamSettings() {
		if eventReasons[setting.GetOutcome()] == "" {
			continue
		}
		if err := r.write(ctx, newEvent(latest.GetRecommendation().GetWorkload(), setting)); err != nil {
			return err
		}
	}
	r.queue.AddAfter(service, repeatAfter)
	return nil
}

func (r *Reporter) write(ctx context.Context, event *corev1.Event) error {
	if _, isRecent := r.written.Get(event.Name); isRecent {
		return nil
	}
	_, err := r.Events.Events(event.Namespace).Create(ctx, event, metav1.CreateOptions{})
	switch {
	case err == nil, apierrors.IsAlreadyExists(err):
		r.Monitor.SetWarning(warningName, nil)
	case apierrors.IsNotFound(err), apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause): // Nobody is left to tell.
	case apierrors.IsForbidden(err):
		r.Monitor.SetWarning(warningName, fmt.Errorf("teams are not told of their wrong settings: grant the right to create events: %w", err))
	default:
		return err
	}
	r.written.Set(event.Name, true, repeatAfter/2)
	return nil
}

// newEvent returns the Event for a setting. That of a Namespace goes into the namespace itself, where its team may read it. That of
// a pod goes to the workload, whose manifest has to be corrected.
func newEvent(w *tidemarkv1.Workload, setting *tidemarkv1.TeamSetting) *corev1.Event {
	object := corev1.ObjectReference{
		APIVersion: apiVersionOf(w.GetKind()), Kind: w.GetKind(), Namespace: w.GetNamespace(), Name: w.GetName(), UID: types.UID(w.GetUid()),
	}
	if setting.GetOrigin() == labelname.OnNamespace.String() {
		object = corev1.ObjectReference{APIVersion: "v1", Kind: "Namespace", Namespace: w.GetNamespace(), Name: w.GetNamespace()}
	}
	message := setting.GetMessage()
	if setting.GetOutcome() == tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_INVALID {
		message = "nothing is scaled down while " + message
	}
	content := sha256.Sum256(fmt.Appendln(nil, object.Kind, object.Namespace, object.Name, object.UID, message))
	return &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Namespace: w.GetNamespace(), Name: fmt.Sprintf("tidemark.%.12x", content)},
		InvolvedObject: object,
		Type:           corev1.EventTypeWarning, Reason: eventReasons[setting.GetOutcome()], Message: message,
		Source: corev1.EventSource{Component: "tidemark"}, Count: 1, FirstTimestamp: metav1.Now(), LastTimestamp: metav1.Now(),
	}
}

// apiVersionOf returns the API version by which `kubectl events --for` looks for a kind, or "" if that is unknown.
func apiVersionOf(kind string) string {
	switch kind {
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet":
		return "apps/v1"
	case "CronJob":
		return "batch/v1"
	}
	if described := operator.BuiltInFor(kind); described != nil && described.Kind == kind {
		return described.Group + "/" + described.Versions[0]
	}
	return ""
}
