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

// TokenAnnotation on the object of a dry run has the token by which the agent's webhook knows it.
const TokenAnnotation = "probe.tidemark.dev/token"

const (
	// maxCall is how long a dry run may take.
	maxCall = time.Second
	// resultsLifetime is how long the results of a probe are kept. Its refusals stay for boundLifetime once they have shown the bound of a
	// policy, because that takes several dry runs.
	resultsLifetime = time.Minute
	boundLifetime   = 10 * time.Minute
	// leastLifetime is how long they stay even if a question wants newer ones.
	leastLifetime = 15 * time.Second
)

// Question asks how much of a change of a container's size a new pod would be admitted with.
type Question struct {
	// Pod is the one that is to be resized. It is nil for the size of the workload's next pods.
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
	// Size is as much of the change as is admitted. Each amount lies between those of the question.
	Size pods.Size
	// Refusal has the API server's words about the rest. A quota's are there too, although its refusal counts as admitted: a probe comes
	// on top of the pods that run, and the agent checks quotas itself.
	Refusal string
	// IsUnknown says that the present size is refused as well, or with IsLate that the API server has not answered in time.
	IsUnknown, IsLate bool

	isByWebhook bool   // a mutating webhook has cut the change
	hasMargin   bool   // all of the change is admitted, also with nudges
	presentCut  string // see search
}

// IsBound reports whether Size limits the change. What a webhook cuts off is known even if it would cut the present size too.
func (a Answer) IsBound() bool {
	return !a.IsUnknown || a.isByWebhook
}

// Cluster is what a Prober needs of the API server.
type Cluster interface {
	// CreatePod is the dry run of a new pod.
	CreatePod(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error)
	// RevisionOf returns the template from which a controller has made a pod, or nil if that cannot be read.
	RevisionOf(ctx context.Context, pod *corev1.Pod) *corev1.PodTemplateSpec
}

// Prober answers questions. It is safe for concurrent use.
type Prober struct {
	cluster Cluster
	clock   clock.Clock
	results *utilcache.Expiring // by probeKey
	bounds  *utilcache.Expiring // by revisionKey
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
	seen  atomic.Pointer[corev1.Pod] // as the agent's webhook has last left it
}

// NewProber returns a Prober that knows no results.
func NewProber(cluster Cluster, clock clock.Clock) *Prober {
	return &Prober{
		cluster: cluster, clock: clock,
		results: utilcache.NewExpiringWithClock(clock), bounds: utilcache.NewExpiringWithClock(clock), margins: utilcache.NewExpiringWithClock(clock),
	}
}

// HasAdmittedNudges reports whether a question is about the nudges of a pod, and the answer about its raise has covered them. The pod need
// not be whole.
func (p *Prober) HasAdmittedNudges(q Question) bool {
	if q.Pod == nil || q.MayBeNudged || q.To != WithNudges(q.From) {
		return false
	}
	_, ok := p.margins.Get(marginKey{q.Pod.UID, q.Container, q.From})
	return ok
}

// Ask answers a question about the pods of a set, whose workload must be whole. The init containers of new pods follow the main container.
func (p *Prober) Ask(ctx context.Context, set *pods.Set, main string, q Question) Answer {
	if p.HasAdmittedNudges(q) {
		return Answer{Size: q.To}
	}
	if q.Pod != nil {
		answer := p.askAboutRunningPod(ctx, set, q)
		// A running pod keeps what a webhook would take from a new one. With a raise on top, it would have a size that no pod was admitted with.
		isRaised := func(r pods.Resource) bool { return answer.Size[r].Exceeds(q.From[r]) }
		if answer.presentCut != "" && slices.ContainsFunc(pods.Resources[:], isRaised) {
			return Answer{Size: answer.Size, Refusal: answer.presentCut, IsUnknown: true, isByWebhook: true}
		}
		if answer.hasMargin {
			p.margins.Set(marginKey{q.Pod.UID, q.Container, answer.Size}, true, resultsLifetime)
		}
		return answer
	}
	w, like := set.Workload, standIn(set)
	switch {
	case !w.IsCustom():
		return p.ask(ctx, newProbe(FromTemplate(w.Kind, &w.Template, like), like, q.Container, p.likeNext(w, main, q.Container)), q)
	case len(set.Replicas) > 0:
		return p.askAboutCopy(ctx, w, newProbe(CopyOf(like), like, q.Container, p.likeNext(w, main, q.Container)), q)
	default:
		return Answer{Size: q.From, Refusal: "only its operator knows what its pods look like", IsUnknown: true}
	}
}

// AskAboutNewPod answers a question about a pod that the webhook has been called for, and has not changed yet.
func (p *Prober) AskAboutNewPod(ctx context.Context, w *pods.Workload, q Question) Answer {
	return p.askAboutCopy(ctx, w, newProbe(CopyOf(q.Pod), q.Pod, q.Container, p.likeNext(w, "", q.Container)), q)
}

// standIn returns a pod of a set, or one that has only its namespace and a name.
func standIn(set *pods.Set) *corev1.Pod {
	if len(set.Replicas) > 0 {
		return set.Replicas[0].Pod
	}
	w := set.Workload
	owner := metav1.NewControllerRef(w, w.GroupVersionKind())
	meta := metav1.ObjectMeta{Namespace: w.Namespace, Name: w.Name + "-0", GenerateName: w.Name + "-", OwnerReferences: []metav1.OwnerReference{*owner}}
	return &corev1.Pod{ObjectMeta: meta}
}

// likeNext returns the function by which a probe gets the noted sizes of all other containers.
func (p *Prober) likeNext(w *pods.Workload, main, name string) func(*corev1.Pod, pods.Size) {
	return func(pod *corev1.Pod, size pods.Size) {
		note.AdmitPod(w, pod, map[string]pods.Size{name: size}, p.clock.Now())
		if container := pods.FindContainer(&pod.Spec, name); container != nil && name == main { // Its note may not be stored yet.
			following := w.FollowersOf(main, pod)
			for i, init := range pod.Spec.InitContainers {
				pod.Spec.InitContainers[i].Resources = pods.Follow(init.Resources, container.Resources, following[init.Name])
			}
		}
	}
}

// askAboutRunningPod asks with a pod from the template of its revision. A team can edit that template, and the labels and images of the
// pod. So unless the API server would make a pod like the running one of it, a copy of that has to be admitted too.
func (p *Prober) askAboutRunningPod(ctx context.Context, set *pods.Set, q Question) Answer {
	w, resize := set.Workload, likeRunning(q.Pod, q.Container)
	asCopy := newProbe(CopyOf(q.Pod), q.Pod, q.Container, resize)
	template := p.TemplateOf(ctx, set, q.Pod)
	if template == nil {
		return p.askAboutCopy(ctx, w, asCopy, q)
	}
	asMade := newProbe(FromTemplate(w.Kind, template, q.Pod), q.Pod, q.Container, resize)
	answer := p.ask(ctx, asMade, q)
	switch isInjected := pods.FindAnyContainer(&template.Spec, q.Container) == nil; {
	case answer.IsUnknown && isInjected: // Only the agent's webhook can size such a container, and there may be none.
		return p.askAboutCopy(ctx, w, asCopy, q)
	case answer.Size == q.From, p.wouldCreate(asMade, q.Pod):
		return answer
	}
	q.To, q.MayBeNudged = answer.Size, q.MayBeNudged && answer.Size[pods.Memory].Limit > q.From[pods.Memory].Limit
	second := p.askAboutCopy(ctx, w, asCopy, q)
	second.Refusal, second.hasMargin = cmp.Or(second.Refusal, answer.Refusal), second.hasMargin && answer.hasMargin
	return second
}

// TemplateOf returns the template from which a pod of a set was made, or nil if that is unknown.
func (p *Prober) TemplateOf(ctx context.Context, set *pods.Set, pod *corev1.Pod) *corev1.PodTemplateSpec {
	if w := set.Workload; !w.IsCustom() && w.Kind != pods.CronJob && !set.HasOutdatedPods() {
		return &w.Template
	}
	return p.cluster.RevisionOf(ctx, pod)
}

// wouldCreate reports whether an admitted probe has become a pod like one that runs.
func (p *Prober) wouldCreate(asMade *probe, running *corev1.Pod) bool {
	if !hasAll(running.Labels, asMade.pod.Labels) || !hasAll(running.Annotations, asMade.pod.Annotations) {
		return false
	}
	_, known := p.resultsOf(asMade, time.Time{})
	return known.wouldCreate(specFingerprintOf(running))
}

// askAboutCopy asks with a pod that has been through the webhooks already. Some injectors, such as Istio's, reset their container when they
// see it again. That is no bound, because the agent's webhook comes after them, so the container is then left to them.
func (p *Prober) askAboutCopy(ctx context.Context, w *pods.Workload, asCopy *probe, q Question) Answer {
	answer := p.ask(ctx, asCopy, q)
	if !answer.isByWebhook || pods.FindAnyContainer(&w.Template.Spec, q.Container) != nil {
		return answer
	}
	withoutIt := asCopy.withoutContainer()
	injected := p.ask(ctx, withoutIt, q)
	if _, known := p.resultsOf(withoutIt, time.Time{}); known.wouldCreate(fingerprint{}) && injected.IsUnknown {
		return answer // No webhook injects it.
	}
	return injected
}

func (p *Prober) ask(ctx context.Context, pr *probe, q Question) (answer Answer) {
	key, known := p.resultsOf(pr, q.Since)
	s := &search{results: known, bounds: p.boundsOf(pr), now: p.clock.Now(), from: q.From}
	s.dryRun = func(size pods.Size) result {
		r, createdSpec := p.dryRun(ctx, &call{probe: pr, size: size, name: pr.name})
		if r.isNameTaken && !s.isSearching { // Only a pod that is returned shows what webhooks change.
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
	answer.presentCut = s.presentCut
	if answer.Size != q.To && !answer.IsUnknown {
		p.results.Set(key, known, boundLifetime-p.clock.Since(known.began))
	}
	return answer
}

// boundsOf returns the bounds that have been found for the pods with the controller of a probe.
func (p *Prober) boundsOf(pr *probe) *bounds {
	key := revisionKey{container: pr.container}
	if owner := metav1.GetControllerOfNoCopy(pr.pod); owner != nil {
		key.owner = owner.UID
	}
	if found, ok := p.bounds.Get(key); ok {
		return found.(*bounds)
	}
	known := &bounds{}
	p.bounds.Set(key, known, leastLifetime)
	return known
}

// resultsOf returns the results of a probe. It forgets those from before a time.
func (p *Prober) resultsOf(pr *probe, since time.Time) (probeKey, *results) {
	anyAmount := pods.Amount{Request: 1, Limit: 1}
	key := probeKey{fingerprintOf(pr.withSize(pods.Size{anyAmount, anyAmount})), pr.name, pr.container}
	if found, ok := p.results.Get(key); ok {
		known := found.(*results)
		if !known.began.Before(since) || p.clock.Since(known.began) < leastLifetime {
			return key, known
		}
	}
	known := &results{began: p.clock.Now()}
	p.results.Set(key, known, resultsLifetime)
	return key, known
}

// dryRun also returns the fingerprint of the spec that would be created, if that is known and has the container.
func (p *Prober) dryRun(ctx context.Context, c *call) (result, fingerprint) {
	pod, token := c.probe.withSize(c.size), rand.Text()
	pod.Name = c.name
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, TokenAnnotation, token)
	p.calls.Store(token, c)
	defer p.calls.Delete(token)
	ctx, cancel := context.WithTimeout(ctx, maxCall)
	defer cancel()
	created, err := p.cluster.CreatePod(ctx, pod)

	r := result{asked: c.size, gets: c.size}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		r.refusal = Quote(namedPod.ReplaceAllString(err.Error(), ""))
	}
	_, isAnswer := errors.AsType[*apierrors.StatusError](err)
	switch {
	case err == nil:
	case IsOverQuota(err), apierrors.IsAlreadyExists(err): // Both come after all policies. No pod is returned, but the webhook may have seen it.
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
	if pods.FindAnyContainer(&c.probe.pod.Spec, c.probe.container) == nil && !c.hasSeenContainer() {
		r.refusal = "only the agent's webhook can give a size to the injected container " + c.probe.container
		return r, specFingerprintOf(created)
	}
	r.gets, r.isAdmitted = pods.SizeOf(container.Resources), true
	return r, specFingerprintOf(created)
}

func (c *call) hasSeenContainer() bool {
	seen := c.seen.Load()
	return seen != nil && pods.FindAnyContainer(&seen.Spec, c.probe.container) != nil
}

// AdmitProbe is the agent's webhook for the pod of a dry run, and reports whether that is a probe. It leaves the sizes that were sent alone,
// as another webhook may have cut them, and gives theirs to the containers that have been injected.
func (p *Prober) AdmitProbe(pod *corev1.Pod) bool {
	token, isProbe := pod.Annotations[TokenAnnotation]
	found, ok := p.calls.Load(token)
	if !ok {
		return isProbe // It may be that of another replica of the agent.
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
