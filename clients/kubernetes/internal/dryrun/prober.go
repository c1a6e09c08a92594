package dryrun

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/utils/clock"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// This file answers the question "would the admission policies allow this container to go from 1Gi to 2Gi, and if not, how far?". It does
// so by creating probes in dry runs. A probe is a pod that looks like a real pod of the workload, but has the size in question.
//
// A question passes through these functions:
//
//  1. Ask chooses the probe. The probe is made from a pod template if there is one, and is otherwise a copy of a pod (askAboutCopy). A
//     question about a running pod may need both (askAboutRunningPod).
//  2. ask gives one probe to a search (search.go). The search tries the wanted size. If that is refused, it looks for the policy's bound,
//     which is the furthest size that is admitted.
//  3. dryRun sends the probe with one size. The API server calls the agent's own webhook during that request, which leads to AdmitProbe.
//
// The agent may add a few KiB to a memory limit after a raise (a scale-up), to make a kubelet update the pod's cgroup. That is called a
// nudge. The dry run for such a raise asks for 1Mi more, the margin, so that the nudges need no dry runs of their own.

// TokenAnnotation marks the object of a dry run. Its value is a random token, by which the agent's own webhook recognizes the dry run.
const TokenAnnotation = "probe.tidemark.dev/token"

const (
	// dryRunTimeout is how long a dry run may take.
	dryRunTimeout = time.Second
	// resultsLifetime is how long the results of a probe are cached. If they have shown a policy's bound, which is the furthest size that
	// it admits, the refusals among them stay for boundLifetime, because finding a bound takes several dry runs.
	resultsLifetime = time.Minute
	boundLifetime   = 10 * time.Minute
	// minLifetime is how long results stay cached even if Question.Since asks for newer ones.
	minLifetime = 15 * time.Second
)

// Question asks how much of a change of a container's size a new pod would be admitted with.
type Question struct {
	// Pod is the pod that is to be resized. It is nil if the question is about the pods that the workload will create next.
	Pod       *corev1.Pod
	Container string
	From, To  pods.Size
	// MayBeNudged says that the memory limit may get a few more KiB afterwards.
	MayBeNudged bool
	// Since is the time of something that makes earlier results doubtful, such as an OOM kill. It may be zero.
	Since time.Time
}

// Answer is the answer to a Question.
type Answer struct {
	// Size is as much of the change as is admitted. Each request and limit lies between the question's From and To.
	Size pods.Size
	// Refusal is the API server's message about the part of the change that is not admitted. It may also be the message of a ResourceQuota,
	// although that refusal counts as admitted: the quota counts the probe on top of the running pods, and the agent checks quotas itself.
	Refusal string
	// IsUnknown says that the dry runs gave no answer. Either the present size is refused as well, or the API server has not answered in
	// time.
	IsUnknown bool
	// IsLate says that a dry run has timed out, so that the question should be asked again soon. Without IsUnknown, that was a dry run in
	// the search for a policy's bound: Size is admitted, but more may be.
	IsLate bool

	isByWebhook    bool   // a mutating webhook has cut the change
	hasMargin      bool   // all of the change is admitted, also with nudges
	presentSizeCut string // how a mutating webhook would lower even the present size in a new pod, or ""
}

// IsBinding reports whether the change must not go beyond Size. That is so if the answer is known. It is also so if a mutating webhook has
// cut the change, even if that webhook would cut the present size too.
func (a Answer) IsBinding() bool {
	return !a.IsUnknown || a.isByWebhook
}

// Cluster is what a Prober needs of the API server.
type Cluster interface {
	// CreatePod creates a pod in a dry run, and returns the pod as it would be stored.
	CreatePod(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error)
	// RevisionOf returns the template from which a controller has made a pod, or nil if that cannot be read.
	RevisionOf(ctx context.Context, pod *corev1.Pod) *corev1.PodTemplateSpec
}

// Prober answers questions by dry runs, and caches the results. It is safe for concurrent use.
//
// It has three caches. results has the outcome of each dry run of a probe, and saves repeating that dry run. bounds has the sizes at which
// searches for other pods of the same controller have ended, as first guesses for a new search. margins has the pods whose raise was
// admitted with the margin, and so may be nudged.
type Prober struct {
	cluster Cluster
	clock   clock.Clock
	results *utilcache.Expiring // of *results, by probeKey
	bounds  *utilcache.Expiring // of *bounds, by revisionKey
	margins *utilcache.Expiring // the sizes that are admitted with nudges, by marginKey
	calls   sync.Map            // the dry runs that are under way, by their token
}

type probeKey struct {
	pod             fingerprint
	name, container string
}

type marginKey struct {
	pod       types.UID
	container string
	size      pods.Size
}

type revisionKey struct {
	owner     types.UID
	container string
}

// call is a dry run that is under way.
type call struct {
	probe *probe
	size  pods.Size
	name  string                     // "" if the API server generates one
	seen  atomic.Pointer[corev1.Pod] // the pod after the last call of the agent's webhook; nil before the first
}

// NewProber returns a Prober that knows no results.
func NewProber(cluster Cluster, clock clock.Clock) *Prober {
	return &Prober{
		cluster: cluster, clock: clock,
		results: utilcache.NewExpiringWithClock(clock), bounds: utilcache.NewExpiringWithClock(clock), margins: utilcache.NewExpiringWithClock(clock),
	}
}

// HasAdmittedNudges reports whether a question only asks to nudge a pod, and the dry run for that pod's last raise included the margin for
// nudges. No further dry run is needed then. The pod may be a stripped one from the agent's caches.
func (p *Prober) HasAdmittedNudges(q Question) bool {
	// A question about a nudge goes from the pod's size to that size plus the margin, and announces no further nudges.
	if q.Pod == nil || q.MayBeNudged || q.To != WithNudges(q.From) {
		return false
	}
	_, ok := p.margins.Get(marginKey{q.Pod.UID, q.Container, q.From})
	return ok
}

// Ask answers a question about the pods of a set, which are the replicas of one workload. The set's workload must be a complete object from
// the API server, and not a stripped one from the agent's caches. main names the workload's main container. In new pods, the init
// containers that are declared with its size get its new size too.
func (p *Prober) Ask(ctx context.Context, set *pods.Set, main string, q Question) Answer {
	if p.HasAdmittedNudges(q) {
		return Answer{Size: q.To}
	}
	if q.Pod != nil {
		answer := p.askAboutRunningPod(ctx, set, q)
		// A mutating webhook would give a new pod less than the running pod has already. A raise on top of that would lead to a size with
		// which no pod was admitted, so the answer counts as unknown.
		isRaised := func(r pods.Resource) bool { return answer.Size[r].Exceeds(q.From[r]) }
		if answer.presentSizeCut != "" && slices.ContainsFunc(pods.Resources[:], isRaised) {
			return Answer{Size: answer.Size, Refusal: answer.presentSizeCut, IsUnknown: true, isByWebhook: true}
		}
		if answer.hasMargin {
			p.margins.Set(marginKey{q.Pod.UID, q.Container, answer.Size}, true, resultsLifetime)
		}
		return answer
	}
	// The question is about the workload's next pods. A built-in kind has a template for those. For a custom kind, only a copy of an
	// existing pod will do.
	w, sample := set.Workload, samplePod(set)
	switch {
	case !w.IsCustom():
		return p.ask(ctx, newProbe(FromTemplate(w.Kind, &w.Template, sample), sample, q.Container, p.resizeLikeNext(w, main, q.Container)), q)
	case len(set.Replicas) > 0:
		return p.askAboutCopy(ctx, w, newProbe(CopyOf(sample), sample, q.Container, p.resizeLikeNext(w, main, q.Container)), q)
	default:
		return Answer{Size: q.From, Refusal: "only its operator knows what its pods look like", IsUnknown: true}
	}
}

// AskAboutNewPod answers a question about a pod that is being created. The agent's webhook calls it before it changes that pod.
func (p *Prober) AskAboutNewPod(ctx context.Context, w *pods.Workload, q Question) Answer {
	return p.askAboutCopy(ctx, w, newProbe(CopyOf(q.Pod), q.Pod, q.Container, p.resizeLikeNext(w, "", q.Container)), q)
}

// samplePod returns one of the pods of a set. If the set has none, it makes up a pod with only a namespace, a name and an owner.
func samplePod(set *pods.Set) *corev1.Pod {
	if len(set.Replicas) > 0 {
		return set.Replicas[0].Pod
	}
	w := set.Workload
	owner := metav1.NewControllerRef(w, w.GroupVersionKind())
	meta := metav1.ObjectMeta{Namespace: w.Namespace, Name: w.Name + "-0", GenerateName: w.Name + "-", OwnerReferences: []metav1.OwnerReference{*owner}}
	return &corev1.Pod{ObjectMeta: meta}
}

// resizeLikeNext returns a function for probe.resize that sizes a pod like the workload's next pod. The named container gets the size to
// try. All others get the sizes in their notes, the agent's annotations on the workload, as they would from the agent's webhook.
func (p *Prober) resizeLikeNext(w *pods.Workload, main, name string) func(*corev1.Pod, pods.Size) {
	return func(pod *corev1.Pod, size pods.Size) {
		note.AdmitPod(w, pod, map[string]pods.Size{name: size}, p.clock.Now())
		// AdmitPod sizes init containers by the main container's note, which may not be stored yet. So set them here.
		if container := pods.FindContainer(&pod.Spec, name); container != nil && name == main {
			following := w.FollowersOf(main, pod)
			for i, init := range pod.Spec.InitContainers {
				pod.Spec.InitContainers[i].Resources = pods.Follow(init.Resources, container.Resources, following[init.Name])
			}
		}
	}
}

// askAboutRunningPod answers a question about the resize of a running pod. It first asks with a probe from the template of the pod's
// revision. That probe may differ from the running pod, because a team can edit the template, and the labels and images of the pod. If it
// does differ, a copy of the running pod has to be admitted too.
func (p *Prober) askAboutRunningPod(ctx context.Context, set *pods.Set, q Question) Answer {
	w, resize := set.Workload, resizeLikeRunning(q.Pod, q.Container)
	asCopy := newProbe(CopyOf(q.Pod), q.Pod, q.Container, resize)
	template := p.TemplateOf(ctx, set, q.Pod)
	if template == nil {
		return p.askAboutCopy(ctx, w, asCopy, q)
	}
	fromTemplate := newProbe(FromTemplate(w.Kind, template, q.Pod), q.Pod, q.Container, resize)
	answer := p.ask(ctx, fromTemplate, q)
	switch isInjected := pods.FindAnyContainer(&template.Spec, q.Container) == nil; {
	case answer.IsUnknown && isInjected: // Only the agent's webhook can size such a container, and there may be none.
		return p.askAboutCopy(ctx, w, asCopy, q)
	// No second probe is needed if nothing of the change is admitted, or if the template leads to a pod like the running one.
	case answer.Size == q.From, p.wouldCreate(fromTemplate, q.Pod):
		return answer
	}
	// Ask with the copy, about the part of the change that the first probe was admitted with.
	q.To, q.MayBeNudged = answer.Size, q.MayBeNudged && answer.Size[pods.Memory].Limit > q.From[pods.Memory].Limit
	second := p.askAboutCopy(ctx, w, asCopy, q)
	second.Refusal, second.hasMargin = cmp.Or(second.Refusal, answer.Refusal), second.hasMargin && answer.hasMargin
	second.IsLate = second.IsLate || answer.IsLate
	return second
}

// TemplateOf returns the template from which a pod of a set was made, or nil if that is unknown.
func (p *Prober) TemplateOf(ctx context.Context, set *pods.Set, pod *corev1.Pod) *corev1.PodTemplateSpec {
	if w := set.Workload; !w.IsCustom() && w.Kind != pods.CronJob && !set.HasOutdatedPods() {
		return &w.Template
	}
	return p.cluster.RevisionOf(ctx, pod)
}

// wouldCreate reports whether the dry run of a probe from a template has returned a pod like the running one, apart from its sizes.
func (p *Prober) wouldCreate(fromTemplate *probe, running *corev1.Pod) bool {
	if !containsAll(running.Labels, fromTemplate.pod.Labels) || !containsAll(running.Annotations, fromTemplate.pod.Annotations) {
		return false
	}
	_, known := p.resultsOf(fromTemplate, time.Time{})
	return known.wouldCreate(specFingerprintOf(running))
}

// askAboutCopy asks with a copy of a pod that has been through the mutating webhooks already.
//
// Some sidecar injectors, such as Istio's, reset the size of their container when they see it again. That looks like the bound of a policy,
// but is none, because the agent's webhook runs after the injector for a real pod. So if a webhook cuts the size of a container that is not
// in the template, this asks again without the container, and lets the injector add it.
func (p *Prober) askAboutCopy(ctx context.Context, w *pods.Workload, asCopy *probe, q Question) Answer {
	answer := p.ask(ctx, asCopy, q)
	if !answer.isByWebhook || pods.FindAnyContainer(&w.Template.Spec, q.Container) != nil {
		return answer
	}
	withoutSidecar := asCopy.withoutContainer()
	injected := p.ask(ctx, withoutSidecar, q)
	// If no dry run has returned a pod with the container, the recorded fingerprint is still zero. The first answer then stands.
	if _, known := p.resultsOf(withoutSidecar, time.Time{}); known.wouldCreate(fingerprint{}) && injected.IsUnknown {
		return answer // No webhook injects it.
	}
	return injected
}

// ask answers a question with one probe. It uses cached results where it can, and makes dry runs for the rest.
func (p *Prober) ask(ctx context.Context, pr *probe, q Question) (answer Answer) {
	key, known := p.resultsOf(pr, q.Since)
	s := &search{results: known, bounds: p.boundsOf(pr), now: p.clock.Now(), from: q.From}
	s.dryRun = func(size pods.Size) result {
		r, createdSpec := p.dryRun(ctx, &call{probe: pr, size: size, name: pr.name})
		// The name is taken by the real pod, so the API server has returned no pod. Only a returned pod shows what webhooks change, so ask
		// again with a generated name. The search for a bound, which has few dry runs to spend, does without that.
		if r.isNameTaken && !s.isSearching {
			r, createdSpec = p.dryRun(ctx, &call{probe: pr, size: size})
		}
		r.time = p.clock.Now()
		known.add(r, createdSpec)
		return r
	}
	if q.MayBeNudged {
		answer = s.answerWithMargin(q.To)
	} else {
		answer = s.answer(q.To)
	}
	answer.presentSizeCut = s.presentSizeCut
	answer.IsLate = s.hasLateResult && answer.Size != q.To
	if answer.Size != q.To && !answer.IsUnknown {
		// The results show a bound, so they stay cached for longer.
		p.results.Set(key, known, boundLifetime-p.clock.Since(known.began))
	}
	return answer
}

// boundsOf returns the bounds that earlier searches have found for pods with the same controller as the probe.
func (p *Prober) boundsOf(pr *probe) *bounds {
	key := revisionKey{container: pr.container}
	if owner := metav1.GetControllerOfNoCopy(pr.pod); owner != nil {
		key.owner = owner.UID
	}
	if found, ok := p.bounds.Get(key); ok {
		return found.(*bounds)
	}
	known := &bounds{}
	p.bounds.Set(key, known, minLifetime)
	return known
}

// resultsOf returns the cached results of a probe, and their key. It starts over with no results if the cached ones began before since, and
// are at least minLifetime old.
func (p *Prober) resultsOf(pr *probe, since time.Time) (probeKey, *results) {
	// The results for all sizes of the probed container share one entry, so the key is computed with a fixed size.
	anyAmount := pods.Amount{Request: 1, Limit: 1}
	key := probeKey{fingerprintOf(pr.withSize(pods.Size{anyAmount, anyAmount})), pr.name, pr.container}
	if found, ok := p.results.Get(key); ok {
		known := found.(*results)
		if !known.began.Before(since) || p.clock.Since(known.began) < minLifetime {
			return key, known
		}
	}
	known := &results{began: p.clock.Now()}
	p.results.Set(key, known, resultsLifetime)
	return key, known
}

// dryRun makes one dry run. It also returns the fingerprint of the spec that would be created. That is zero if the spec is unknown, or
// lacks the probed container.
func (p *Prober) dryRun(ctx context.Context, c *call) (result, fingerprint) {
	pod, token := c.probe.withSize(c.size), rand.Text()
	pod.Name = c.name
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, TokenAnnotation, token)
	p.calls.Store(token, c)
	defer p.calls.Delete(token)
	ctx, cancel := context.WithTimeout(ctx, dryRunTimeout)
	defer cancel()
	created, err := p.cluster.CreatePod(ctx, pod)

	r := result{asked: c.size, admittedSize: c.size}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		r.refusal = Quote(namedPod.ReplaceAllString(err.Error(), ""))
	}
	_, isAnswer := errors.AsType[*apierrors.StatusError](err)
	switch {
	case err == nil:
	// The API server checks quotas and names after all policies, so the policies have admitted the pod. It returns no pod with these
	// errors, but the agent's webhook may have seen one.
	case IsOverQuota(err), apierrors.IsAlreadyExists(err):
		if created = c.seen.Load(); created == nil {
			r.isAdmitted, r.isNameTaken = true, apierrors.IsAlreadyExists(err)
			return r, fingerprint{}
		}
	case ctx.Err() != nil, apierrors.IsTimeout(err):
		return result{isLate: true, refusal: "the API server has not answered within a second"}, fingerprint{}
	case !isAnswer, apierrors.IsTooManyRequests(err):
		return result{isLate: true, refusal: r.refusal}, fingerprint{}
	default:
		return r, fingerprint{}
	}
	container := pods.FindAnyContainer(&created.Spec, c.probe.container)
	if container == nil {
		r.refusal = "a new pod has no container " + c.probe.container
		return r, fingerprint{}
	}
	// Another webhook has injected the container, and the agent's webhook has not seen it. So the size in question was never tried.
	if pods.FindAnyContainer(&c.probe.pod.Spec, c.probe.container) == nil && !c.hasSeenContainer() {
		r.refusal = "only the agent's webhook can give a size to the injected container " + c.probe.container
		return r, specFingerprintOf(created)
	}
	r.admittedSize, r.isAdmitted = pods.SizeOf(container.Resources), true
	return r, specFingerprintOf(created)
}

func (c *call) hasSeenContainer() bool {
	seen := c.seen.Load()
	return seen != nil && pods.FindAnyContainer(&seen.Spec, c.probe.container) != nil
}

// AdmitProbe is called by the agent's webhook for the pod of any dry run, and reports whether that pod is a probe. It sizes the containers
// that other webhooks have injected into a probe. It leaves the containers that were sent alone, because another webhook may have cut their
// sizes, and the result has to show that.
func (p *Prober) AdmitProbe(pod *corev1.Pod) bool {
	token, isProbe := pod.Annotations[TokenAnnotation]
	found, ok := p.calls.Load(token)
	if !ok {
		return isProbe // Another replica of the agent may have sent the probe.
	}
	c, sized := found.(*call), pod.DeepCopy()
	c.probe.resize(sized, c.size)
	for _, container := range allContainers(&pod.Spec) {
		if pods.FindAnyContainer(&c.probe.pod.Spec, container.Name) == nil {
			container.Resources = pods.FindAnyContainer(&sized.Spec, container.Name).Resources
		}
	}
	c.seen.Store(pod.DeepCopy())
	return true
}
