package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// This file decides the size of a pod that is being created, for the admission webhook of Tidemark's agent. The agent resizes pods in place
// and leaves their template alone. It stores the applied size in an annotation on the workload (the "note"), and a new pod normally gets
// this noted size. The pod may also get a "boost", which is extra CPU while it starts.
//
// newPod.admit first finds the pod's workload, and checks that the agent sizes it. It then takes these steps:
//
//  1. decidePlacement lowers the size if the pod might otherwise preempt another, and chooses the boosts.
//  2. limitToRelease lowers the memory if the pod is from an earlier revision of the template, which needs less.
//  3. limitToAdmitted creates the pod in a dry run, and lowers whatever the API server would not accept.
//  4. note.AdmitPod and addBoost write the result into the pod.
//
// Steps 1 to 3 do not change the pod. They fill in a placement, which lists the exceptions from the noted size. For example, the template
// has 1 GiB and the note has 4 GiB, but a policy of the cluster allows only 3 GiB. Step 3 then puts the most that the dry runs have shown
// to be allowed into placement.smaller, and the pod starts with that.

// newPod is one call of the webhook for a pod. It reads from the informers' caches where it can. When many pods are created at once, their
// calls share all other reads and computations through a burstCache.
type newPod struct {
	*admission // the webhook's server, with the state that all calls share

	pod      *corev1.Pod
	isDryRun bool
	workload *pods.Workload

	// The call waits for reads until readsDue, for decidePlacement until placementDue, and for dry runs until dryRunDue. It then goes on
	// without their results. At the deadline, the API server stops waiting for the webhook.
	readsDue, placementDue, dryRunDue, deadline time.Time
}

// admit gives the pod its noted size and its boosts. It leaves the pod alone if the agent does not size its workload.
func (p *newPod) admit(ctx context.Context) (err error) {
	key := p.actuator.Operators.ownerOf(p.pod)
	if key.kind == "" || kube.HasPodLevelResources(&p.pod.Spec) {
		return nil // The agent cannot size this pod.
	}
	if !p.mayHaveNotes(key) && !p.wantsBoost(key) {
		return nil // There is nothing to give it.
	}
	// The namespace may have a setting that turns sizing off. It is read in the background, while the workload is read.
	namespaceRead := p.namespaceReads.start(ctx, key.namespace, p.readsDue, func(ctx context.Context) (*corev1.Namespace, error) {
		return p.actuator.Client.CoreV1().Namespaces().Get(ctx, key.namespace, metav1.GetOptions{})
	})
	isJob := key.kind == pods.Job
	if isJob {
		key = p.readCronJob(ctx, key)
	}
	// The pod belongs to a Job that no CronJob has made, and the agent does not size those.
	if key.name == "" {
		return nil
	}
	p.workload, err = p.readWorkload(ctx, key)
	if err != nil || p.workload.OptedOut() {
		return err
	}
	isOwned := isJob || p.workload.Owns(p.pod) // A CronJob owns its pods through a Job, which readCronJob has checked.
	if !isOwned || !p.workload.Selects(p.pod) {
		return nil
	}
	if key.kind == pods.DaemonSet {
		// A DaemonSet may have another noted size for each node pool.
		p.workload = p.inPoolOfPod(ctx)
	}
	namespace, _ := namespaceRead.wait(ctx) // If this fails, the namespace's setting arrives with the next recommendation.
	if p.remainingOffTime(p.workload, namespace) > 0 {
		// The workload's team has just turned sizing off. The pod keeps the template's size, and the agent must not warn of that.
		p.expectUnsizedPod(key)
		return nil
	}
	removeBoosts(p.pod) // This may be a second call, after another webhook has changed the pod.
	placed := p.decidePlacement(ctx)
	placed.smaller = p.limitToRelease(placed.smaller)
	placed = p.limitToAdmitted(ctx, placed)
	note.AdmitPod(p.workload, p.pod, placed.smaller, time.Now())
	for container, boost := range placed.boosts {
		addBoost(p.pod, container, boost)
	}
	if p.isDryRun {
		return nil
	}
	if len(placed.smaller) > 0 || kube.IsSizedByVPA(p.pod.Annotations) {
		p.expectUnsizedPod(key)
	}
	if p.workload.IsCustom() || len(placed.boosts) > 0 {
		// A later step of admission may refuse the pod. Operators do not report that, and a boost may be the cause, so the agent checks
		// that the pod appears.
		p.awaitPod(p.workload)
	}
	// Tell the next decision for this workload that a new pod is being created.
	if note.HasAny(p.workload) {
		p.lastNewPods.Store(key, time.Now())
	}
	return nil
}

// readCronJob returns the CronJob that has made a Job. It is empty if there is none.
func (p *newPod) readCronJob(ctx context.Context, job workloadKey) workloadKey {
	cronJob, err := p.jobReads.start(ctx, job, p.readsDue, func(ctx context.Context) (workloadKey, error) {
		found, err := p.actuator.Client.BatchV1().Jobs(job.namespace).Get(ctx, job.name, metav1.GetOptions{})
		owner := metav1.GetControllerOfNoCopy(found)
		if err != nil || owner == nil || operator.KindOf(owner.APIVersion, owner.Kind) != pods.CronJob {
			return workloadKey{}, err
		}
		return workloadKey{job.namespace, owner.Kind, owner.Name}, nil
	}).wait(ctx)
	if err == nil || apierrors.IsNotFound(err) {
		return cronJob
	}
	// The Job could not be read in time. Guess its CronJob from its name, and accept the guess if the agent knows that CronJob.
	if known, _ := p.cachesOf(job.namespace).lastKnown(cronJobByName(job)); known != nil {
		return keyOf(known)
	}
	return workloadKey{}
}

// cronJobByName returns the CronJob that would give a Job its name, by adding the scheduled time. It is empty if none would.
func cronJobByName(job workloadKey) workloadKey {
	name, ok := strings.CutSuffix(strings.TrimRight(job.name, "0123456789"), "-")
	if !ok {
		return workloadKey{}
	}
	return workloadKey{job.namespace, pods.CronJob, name}
}

// readWorkload returns the pod's workload. It takes it from the caches, except in these cases, in which it asks the API server:
//
//   - The caches lack the workload. The call then waits for the answer until its deadline.
//   - The workload is or belongs to a custom resource, which is not watched.
//   - The pod's size differs from the cached template. Somebody may just have edited the template, and the workload's controller may have
//     seen that before the agent. Such an edit makes the noted size invalid.
//
// In the last two cases, it waits only until readsDue. Without an answer, it returns the cached workload, with the pod's size in its
// template.
func (p *newPod) readWorkload(ctx context.Context, key workloadKey) (*pods.Workload, error) {
	known, isWatched := p.cachesOf(key.namespace).lastKnown(key)
	due := p.deadline
	if known != nil {
		edited := withAmountsOf(p.pod, known)
		if isWatched && edited == known {
			return known, nil
		}
		known, due = edited, p.readsDue
	}
	// Calls with the same version share one read. The count of written notes keeps a call from sharing a read that began before a write.
	version := fmt.Sprintf("%v %d %#v", key, p.noteWrites.Load(), sizesOf(p.pod))
	w, err := p.workloadReads.start(ctx, version, due, func(ctx context.Context) (*pods.Workload, error) {
		return p.actuator.getWorkload(ctx, key)
	}).wait(ctx)
	if err != nil && known != nil && !apierrors.IsNotFound(err) {
		return known, nil
	}
	return w, err
}

// withAmountsOf returns a workload whose template has a pod's requests and limits in place of its own. If those are the same, it
// returns the workload itself.
func withAmountsOf(pod *corev1.Pod, w *pods.Workload) *pods.Workload {
	edited := w
	for _, container := range kube.LongRunning(&pod.Spec) {
		declared := pods.FindContainer(&w.Template.Spec, container.Name)
		if declared == nil || pods.SizeOf(declared.Resources) == pods.SizeOf(container.Resources) {
			continue
		}
		if edited == w {
			edited = new(*w)
			edited.Template = *w.Template.DeepCopy()
		}
		// Replace only the amounts that both the template and the pod set. An amount that only one of them sets is more likely due to a
		// default or another webhook than to an edit.
		resources := pods.FindContainer(&edited.Template.Spec, container.Name).Resources
		replaceAmounts(resources.Requests, container.Resources.Requests)
		replaceAmounts(resources.Limits, container.Resources.Limits)
	}
	return edited
}

func replaceAmounts(list, from corev1.ResourceList) {
	for name := range list {
		if amount, ok := from[name]; ok {
			list[name] = amount
		}
	}
}

func sizesOf(pod *corev1.Pod) (sizes []pods.Size) {
	for _, container := range kube.LongRunning(&pod.Spec) {
		sizes = append(sizes, pods.SizeOf(container.Resources))
	}
	return sizes
}

// placement says how a new pod differs from its noted size. Both maps are by container. With the zero value, the pod gets its noted size
// and no boost.
type placement struct {
	smaller map[string]pods.Size // the size that the container gets instead, if its noted size is too large
	boosts  map[string]*kube.Boost
}

// decidePlacement returns the smaller sizes and the boosts that follow from the free capacity of nodes and quotas. The computation looks at
// every pod in the cluster, which is too slow to repeat for each pod of a scale-out. So it is made once, for all the pods that the workload
// lacks, and calls for equal pods share the result.
func (p *newPod) decidePlacement(ctx context.Context) placement {
	w, boosted := p.workload, p.containersToBoost(ctx)
	// A dry run preempts no pod, and the agent's own dry runs have to ask about the full size.
	mayPreempt := !p.isDryRun && room.MayPreempt(p.pod) && p.isRaised()
	if !mayPreempt && len(boosted) == 0 {
		return placement{}
	}
	constraints, pod := p.readConstraints(ctx), p.pod.DeepCopy()
	if constraints.Err != nil {
		p.actuator.Logger.DebugContext(ctx, "a pod starts without its boost", "workload", w.String(), "error", constraints.Err)
	}
	var volumes []planner.Volume
	for _, claim := range claimsOf(pod) {
		volumes = append(volumes, constraints.Volumes[claim])
	}
	inputs, _ := json.Marshal([]any{w.UID, w.Generation, w.Replicas, w.Annotations, mayPreempt, boosted, volumes}) // All of them can be encoded.
	key := sha256.Sum256(append(inputs, shapeOf(pod)...))
	placed, err := p.placements.start(ctx, key, p.placementDue, func(ctx context.Context) (placed placement, _ error) {
		snapshotOf := p.readSnapshots(ctx, pod, constraints)
		if mayPreempt && constraints.Nodes != nil {
			placed.smaller = sizesWithoutPreemption(w, pod, snapshotOf)
		}
		note.AdmitPod(w, pod, placed.smaller, time.Now())
		placed.boosts = findBoosts(pod, boosted, snapshotOf)
		return placed, nil
	}).wait(ctx)
	if err != nil {
		p.actuator.Logger.DebugContext(ctx, "a pod gets its noted size wherever it may run", "workload", w.String(), "error", err)
	}
	return placed
}

// limitToRelease lowers the memory of a pod of an earlier release (a revision of the pod template), if only a later release has needed the
// noted memory. Such pods are created during a rollout or a rollback. The argument and the result are the sizes that replace the noted
// ones, by container.
func (p *newPod) limitToRelease(smaller map[string]pods.Size) map[string]pods.Size {
	sizes, recommendations := map[string]pods.Size{}, p.recommendationsOf(p.workload)
	maps.Copy(sizes, smaller) // Equal pods share that map.
	for _, container := range kube.LongRunning(&p.pod.Spec) {
		intended := cmp.Or(sizes[container.Name], pods.SizeOf(note.Admit(p.workload, container, time.Now())))
		if size := planner.WithinRelease(recommendations[container.Name], p.pod, pods.SizeOf(container.Resources), intended); size != intended {
			sizes[container.Name] = size
		}
	}
	return sizes
}

// limitToAdmitted cuts the raises and boosts of a placement to what a dry run of the pod is admitted with. A pod that is not raised needs
// no dry run.
//
// The team that owns the workload can edit its annotations, and so the note, and this webhook may run last. Without the check, a team could
// use the note to exceed a maximum that another mutating webhook enforces.
func (p *newPod) limitToAdmitted(ctx context.Context, placed placement) placement {
	var questions []dryrun.Question
	w, pod := p.workload, p.pod.DeepCopy()
	lasting := map[string]pods.Size{} // the sizes without boosts
	for _, container := range kube.LongRunning(&pod.Spec) {
		lasting[container.Name] = cmp.Or(placed.smaller[container.Name], pods.SizeOf(note.Admit(w, container, time.Now())))
		q := dryrun.Question{Pod: pod, Container: container.Name, From: pods.SizeOf(container.Resources), To: lasting[container.Name]}
		if boost := placed.boosts[container.Name]; boost != nil {
			q.To[pods.CPU] = pods.Amount{Request: boost.BoostedRequest, Limit: boost.BoostedLimit}
		}
		if q.To[pods.CPU].Exceeds(q.From[pods.CPU]) || q.To[pods.Memory].Exceeds(q.From[pods.Memory]) {
			questions = append(questions, q)
		}
	}
	if len(questions) == 0 || p.isDryRun {
		return placed
	}
	key := sha256.Sum256(fmt.Appendf(shapeOf(pod), "%s %#v %#v %#v", pod.Name, pod.Annotations, lasting, slices.Sorted(maps.Keys(placed.boosts))))
	cuts, _ := p.admittedSizes.start(ctx, key, p.dryRunDue, func(ctx context.Context) (map[string]pods.Size, error) {
		cuts := map[string]pods.Size{}
		for _, q := range questions {
			answer := p.prober.AskAboutNewPod(ctx, w, q)
			if answer.IsUnknown || answer.Size == q.To {
				continue
			}
			cuts[q.Container] = answer.Size
			// The question included a boost, and the answer has less than the noted memory. The prober searches for the largest accepted
			// size with a limited number of dry runs, and may have spent them all on the CPU. So ask again without the boost.
			if size := lasting[q.Container]; q.To != size && size[pods.Memory].Exceeds(answer.Size[pods.Memory]) {
				q.To = size
				if answer = p.prober.AskAboutNewPod(ctx, w, q); !answer.IsUnknown {
					cuts[q.Container] = answer.Size
				}
			}
		}
		return cuts, nil
	}).wait(ctx) // Without an answer the pod gets its size, and goes through the rest of admission with that.
	placed.boosts = maps.Clone(placed.boosts) // Equal pods share that map.
	for container, size := range cuts {
		if placed.boosts[container] != nil {
			// A container whose size was cut gets no boost at all, not even the part that was admitted.
			size[pods.CPU] = size[pods.CPU].AtMost(lasting[container][pods.CPU])
			delete(placed.boosts, container)
		}
		placed.smaller[container] = size
	}
	return placed
}

// isRaised reports whether the noted size of any container requests more than that container has in the pod.
func (p *newPod) isRaised() bool {
	return slices.ContainsFunc(kube.LongRunning(&p.pod.Spec), func(container *corev1.Container) bool {
		return pods.SizeOf(container.Resources).IsBelow(pods.SizeOf(note.Admit(p.workload, container, time.Now())))
	})
}

// shapeOf encodes a pod so that the replicas of a workload have the same encoding. It leaves out what differs between them and does not
// matter to the scheduler, such as the name and the environment.
func shapeOf(pod *corev1.Pod) []byte {
	shape := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: maps.Clone(pod.Labels), OwnerReferences: pod.OwnerReferences}, Spec: pod.Spec}
	delete(shape.Labels, appsv1.StatefulSetPodNameLabel)
	delete(shape.Labels, appsv1.PodIndexLabel)
	delete(shape.Labels, "batch.kubernetes.io/job-completion-index")
	if kube.IsSizedByVPA(pod.Annotations) {
		shape.Annotations = pod.Annotations
	}
	shape.Spec.Hostname = ""
	shape.Spec.Volumes = slices.DeleteFunc(slices.Clone(pod.Spec.Volumes), func(v corev1.Volume) bool { return v.Ephemeral == nil })
	for _, containers := range []*[]corev1.Container{&shape.Spec.Containers, &shape.Spec.InitContainers} {
		*containers = slices.Clone(*containers)
		for i := range *containers {
			(*containers)[i].Env, (*containers)[i].VolumeMounts = nil, nil
		}
	}
	encoded, _ := shape.Marshal() // It has been decoded, so it is valid.
	return encoded
}

func claimsOf(pod *corev1.Pod) (claims []string) {
	for i := range pod.Spec.Volumes {
		if claim := pod.Spec.Volumes[i].PersistentVolumeClaim; claim != nil {
			claims = append(claims, claim.ClaimName)
		}
	}
	return claims
}

// containersToBoost returns the containers that should start with extra CPU: because their recommendation has a startup boost, or because
// the agent has just evicted a pod so that its replacement gets more CPU. There are none unless the agent watches the workload, because it
// could not end the boost otherwise.
func (p *newPod) containersToBoost(ctx context.Context) (names []string) {
	w := p.workload
	recommendations := p.recommendationsOf(w)
	for _, container := range kube.LongRunning(&p.pod.Spec) {
		if recommendations[container.Name].GetStartupBoost() != nil || note.Read(w, container.Name, time.Now()).IsMovingForCPU() {
			names = append(names, container.Name)
		}
	}
	if len(names) == 0 || p.cachesOf(w.Namespace) == nil {
		return nil
	}
	if p.hasLostPod(w) {
		p.actuator.Logger.WarnContext(ctx, "a pod starts without its boost, as the API server has not created the last pods that had one", "workload", w.String())
		return nil
	}
	return names
}

// readConstraints returns the nodes, the pod's volumes, and the quotas, LimitRanges and VerticalPodAutoscaler that limit its size. If the
// nodes cannot be listed in time, it returns those of the last list.
func (p *newPod) readConstraints(ctx context.Context) planner.Constraints {
	w := p.workload
	nodes := p.nodeReads.start(ctx, "nodes", p.readsDue, func(ctx context.Context) ([]corev1.Node, error) {
		return p.nodes.get(ctx, p.actuator.Client, p.nodes.lifetimeForNewPod(), nil)
	})
	volumes := map[string]*task[planner.Volume]{}
	for _, claim := range claimsOf(p.pod) {
		volumes[claim] = p.volumeReads.start(ctx, w.Namespace+"/"+claim, p.readsDue, func(ctx context.Context) (planner.Volume, error) {
			volume, _, err := p.actuator.readVolume(ctx, w.Namespace, claim)
			return volume, err
		})
	}
	found, err := p.limitReads.start(ctx, keyOf(w), p.readsDue, func(ctx context.Context) (planner.Constraints, error) {
		s := p.stepFor(planner.Service{Workload: w})
		s.Constraints = &planner.Constraints{}
		err := s.readConstraints(ctx, s.readQuotas, s.readLimitRanges, s.readVerticalAutoscaler)
		return *s.Constraints, err
	}).wait(ctx)
	found.Err = err
	_, err = nodes.wait(ctx)
	found.Nodes, found.Err = p.nodes.latest().items, cmp.Or(found.Err, err)
	found.Volumes = map[string]planner.Volume{}
	for claim, read := range volumes {
		volume, err := read.wait(ctx)
		volume.Err = err
		found.Volumes[claim] = volume
	}
	return found
}

// readSnapshots adds the other pods in the cluster to the constraints, from the caches. It returns a function that builds the snapshot for
// one container, which is the input from which the package planner computes how much that container can get.
func (p *newPod) readSnapshots(ctx context.Context, pod *corev1.Pod, constraints planner.Constraints) func(container string) *planner.Snapshot {
	ctx, cancel := context.WithDeadline(ctx, p.readsDue)
	defer cancel()
	w, cached := p.workload, p.cachesOf(p.workload.Namespace)
	s := p.stepFor(planner.Service{Workload: w})
	s.Constraints = &constraints
	s.readPodsInTransit(ctx)
	// The pods of a DaemonSet cannot share a placement, because each is for another node. But each needs only the facts about that node.
	if node := nodeOfDaemonPod(pod); node != "" {
		constraints.HasAllNodes, constraints.Neighbours = true, p.sharer.neighbours.on(node)
		constraints.Nodes = nil
		if found := p.nodes.latest().find(node); found != nil {
			constraints.Nodes = []corev1.Node{*found}
		}
		s.readKeptRoom()
	} else {
		s.readAllPods()
		if cached != nil {
			s.Pods, _ = cached.listPods(ctx, w) // It fails only for an unknown index.
		}
	}
	return func(container string) *planner.Snapshot {
		snapshot := &p.stepFor(planner.Service{Workload: w, Container: container, Pods: s.Pods, Recommendation: p.recommendationsOf(w)[container]}).Snapshot
		snapshot.Constraints = &constraints
		return snapshot
	}
}

// nodeOfDaemonPod returns the node for which a DaemonSet has made a pod, or "".
func nodeOfDaemonPod(pod *corev1.Pod) string {
	affinity := pod.Spec.Affinity
	if kind, _ := pods.OwnerOf(pod); kind != pods.DaemonSet {
		return ""
	}
	if pod.Spec.NodeName != "" || affinity == nil || affinity.NodeAffinity == nil {
		return pod.Spec.NodeName
	}
	// The DaemonSet controller ties a pod to its node by a required affinity for the field metadata.name.
	for _, term := range cmp.Or(affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution, &corev1.NodeSelector{}).NodeSelectorTerms {
		if len(term.MatchFields) == 1 && len(term.MatchFields[0].Values) == 1 {
			return term.MatchFields[0].Values[0]
		}
	}
	return ""
}

// sizesWithoutPreemption returns a smaller size for each container whose noted size might make a new pod preempt another.
func sizesWithoutPreemption(w *pods.Workload, pod *corev1.Pod, snapshotOf func(string) *planner.Snapshot) map[string]pods.Size {
	sizes := map[string]pods.Size{}
	for _, container := range kube.LongRunning(&pod.Spec) {
		noted, declared := pod.DeepCopy(), pods.SizeOf(container.Resources)
		note.AdmitPod(w, noted, sizes, time.Now())
		notedSize := pods.SizeOf(pods.FindContainer(&noted.Spec, container.Name).Resources)
		if !declared.IsBelow(notedSize) {
			continue
		}
		if size := planner.WithoutPreemption(snapshotOf(container.Name), noted, declared, time.Now()); size != notedSize {
			sizes[container.Name] = size
		}
	}
	return sizes
}

// findBoosts adds the boosts of some containers to a pod that has its size, and returns them.
func findBoosts(pod *corev1.Pod, containers []string, snapshotOf func(string) *planner.Snapshot) map[string]*kube.Boost {
	boosts := map[string]*kube.Boost{}
	for _, container := range containers {
		snapshot := snapshotOf(container)
		isMoving := note.Read(snapshot.Workload, container, time.Now()).IsMovingForCPU()
		if snapshot.Constraints.Err != nil && !isMoving {
			// Without the constraints, give no boost. The exception is a pod that replaces one which was evicted to get more CPU. The
			// planner has checked that CPU before the eviction, and without the boost the restart would have been for nothing.
			continue
		}
		if boost := planner.Boost(snapshot, pod, time.Now()); boost != nil {
			boosts[container] = boost
			addBoost(pod, container, boost)
		}
	}
	return boosts
}

func addBoost(pod *corev1.Pod, name string, boost *kube.Boost) {
	text, _ := json.Marshal(boost) // It has only numbers.
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.BoostPrefix+name, string(text))
	container := pods.FindContainer(&pod.Spec, name)
	container.Resources = pods.Size{pods.CPU: {Request: boost.BoostedRequest, Limit: boost.BoostedLimit}}.ApplyTo(container.Resources)
}

func removeBoosts(pod *corev1.Pod) {
	for _, container := range kube.LongRunning(&pod.Spec) {
		if boost := kube.ActiveBoost(pod, container); boost != nil {
			container.Resources = pods.Size{pods.CPU: {Request: boost.Request, Limit: boost.Limit}}.ApplyTo(container.Resources)
			delete(pod.Annotations, kube.BoostPrefix+container.Name)
		}
	}
}
