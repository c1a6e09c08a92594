package teamview

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/cache"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	// repeatAfter is how often the writer tries to create an Event again while its cause lasts. Kubernetes deletes Events after an hour,
	// and the next attempt then brings the Event back.
	repeatAfter   = 10 * time.Minute
	eventsWarning = "events for teams" // the key of this writer's warning in `tidemark status`
)

// eventReasons maps what has become of a team's setting to the reason of its Event. CUT means that the setting applies only as far as the
// central policy allows. Other outcomes need no Event.
var eventReasons = map[tidemarkv1.TeamSettingOutcome]string{
	tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_INVALID: "InvalidSetting",
	tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_CUT:     "SettingCut",
	tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_IGNORED: "SettingIgnored",
}

// eventWriter writes Kubernetes Events that warn a team of two things. One is a setting in the team's annotations that is invalid, or that
// the policy limits or ignores. The other is a blocked rescue: an urgent scale-up, such as after an OOM kill, that cannot be applied.
//
// The name of an Event is a hash of its content, so the Event exists only once, however many processes write it.
type eventWriter struct {
	*Reporter

	client  corev1client.EventsGetter
	owners  *ownerFinder
	sizings *sizingWriter // writes Sizings, the custom resources with a workload's recommendation; nil if that is off
	queue   workqueue.TypedRateLimitingInterface[string]
	written *cache.Expiring // the topics (keys that identify a cause) for which an Event was written recently

	mu       sync.Mutex
	services map[string]*tidemarkv1.Recommendation // the recommendations that need Events, by service (one container of a workload)
}

func newEventWriter(r *Reporter, cluster *rest.Config) (*eventWriter, error) {
	client, err := corev1client.NewForConfig(cluster)
	if err != nil {
		return nil, err
	}
	owners, err := newOwnerFinder(cluster)
	if err != nil {
		return nil, err
	}
	return &eventWriter{
		Reporter: r, client: client, owners: owners, written: cache.NewExpiring(), services: map[string]*tidemarkv1.Recommendation{},
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](time.Second, repeatAfter)),
	}, nil
}

// follow records a change from the watch on the server's recommendations. Despite its type's name, event is not a Kubernetes Event.
func (e *eventWriter) follow(event tidemark.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch r := event.Recommendation; {
	case r == nil:
		delete(e.services, event.Removed)
	case hasFaultySettings(r), r.GetSummary().GetRescueBlocked():
		e.services[r.GetService()] = r
		e.queue.Add(r.GetService())
	default:
		delete(e.services, r.GetService())
	}
}

// hasFaultySettings reports whether a service needs Events because a setting of its team is invalid or limited.
func hasFaultySettings(r *tidemarkv1.Recommendation) bool {
	if _, isSidecar := model.MainService(r.GetService(), r.GetWorkload()); isSidecar || model.IsPool(r.GetLabels()) {
		// Each sidecar, and each node pool of a DaemonSet, is a service of its own. The annotations belong to the whole workload, so only
		// the service of its main container reports them.
		return false
	}
	if r.GetLabels()[labelname.HasTeamSettings] == "" {
		return false
	}
	return model.HasReason(r, reason.TeamSettingInvalid) || model.HasReason(r, reason.TeamSettingLimited)
}

func (e *eventWriter) run(ctx context.Context) {
	context.AfterFunc(ctx, e.queue.ShutDown)
	for {
		service, isShutDown := e.queue.Get()
		if isShutDown || ctx.Err() != nil {
			return
		}
		if err := e.report(ctx, service); err != nil {
			e.Logger.DebugContext(ctx, "cannot write the Events of a service, retrying", "service", service, "error", err)
			e.queue.AddRateLimited(service)
		} else {
			e.queue.Forget(service)
		}
		e.queue.Done(service)
	}
}

// report writes the Events of a service, and queues the service again for as long as it needs any.
func (e *eventWriter) report(ctx context.Context, service string) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	e.mu.Lock()
	r := e.services[service]
	e.mu.Unlock()
	if r == nil {
		return nil
	}
	if namespace := r.GetWorkload().GetNamespace(); e.Covers != nil && !e.Covers(namespace) {
		return fmt.Errorf("the namespace %s is not selected", namespace) // It may be selected at the next attempt.
	}
	if e.sizings != nil && e.sizings.mayHaveOtherWriter(r) {
		// Another installation of Tidemark may be in charge of this workload, with a different policy. This one would then warn of settings
		// and rescues that in fact work.
		return errors.New("another installation may have the Sizing of the workload")
	}
	e.queue.AddAfter(service, repeatAfter)
	workload, err := e.findWorkload(ctx, r.GetWorkload())
	if err != nil {
		return err
	}
	if r.GetSummary().GetRescueBlocked() {
		// The message may change with each OOM kill of a crash loop. So that those do not each get an Event, the topic has only the state
		// and the reason code, which say what blocks the rescue.
		topic := fmt.Sprintln(service, workload.UID, r.GetSummary().GetState(), r.GetSummary().GetCode())
		if err := e.write(ctx, topic, newRescueEvent(workload, r)); err != nil {
			return err
		}
	}
	if !hasFaultySettings(r) {
		return nil
	}
	policy, err := e.Server.GetServicePolicy(ctx, &tidemarkv1.GetServicePolicyRequest{Service: service})
	if err != nil {
		return err
	}
	for _, setting := range policy.GetTeamSettings() {
		if eventReasons[setting.GetOutcome()] == "" {
			continue
		}
		event := newSettingEvent(workload, setting)
		if err := e.write(ctx, event.Name, event); err != nil {
			return err
		}
	}
	return nil
}

// findWorkload returns the involved object for a workload's Events. It needs the UID, because `kubectl describe` finds Events by that, and
// the API version, because `kubectl events --for` does.
func (e *eventWriter) findWorkload(ctx context.Context, w *tidemarkv1.Workload) (corev1.ObjectReference, error) {
	owner, err := e.owners.find(ctx, w)
	switch {
	case apierrors.IsForbidden(err):
		// An agent may lack the permission to list ReplicaSets, for example. The recommendation's own UID has to do then.
		owner = metav1.OwnerReference{APIVersion: apiVersionOf(w.GetKind()), UID: types.UID(w.GetUid())}
	case err != nil:
		return corev1.ObjectReference{}, err
	case !isWorkload(owner, w): // Another workload has the name now.
		return corev1.ObjectReference{}, errNoWorkload
	}
	kind := model.KindName(w.GetKind())
	return corev1.ObjectReference{APIVersion: owner.APIVersion, Kind: kind, Namespace: w.GetNamespace(), Name: w.GetName(), UID: owner.UID}, nil
}

// write creates an Event, unless there is a recent one on the same topic.
func (e *eventWriter) write(ctx context.Context, topic string, event *corev1.Event) error {
	if _, isRecent := e.written.Get(topic); isRecent {
		return nil
	}
	_, err := e.client.Events(event.Namespace).Create(ctx, event, metav1.CreateOptions{})
	switch {
	case err == nil, apierrors.IsAlreadyExists(err):
		e.Monitor.SetWarning(eventsWarning, nil)
	case apierrors.IsNotFound(err), apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		// The namespace is gone or is being deleted, so nobody would read the Event.
	case apierrors.IsForbidden(err):
		e.Monitor.SetWarning(eventsWarning,
			fmt.Errorf("teams are not told of wrong settings and blocked rescues: grant the right to create events: %w", err))
	default:
		return err
	}
	// The entry has to expire before the service is reported again after repeatAfter, or that attempt would be skipped.
	e.written.Set(topic, true, repeatAfter/2)
	return nil
}

func newRescueEvent(workload corev1.ObjectReference, r *tidemarkv1.Recommendation) *corev1.Event {
	message := r.GetSummary().GetSentence()
	if _, isSidecar := model.MainService(r.GetService(), r.GetWorkload()); isSidecar {
		message = aboutContainer(r.GetWorkload().GetContainer(), message)
	}
	if pool := r.GetLabels()[labelname.NodePool]; pool != "" {
		message = "Node pool " + pool + ": " + message
	}
	return newWarning(workload, "RescueBlocked", message)
}

// newSettingEvent returns the Event for a setting. If the setting is on a Namespace, the Event is about that Namespace and is created
// inside it, where the team may read it. If it is on a pod, the Event is about the workload, whose manifest has to be corrected.
func newSettingEvent(object corev1.ObjectReference, setting *tidemarkv1.TeamSetting) *corev1.Event {
	if setting.GetOrigin() == labelname.OnNamespace.String() {
		object = corev1.ObjectReference{APIVersion: "v1", Kind: "Namespace", Namespace: object.Namespace, Name: object.Namespace}
	}
	message := setting.GetMessage()
	if setting.GetOutcome() == tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_INVALID {
		message = "nothing is scaled down while " + message
	}
	return newWarning(object, eventReasons[setting.GetOutcome()], message)
}

func newWarning(object corev1.ObjectReference, eventReason, message string) *corev1.Event {
	content := sha256.Sum256(fmt.Appendln(nil, object.Kind, object.Namespace, object.Name, object.UID, message))
	return &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Namespace: object.Namespace, Name: fmt.Sprintf("tidemark.%.12x", content)},
		InvolvedObject: object,
		Type:           corev1.EventTypeWarning, Reason: eventReason, Message: message,
		Source: corev1.EventSource{Component: kube.EventSource}, Count: 1, FirstTimestamp: metav1.Now(), LastTimestamp: metav1.Now(),
	}
}

// apiVersionOf returns the usual API version of a kind, or "" if that is unknown.
func apiVersionOf(kind string) string {
	if resource, ok := builtInKinds[kind]; ok {
		return resource.GroupVersion().String()
	}
	// Tidemark has built-in descriptions of the custom resources of well-known operators.
	if described := operator.BuiltInFor(kind); described != nil && described.Kind == kind {
		return described.Group + "/" + described.Versions[0]
	}
	return ""
}
