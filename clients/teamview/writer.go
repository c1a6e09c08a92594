package teamview

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file is the controller that keeps the Sizings up to date. A Sizing is the custom resource that shows a team the present and the
// recommended size of one workload. The controller watches both the server's recommendations and the Sizings in the cluster.
//
// A cluster may have several installations of Tidemark. A label on each Sizing names the installation that writes it, which is called its
// writer. The name of this installation is Reporter.Writer.
//
// A Sizing goes through these steps, where "stored" always means its copy in the informer's cache:
//
//  1. It is queued when a recommendation changes (follow), or when the Sizing itself changes in the cluster (followCluster).
//  2. If the recommendations or the Sizings have not all been read yet, run sets it aside (postpone). requeuePostponed brings it back.
//  3. reconcile deletes it if its workload has no recommendation any more.
//  4. If it has another writer, acquire finds out whether that installation still runs. The Sizing is taken over only if it does not.
//  5. findOwner finds the workload's object, such as a Deployment. writeMetadata creates or patches the Sizing, with that object as its
//     owner reference, so that Kubernetes deletes the two together.
//  6. writeStatus writes the sizes, unless the difference is too small to be worth a write.
//  7. After an error, recordOutcome queues the Sizing again, with a backoff.

const (
	sizingsWarning = "writing sizings" // the key of this controller's warning in `tidemark status`
	// editDelay is how long the controller waits before it undoes a change to a Sizing in the cluster. The change may be right: it may come
	// from another replica that has heard from the server a moment sooner, or from the garbage collector.
	editDelay = time.Second
)

var errWatchIsBehind = errors.New("the watch has yet to show the last write")

// sizingWriter compares each Sizing with the server's recommendations, one at a time, and creates, updates or deletes it.
type sizingWriter struct {
	*Reporter

	client       dynamic.NamespaceableResourceInterface
	owners       *ownerFinder
	informers    map[string]*watch.Informer // by namespace, or one for metav1.NamespaceAll
	queue        workqueue.TypedDelayingInterface[cache.ObjectName]
	backoff      workqueue.TypedRateLimiter[cache.ObjectName]
	workloads    workloads        // the latest recommendations, by Sizing
	otherWriters otherWriters     // which other installations still run
	isSynced     atomic.Bool      // all recommendations have been read from the server
	warnedOf     cache.ObjectName // the Sizing that the monitor's warning is about

	mu        sync.Mutex
	postponed map[string]map[cache.ObjectName]bool // the Sizings that wait for isReady, by namespace
}

func newSizingWriter(r *Reporter, cluster *rest.Config) (*sizingWriter, error) {
	client, err := dynamic.NewForConfig(cluster)
	if err != nil {
		return nil, err
	}
	owners, err := newOwnerFinder(cluster)
	if err != nil {
		return nil, err
	}
	s := &sizingWriter{
		Reporter: r, client: client.Resource(sizingResource), owners: owners, informers: map[string]*watch.Informer{},
		backoff:      workqueue.NewTypedItemExponentialFailureRateLimiter[cache.ObjectName](500*time.Millisecond, 5*time.Minute),
		workloads:    workloads{byKey: map[cache.ObjectName]*workload{}, services: map[string]cache.ObjectName{}},
		otherWriters: otherWriters{questions: map[otherWriter]question{}},
		postponed:    map[string]map[cache.ObjectName]bool{},
	}
	s.queue = workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[cache.ObjectName]{
		Queue: workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[cache.ObjectName]{Queue: &urgentFirst{isUrgent: s.isUrgent}}),
	})
	for _, namespace := range r.Namespaces {
		s.informers[namespace] = s.newInformer(namespace)
	}
	if len(r.Namespaces) == 0 {
		s.informers[metav1.NamespaceAll] = s.newInformer(metav1.NamespaceAll)
	}
	return s, nil
}

func (s *sizingWriter) newInformer(namespace string) *watch.Informer {
	client, subject := s.client.Namespace(namespace), watch.Subject(sizingResource.GroupResource().String(), namespace)
	return watch.New(watch.Config{
		Client: watch.Client{
			Host: s.Cluster.Host, Watch: client.Watch,
			List: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
				return client.List(ctx, options)
			},
		},
		Example: &unstructured.Unstructured{}, Subject: subject, Logger: s.Logger,
		Remedy: "grant list, watch, create, patch and delete on sizings, and update on sizings/status",
		Strip:  watch.KeepValue(readSizing), Handler: watch.OnChange(s.followCluster),
		Report: func(err error) { s.Monitor.SetWarning(subject, err) },
	})
}

// follow handles an event of the watch on the server's recommendations.
func (s *sizingWriter) follow(event tidemark.Event) {
	var changed []cache.ObjectName
	switch {
	case event.Recommendation != nil:
		changed = s.workloads.set(newContainer(event.Recommendation))
	case event.Removed != "":
		changed = s.workloads.remove(event.Removed)
	default:
		// The watch has either caught up or been interrupted.
		s.isSynced.Store(event.Synced)
	}
	for _, key := range changed {
		s.queue.Add(key)
	}
}

// followCluster handles a change of a Sizing in the cluster. A new version also shows that the Sizing's writer still runs.
func (s *sizingWriter) followCluster(before, after *sizing) {
	if after != nil && (before == nil || before.version != after.version) {
		s.otherWriters.recordWrite(after)
	}
	s.queue.AddAfter(cmp.Or(after, before).key, editDelay)
}

func (s *sizingWriter) informerOf(namespace string) *watch.Informer {
	return cmp.Or(s.informers[namespace], s.informers[metav1.NamespaceAll])
}

// stored returns a Sizing from the informer's cache, or nil if there is none.
func (s *sizingWriter) stored(key cache.ObjectName) *sizing {
	object, _, _ := s.informerOf(key.Namespace).GetByKey(key.String()) // A store in memory does not fail.
	return watch.ValueOf[*sizing](object)
}

// mayHaveOtherWriter reports whether another installation writes the Sizing of a workload. It also returns true while the Sizings are still
// being listed.
func (s *sizingWriter) mayHaveOtherWriter(r *tidemarkv1.Recommendation) bool {
	if informer := s.informerOf(r.GetWorkload().GetNamespace()); !informer.HasSynced() {
		// The caller holds back Kubernetes Events while this is true. Without the CRD or the right to read it, the list never succeeds, so
		// the answer is false after an error.
		return informer.Err() == nil
	}
	stored := s.stored(cache.NewObjectName(r.GetWorkload().GetNamespace(), sizingName(r.GetService(), r.GetWorkload())))
	return stored != nil && stored.writer != s.Writer
}

// isUrgent reports whether a Sizing goes to the front of the queue. It does after an event such as an OOM kill. It also does if another
// installation has asked whether this one still runs (isWanted), because that installation takes the Sizing over after a short wait.
func (s *sizingWriter) isUrgent(key cache.ObjectName) bool {
	if stored := s.stored(key); stored != nil && stored.isWanted {
		return true
	}
	return time.Now().Before(s.workloads.get(key).urgentUntil)
}

// isReady reports whether all recommendations, and all Sizings of a namespace, have been read. With only a part of the recommendations,
// Sizings would be deleted or would lose their sidecars.
func (s *sizingWriter) isReady(namespace string) bool {
	informer := s.informerOf(namespace)
	return s.isSynced.Load() && informer.HasSynced() && informer.Err() == nil
}

// postpone keeps a Sizing out of the queue until its namespace is ready.
func (s *sizingWriter) postpone(key cache.ObjectName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.postponed[key.Namespace] == nil {
		s.postponed[key.Namespace] = map[cache.ObjectName]bool{}
	}
	s.postponed[key.Namespace][key] = true
	if len(s.workloads.get(key).containers) == 0 && s.stored(key) == nil {
		delete(s.postponed[key.Namespace], key) // Without the CRD, every workload that ever existed would stay here.
	}
}

func (s *sizingWriter) requeuePostponed(context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for namespace, keys := range s.postponed {
		if len(keys) > 0 && !s.isReady(namespace) {
			continue
		}
		for key := range keys {
			s.queue.Add(key)
		}
		delete(s.postponed, namespace)
	}
}

func (s *sizingWriter) run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for _, informer := range s.informers {
		running.Go(func() { informer.Run(ctx) })
	}
	running.Go(func() {
		defer s.queue.ShutDown()
		wait.UntilWithContext(ctx, s.requeuePostponed, time.Second)
	})
	for {
		key, isShutDown := s.queue.Get()
		if isShutDown || ctx.Err() != nil {
			return
		}
		if s.isReady(key.Namespace) {
			s.requeuePostponed(ctx) // These Sizings have waited longer than any that is queued later.
			s.recordOutcome(ctx, key, s.reconcile(ctx, key))
		} else {
			s.postpone(key)
		}
		s.queue.Done(key)
	}
}

// recordOutcome queues a Sizing again if writing it has failed. It also keeps the warning in `tidemark status` up to date.
//
// There is only one warning, however many Sizings fail. The first Sizing with a lasting error becomes warnedOf, and only its own later
// attempts update or clear the warning. Once the warning is cleared, the next Sizing that fails becomes warnedOf.
func (s *sizingWriter) recordOutcome(ctx context.Context, key cache.ObjectName, err error) {
	if err == nil {
		s.backoff.Forget(key)
	} else {
		s.queue.AddAfter(key, s.backoff.When(key))
	}
	isWarning := err != nil && !isTransient(err) && ctx.Err() == nil
	if isWarning && s.warnedOf == (cache.ObjectName{}) {
		s.warnedOf = key
		s.Logger.WarnContext(ctx, "cannot write a Sizing, retrying", "sizing", key.String(), "error", err)
	}
	if s.warnedOf != key {
		return
	}
	if isWarning {
		s.Monitor.SetWarning(sizingsWarning, fmt.Errorf("cannot write the Sizing %s: %w", key, err))
		return
	}
	s.warnedOf = cache.ObjectName{}
	s.Monitor.SetWarning(sizingsWarning, nil)
}

// isTransient reports whether an error only means that the informer or the server has not seen a change in the cluster yet.
func isTransient(err error) bool {
	switch {
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err), apierrors.IsNotFound(err), errors.Is(err, errWatchIsBehind):
		return true
	default:
		return errors.Is(err, errNoWorkload) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause)
	}
}

// reconcile creates, updates or deletes one Sizing, so that it matches the recommendations for its workload.
func (s *sizingWriter) reconcile(ctx context.Context, key cache.ObjectName) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	w, stored := s.workloads.get(key), s.stored(key)
	if len(w.containers) == 0 {
		return s.deleteOwn(ctx, stored)
	}
	// The cache still has the version that this controller's last write has replaced.
	if stored != nil && stored.version == w.overwritten {
		return errWatchIsBehind // Any write would only meet a conflict.
	}
	if mayWrite, err := s.acquire(ctx, stored); !mayWrite {
		return err
	}
	owner, err := s.findOwner(ctx, w, stored)
	if err != nil && !errors.Is(err, errNoWorkload) {
		return err
	}
	// If the workload was not found, owner is empty and no container belongs to it. The Sizing is then deleted, and errNoWorkload makes the
	// controller look again later.
	containers := containersOf(owner, w)
	if len(containers) == 0 {
		return cmp.Or(s.deleteOwn(ctx, stored), errNoWorkload)
	}
	stored, err = s.writeMetadata(ctx, key, stored, owner)
	if err != nil {
		return err
	}
	return s.writeStatus(ctx, stored, w, containers)
}

func (s *sizingWriter) deleteOwn(ctx context.Context, stored *sizing) error {
	if stored == nil || stored.writer != s.Writer {
		return nil
	}
	return s.client.Namespace(stored.key.Namespace).Delete(ctx, stored.key.Name, *metav1.NewRVDeletionPrecondition(stored.version))
}

// acquire reports whether this installation may write a Sizing. For a Sizing of another installation, that depends on what is known of that
// installation:
//
//   - writerUnknown: acquire asks whether it runs, by adding an annotation. A running writer answers by removing the annotation.
//   - writerAsked: it still has time to answer (answerTime), so the Sizing has to wait.
//   - writerRunning: it has answered. The Sizing is left alone, and the error tells the user of the conflict.
//   - writerGone: it has not answered in time, so the Sizing may be taken over.
func (s *sizingWriter) acquire(ctx context.Context, stored *sizing) (mayWrite bool, err error) {
	if stored == nil || stored.writer == "" || stored.writer == s.Writer {
		return true, nil
	}
	state, validFor := s.otherWriters.stateOf(stored)
	if state == writerGone {
		return true, nil
	}
	// Look again when the present state expires, or when the answer to the question below is due.
	s.queue.AddAfter(stored.key, cmp.Or(validFor, answerTime))
	switch state {
	case writerUnknown:
		return false, s.otherWriters.ask(stored, func() error {
			_, err := s.patchMetadata(ctx, stored, map[string]any{"annotations": map[string]any{wantedByAnnotation: s.Writer}})
			return err
		})
	case writerRunning:
		return false, fmt.Errorf("the installation %s writes it: give the two different namespaces, or turn Sizings off in one", stored.writer)
	default:
		return false, nil
	}
}

// findOwner returns the owner reference for a Sizing. If the Sizing's present owner fits all containers, it is not looked up again: the
// garbage collector would delete the Sizing if that owner did not exist.
func (s *sizingWriter) findOwner(ctx context.Context, w workload, stored *sizing) (metav1.OwnerReference, error) {
	if stored != nil && len(containersOf(stored.owner, w)) == len(w.containers) {
		return stored.owner, nil
	}
	return s.owners.find(ctx, w.containers[0].workload)
}

// containersOf returns the containers that belong to an owner, each once. It leaves out those of other workloads with the same name, which
// were deleted or are in another cluster.
func containersOf(owner metav1.OwnerReference, w workload) (containers []*container) {
	for _, c := range w.containers {
		isListed := slices.ContainsFunc(containers, func(other *container) bool { return other.Name == c.Name })
		if !isListed && isWorkload(owner, c.workload) {
			containers = append(containers, c)
		}
	}
	return containers
}

// writeMetadata makes sure that a Sizing exists, with its owner and its writer. Labels and annotations of others stay.
func (s *sizingWriter) writeMetadata(ctx context.Context, key cache.ObjectName, stored *sizing, owner metav1.OwnerReference) (*sizing, error) {
	labels, owners := map[string]string{writerLabel: s.Writer}, []metav1.OwnerReference{owner}
	if stored == nil {
		object := newObject(key)
		object.SetLabels(labels)
		object.SetOwnerReferences(owners)
		created, err := s.client.Namespace(key.Namespace).Create(ctx, object, metav1.CreateOptions{FieldManager: fieldManager})
		if err != nil {
			return nil, err
		}
		return readSizing(created), nil
	}
	if stored.writer == s.Writer && stored.owner == owner && !stored.isWanted {
		return stored, nil
	}
	return s.patchMetadata(ctx, stored, map[string]any{
		"labels": labels, "ownerReferences": owners, "annotations": map[string]any{wantedByAnnotation: nil},
	})
}

func (s *sizingWriter) patchMetadata(ctx context.Context, stored *sizing, metadata map[string]any) (*sizing, error) {
	metadata["resourceVersion"] = stored.version
	patch, err := json.Marshal(map[string]any{"metadata": metadata})
	if err != nil {
		return nil, err
	}
	options := metav1.PatchOptions{FieldManager: fieldManager}
	patched, err := s.client.Namespace(stored.key.Namespace).Patch(ctx, stored.key.Name, types.MergePatchType, patch, options)
	if err != nil {
		return nil, err
	}
	return readSizing(patched), nil
}

// writeStatus writes the status at once if a person would notice the difference. Otherwise the write waits for the Sizing's routine
// refresh, which is due every few hours. It waits if the status is exactly right (isSame), or if all of these hold:
//
//   - Nobody else has changed or removed a part of the status (isIntact).
//   - Each container differs only a little from what is shown, such as by a slightly different recommendation (isNear).
//   - The team has not just changed a setting, whose exact effect it would look for (needsExact). recordShown clears that flag.
func (s *sizingWriter) writeStatus(ctx context.Context, stored *sizing, w workload, containers []*container) error {
	next := newStatus(containers, stored.status)
	isSame := reflect.DeepEqual(next, stored.status)
	if isSame {
		s.workloads.recordShown(stored.key, w)
	}
	isIntact := !stored.isEdited && !stored.status.lacksPartOf(&next)
	isNear := slices.EqualFunc(containers, stored.status.Containers, func(c *container, shown containerStatus) bool {
		return !c.differsNoticeably(shown)
	})
	mayWait := isIntact && isNear && !w.needsExact
	if left := stored.untilRefresh(); left > 0 && (isSame || mayWait) {
		s.queue.AddAfter(stored.key, left)
		return nil
	}
	next.CheckTime = time.Now().UTC().Format(time.RFC3339)
	object := newObject(stored.key)
	object.SetResourceVersion(stored.version)
	object.Object["status"] = next
	written, err := s.client.Namespace(stored.key.Namespace).UpdateStatus(ctx, object, metav1.UpdateOptions{FieldManager: fieldManager})
	if err != nil {
		return err
	}
	// Remember the replaced version, by which reconcile recognizes that the cache has not seen this write yet.
	if written.GetResourceVersion() != stored.version { // A write that changes nothing keeps the version.
		s.workloads.recordOverwritten(stored)
	}
	s.workloads.recordShown(stored.key, w)
	return nil
}
