package planner_test

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has one step of the agent for a service: what it reads, and how it makes the writes. The webhook is at the end.

var (
	// byAgent takes the fields of a template from their owner, as if that had left the resources out of its manifest.
	byAgent = simcluster.Writer{Manager: kube.AgentFieldManager, Force: true}
	byNotes = simcluster.Writer{Manager: "tidemark-agent-notes"}
)

// trigger says why the agent takes a step.
type trigger int

const (
	byEvent     trigger = iota
	byAdmission         // it is the turn of the recommendation
)

// step decides and executes. Like the agent, it reads more only when the planner asks for that, and decides again after a rejection.
func (s *service) step(cause trigger) planner.Decision {
	snapshot := s.snapshot(cause)
	if err := snapshot.Workload.CheckOwnership(); err != nil && (cause == byAdmission || !snapshot.IsLeaving) {
		return planner.Decision{Action: planner.Action{Outcome: planner.Refuse, Reason: err.Error(), Delay: planner.RefusedInterval}, Revisit: planner.Never}
	}
	if cause == byAdmission {
		s.readConstraints(snapshot)
	}
	for {
		action := s.next(snapshot, s.Now())
		if s.readWhatIsNeeded(snapshot, &action) {
			continue
		}
		if err := action.Rejection(snapshot.Rejections); err != nil {
			return planner.Decision{Action: planner.Action{Outcome: planner.Wait, Reason: err.Error(), Delay: planner.PollInterval}, Revisit: planner.PollInterval, HasActiveChange: action.HasActiveChange}
		}
		s.recordSizes(snapshot, &action)
		written, err := s.execute(&action)
		if err == nil {
			s.remembers.history, s.remembers.commitments = action.History, action.Commitments
			s.said = append(s.said, action.Reason, action.Problem, action.Notice)
			return action
		}
		s.Narrate("the API server rejects a write of the agent: %v", err)
		snapshot.Rejections[action.Writes[written].ID()] = err
		if written > 0 {
			snapshot.Service = s.read()
			s.readConstraints(snapshot)
		}
	}
}

// snapshot returns what the agent has in its caches and its memory.
func (s *service) snapshot(cause trigger) *planner.Snapshot {
	snapshot := &planner.Snapshot{
		Service: s.read(), Agent: s.agent, History: s.remembers.history, IsReported: true, LoanPauses: s.loanPauses, Rejections: map[string]error{},
	}
	snapshot.LastNewPod, snapshot.SizeRecords = s.remembers.lastNewPod, s.sizeRecords
	if cause == byAdmission || s.remembers.isPending {
		snapshot.Admitted = s.recommendation
	}
	if snapshot.Workload.OptedOut() {
		snapshot.IsLeaving, snapshot.Recommendation = true, nil
	}
	if !s.Kubelet.HasCgroupFix {
		snapshot.Cgroups = s.cgroups.Stale(snapshot.Pods, s.Now())
	}
	snapshot.PodRecommendations = map[string]*tidemarkv1.Recommendation{}
	for _, other := range s.services {
		if other.workload == s.workload {
			snapshot.PodRecommendations[other.container] = other.recommendation
		}
		_, isSidecar := model.MainService(other.id(), other.recommendation.GetWorkload())
		if other.workload == s.workload && other.recommendation != nil && !isSidecar {
			snapshot.Main = other.container
		}
	}
	return snapshot
}

func (s *service) read() planner.Service {
	service := planner.Service{Workload: s.describe(), Container: s.container, Recommendation: s.recommendation}
	for _, pod := range s.pods() {
		service.Pods = append(service.Pods, *pod)
	}
	return service
}

// readWhatIsNeeded adds to a snapshot what an action has lacked, and reports whether that was anything.
func (s *service) readWhatIsNeeded(snapshot *planner.Snapshot, action *planner.Decision) bool {
	known := snapshot.Constraints
	switch {
	case known == nil && (action.NeedsConstraints || len(action.Writes) > 0):
		s.readConstraints(snapshot)
		return true
	case known == nil:
		return false
	case !action.NeedsAllPods && len(action.NeedsVolumes) == 0:
		for _, q := range action.Questions {
			answer := s.prober.Ask(context.Background(), pods.NewSet(snapshot.Workload, s.container, snapshot.Pods), snapshot.Main, q)
			snapshot.Answers = append(snapshot.Answers, planner.AnsweredQuestion{Question: q, Answer: answer})
		}
		return len(action.Questions) > 0
	}
	if action.NeedsAllPods {
		known.Neighbours, known.HasAllNodes = s.neighbours(), true
	}
	for _, claim := range action.NeedsVolumes {
		known.Volumes[claim] = s.readVolume(claim)
	}
	if s.changeConstraints != nil {
		s.changeConstraints(known)
	}
	return true
}

func (s *service) readConstraints(snapshot *planner.Snapshot) {
	known := &planner.Constraints{
		Nodes: list[corev1.Node](s.driver, ""), Neighbours: s.neighbours(), HasAllNodes: s.kind == pods.DaemonSet, SeesAllPods: s.seesAllPods,
		Quotas: list[corev1.ResourceQuota](s.driver, s.namespace), LimitRanges: list[corev1.LimitRange](s.driver, s.namespace),
		DisruptionBudgets: list[policyv1.PodDisruptionBudget](s.driver, s.namespace),
		FailedCreates:     s.events("FailedCreate"),
		ScaleUps:          map[types.UID]time.Time{}, Volumes: map[string]planner.Volume{},
	}
	if !known.HasAllNodes {
		known.Neighbours = slices.DeleteFunc(known.Neighbours, func(other *room.Neighbour) bool {
			return other.Node == "" || !slices.ContainsFunc(snapshot.Pods, func(own corev1.Pod) bool { return own.Spec.NodeName == other.Node })
		})
	}
	for _, autoscaler := range simcluster.List[*autoscalingv2.HorizontalPodAutoscaler](s.Cluster, s.namespace) {
		known.Horizontal = append(known.Horizontal, kube.ReadAutoscaler(autoscaler))
	}
	for _, event := range s.events("Nominated") {
		known.ScaleUps[event.InvolvedObject.UID] = event.CreationTimestamp.Time
	}
	for _, other := range s.services {
		if other != s {
			known.Kept = append(known.Kept, other.remembers.commitments.Kept...)
		}
	}
	if s.owner == clickHouse {
		s.readMembers(snapshot, known)
	}
	if s.changeConstraints != nil {
		s.changeConstraints(known)
	}
	snapshot.Constraints = known
}

// readMembers adds the other workloads of the custom resource, and the services that share the field with this one.
func (s *service) readMembers(snapshot *planner.Snapshot, known *planner.Constraints) {
	for _, other := range s.services {
		if other.owner != clickHouse {
			continue
		}
		member := snapshot.Service
		if other != s {
			member = other.read()
			known.Siblings = append(known.Siblings, member.Workload)
		}
		if slices.Contains(snapshot.SharedContainers(member.Workload), other.container) {
			known.Members = append(known.Members, member)
		}
	}
}

func (s *service) readVolume(claim string) planner.Volume {
	name := simcluster.Get[*corev1.PersistentVolumeClaim](s.Cluster, s.namespace, claim).Spec.VolumeName
	found := simcluster.Get[*corev1.PersistentVolume](s.Cluster, "", name)
	if found == nil {
		return planner.Volume{}
	}
	volume := planner.Volume{IsLocal: found.Spec.Local != nil}
	if found.Spec.NodeAffinity != nil {
		volume.Affinity = found.Spec.NodeAffinity.Required
	}
	return volume
}

func (s *service) recordSizes(snapshot *planner.Snapshot, action *planner.Decision) {
	for _, write := range action.Writes {
		if resize, ok := write.(planner.ResizePod); ok && resize.Container == s.mainContainer() {
			s.sizeRecords[resize.Pod.UID] = snapshot.SizeRecordOf(pods.NewReplica(resize.Pod, resize.Container))
		}
	}
}

// CreatePod implements dryrun.Cluster.
func (d *driver) CreatePod(_ context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	d.dryRuns++
	return pod, d.Create(simcluster.Writer{Manager: byAgent.Manager, DryRun: true}, pod)
}

// RevisionOf implements dryrun.Cluster, for an agent that may not read revisions.
func (*driver) RevisionOf(context.Context, *corev1.Pod) *corev1.PodTemplateSpec { return nil }

// clusterClock shows the time of a simulated cluster.
type clusterClock struct {
	clock.Clock

	cluster *simcluster.Cluster
}

func (c clusterClock) Now() time.Time                  { return c.cluster.Now() }
func (c clusterClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// execute makes the writes of an action, and returns how many have succeeded.
func (s *service) execute(action *planner.Decision) (int, error) {
	if len(action.Writes) > 0 {
		s.Narrate("the agent, of %s: %s", s.id(), action.Reason)
	}
	for i, write := range action.Writes {
		if err := s.write(write); err != nil {
			return i, err
		}
		switch write.(type) {
		case planner.ProbeField, planner.ProbeEviction:
		default:
			s.writes = append(s.writes, write)
		}
		if resize, ok := write.(planner.ResizePod); ok && action.Event == planner.Nudged {
			s.cgroups.CountNudge(resize.Pod, s.Now())
			s.nudges, s.nudged = s.nudges+1, s.Now()
		}
	}
	return len(action.Writes), nil
}

func (s *service) write(write planner.Write) error {
	if s.reject != nil {
		if err := s.reject(write); err != nil {
			return err
		}
	}
	switch write := write.(type) {
	case planner.ResizePod:
		err := s.Resize(byAgent, write.Pod, write.Container, write.Resources)
		if err != nil {
			require.NotContains(s.t, err.Error(), "QOS Class", "the agent must not ask for another class")
		}
		return err
	case planner.ProbeEviction:
		return s.Evict(simcluster.Writer{Manager: byAgent.Manager, DryRun: true}, write.Pod)
	case planner.EvictPod:
		return s.Evict(byAgent, write.Pod)
	case planner.AnnotatePod:
		patch := s.marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{write.Name: write.Value}}})
		_, err := s.Patch(byAgent, write.Pod, types.MergePatchType, patch)
		return err
	case planner.SetNote:
		return s.setNote(write.Note)
	case planner.SetTemplate:
		metadata := map[string]any{"name": s.name, "namespace": s.namespace}
		if write.Annotations != nil {
			metadata["annotations"] = write.Annotations
		}
		applied := map[string]any{"apiVersion": "apps/v1", "kind": s.kind, "metadata": metadata, "spec": map[string]any{"template": write.Template}}
		return s.patch(byAgent, s.object(), types.ApplyPatchType, applied)
	case planner.SetReplicas:
		patch := map[string]any{"metadata": map[string]any{"annotations": write.Annotations}, "spec": map[string]any{"replicas": write.Replicas}}
		return s.patch(byAgent, s.object(), types.MergePatchType, patch)
	case planner.PatchField:
		err := s.patch(byAgent, write.Field.Object, types.JSONPatchType, append(write.Patch, write.Field.SetAnnotation(write.Annotation, write.Record)))
		require.False(s.t, apierrors.IsInvalid(err), "a probe comes first: %v", err)
		return err
	case planner.ProbeField:
		return s.patch(simcluster.Writer{Manager: byAgent.Manager, DryRun: true}, write.Field.Object, types.JSONPatchType, write.Patch)
	default:
		require.Failf(s.t, "an unknown write", "%T", write)
		return nil
	}
}

func (s *service) setNote(note *kube.Note) error {
	return simcluster.Edit(s.Cluster, byNotes, s.object(), func(object simcluster.Object) {
		annotations := map[string]string{}
		for name, value := range object.GetAnnotations() {
			if name != kube.NotePrefix+s.container {
				annotations[name] = value
			}
		}
		if note != nil {
			annotations[kube.NotePrefix+s.container] = string(s.marshal(note))
		}
		object.SetAnnotations(annotations)
	})
}

func (d *driver) patch(w simcluster.Writer, object simcluster.Object, patchType types.PatchType, patch any) error {
	_, err := d.Patch(w, object, patchType, d.marshal(patch))
	return err
}

func (d *driver) marshal(value any) []byte {
	text, err := json.Marshal(value)
	require.NoError(d.t, err)
	return text
}

// boostFunc is the type of planner.Boost.
type boostFunc func(*planner.Snapshot, *corev1.Pod, time.Time) *kube.Boost

// admit is the agent's webhook. It gives a new pod the noted sizes, and then the boosts.
func (d *driver) admit(pod *corev1.Pod) {
	services := slices.DeleteFunc(slices.Clone(d.services), func(s *service) bool { return !s.includes(pod) })
	if len(services) == 0 || d.agent.Webhook != planner.WebhookRegistered || planner.IsStopped(d.agent.Pause) {
		return
	}
	if w := services[0].describe(); !w.OptedOut() {
		noted, sizes := pod.DeepCopy(), map[string]pods.Size{}
		note.AdmitPod(w, noted, nil, d.Now())
		if s := services[0]; room.MayPreempt(pod) {
			had := pods.SizeOf(pods.FindContainer(&pod.Spec, s.container).Resources)
			sizes[s.container] = planner.WithoutPreemption(s.readForNewPod(), noted, had, d.Now())
		}
		note.AdmitPod(w, pod, sizes, d.Now())
	}
	for _, s := range services {
		s.remembers.lastNewPod = d.Now()
		if s.recommendation.GetStartupBoost() == nil && !note.Read(s.describe(), s.container, d.Now()).IsMovingForCPU() {
			continue
		}
		if boost := d.boost(s.readForNewPod(), pod, d.Now()); boost != nil {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.BoostPrefix+s.container, string(d.marshal(boost)))
			has := &pods.FindContainer(&pod.Spec, s.container).Resources
			*has = pods.Size{pods.CPU: {Request: boost.BoostedRequest, Limit: boost.BoostedLimit}}.ApplyTo(*has)
		}
	}
}

func (s *service) readForNewPod() *planner.Snapshot {
	snapshot := s.snapshot(byEvent)
	s.readConstraints(snapshot)
	snapshot.Constraints.Neighbours = s.neighbours()
	return snapshot
}
