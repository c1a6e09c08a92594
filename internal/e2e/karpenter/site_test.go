package karpenter

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	mi, gi = sim.Mi, sim.Gi

	// nodeStart is how long a node takes to arrive, unless a case says otherwise.
	nodeStart = 40 * time.Second
	// patience is for a step that has no promised time. Karpenter may take five minutes to notice a resize.
	patience = 8 * time.Minute
	// mostReplicas is how many volumes a database has.
	mostReplicas = 4
)

// site is the pool of one case, with the Tidemark that sizes it.
type site struct {
	*karpentertest.Pool

	t         *testing.T
	tidemark  *karpentertest.Release
	workloads []*workload
	firstBill float64 // before Tidemark has changed anything
	// observe is called once in each second while the case waits.
	observe func()
}

func newSite(t *testing.T, pool *karpentertest.Pool, release *karpentertest.Release) *site {
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("the story:\n" + pool.Story())
		}
	})
	return &site{Pool: pool, t: t, tidemark: release, observe: func() {}}
}

// start deploys the workloads, and waits until they run and the server knows them. Only their first nodes arrive at once.
func (s *site) start() {
	s.t.Helper()
	for _, w := range s.workloads {
		w.setProgram()
		w.deploy()
	}
	s.Open(s.t, 0)
	s.await(patience, "all replicas serve", s.isWell)
	s.Open(s.t, nodeStart)
	s.firstBill = s.Bill()
	for _, w := range s.workloads {
		s.await(patience, "the server knows "+w.name, func() bool { return w.recommendation().GetWorkload() != nil })
		w.endHold()
	}
}

func (s *site) isWell() bool {
	return !slices.ContainsFunc(s.workloads, func(w *workload) bool { return !w.isWell() })
}

// runUntil reports whether a condition comes to hold within some time.
func (s *site) runUntil(most time.Duration, holds func() bool) bool {
	for end := time.Now().Add(most); !holds(); s.observe() {
		if time.Now().After(end) {
			return false
		}
		time.Sleep(time.Second)
	}
	return true
}

func (s *site) run(length time.Duration) { s.runUntil(length, func() bool { return false }) }

func (s *site) await(most time.Duration, what string, holds func() bool) {
	s.t.Helper()
	if !s.runUntil(most, holds) {
		for _, w := range s.workloads {
			s.Narrate("%s has the status %q, and the recommendation %v", w.name, w.status(), w.recommendation())
		}
		s.fail("expected within %s: %s", most, what)
		s.t.FailNow()
	}
}

// fail also puts the failure into the story, at its time.
func (s *site) fail(format string, args ...any) {
	s.t.Helper()
	s.Narrate("FAILED: "+format, args...)
	s.t.Errorf(format, args...)
}

func (s *site) measured(format string, args ...any) {
	s.t.Helper()
	s.t.Logf("measured: "+format, args...)
}

func (s *site) records(kind sim.RecordKind, since time.Time) (found []sim.Record) {
	for _, record := range s.Journal() {
		if record.Kind == kind && record.Time.After(since) {
			found = append(found, record)
		}
	}
	return found
}

func (s *site) evictionsBy(actor string) []sim.Record {
	return slices.DeleteFunc(s.records(sim.Evicted, time.Time{}), func(record sim.Record) bool { return record.Actor != actor })
}

func (s *site) expectNone(records []sim.Record) {
	s.t.Helper()
	if len(records) > 0 {
		s.fail("expected nothing of this kind, but found %d: %s", len(records), records[0].Text)
	}
}

// awaitNode returns when the first node with some memory arrived after a time.
func (s *site) awaitNode(since time.Time, memory int64) (arrival time.Time) {
	s.t.Helper()
	s.await(patience, "a new node with enough memory arrives", func() bool {
		for _, record := range s.records(sim.Narrated, since) {
			if node, ok := record.After.(*corev1.Node); ok && node.Status.Allocatable.Memory().Value() >= memory {
				arrival = record.Time
				return true
			}
		}
		return false
	})
	return arrival
}

func (s *site) kubectl(args ...string) {
	s.t.Helper()
	s.Narrate("a person runs kubectl %s", strings.Join(args, " "))
	s.Run(s.t, "", "kubectl", append(args, "--namespace", s.Name)...)
}

// workload is a Deployment or a StatefulSet with one container.
type workload struct {
	site     *site
	name     string
	manifest sim.Object
	program  sim.Program
	isHeld   bool
}

func (s *site) addDeployment(name string, replicas int32, size sim.Size) *workload {
	return s.add("Deployment", sim.NewDeployment(s.Name, name, replicas, sim.NewPodSpec("main", size)))
}

// addDatabase adds a StatefulSet whose volumes can be mounted on any node.
func (s *site) addDatabase(name string, replicas int32, size sim.Size) *workload {
	claim := sim.NewClaim("")
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	for i := range mostReplicas {
		volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("%s-%s-%d", s.Name, name, i)}}
		volume.Spec.AccessModes, volume.Spec.Capacity = claim.Spec.AccessModes, claim.Spec.Resources.Requests
		volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: "disk.example.com", VolumeHandle: volume.Name}
		volume.Spec.ClaimRef = &corev1.ObjectReference{Namespace: s.Name, Name: fmt.Sprintf("%s-%s-%d", claim.Name, name, i)}
		_, err := s.Client.CoreV1().PersistentVolumes().Create(s.t.Context(), volume, metav1.CreateOptions{})
		require.NoError(s.t, err)
	}
	set := sim.NewStatefulSet(s.Name, name, replicas, sim.NewPodSpec("main", size))
	set.Spec.PodManagementPolicy, set.Spec.VolumeClaimTemplates = appsv1.ParallelPodManagement, []corev1.PersistentVolumeClaim{claim}
	set.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: claim.Name, MountPath: "/data"}}
	set.Annotations = map[string]string{"tidemark.dev/memory-setting": "none"} // An unknown setting would keep its limit.
	return s.add("StatefulSet", set)
}

// add gives a workload a program that is killed before it is ready, if it lacks memory.
func (s *site) add(kind string, manifest sim.Object) *workload {
	manifest.GetObjectKind().SetGroupVersionKind(appsv1.SchemeGroupVersion.WithKind(kind))
	w := &workload{site: s, name: manifest.GetName(), manifest: manifest}
	w.program = sim.Program{CPU: 20, Memory: 200 * mi, Lasts: 10 * time.Second, Starts: 12 * time.Second}
	w.spec().NodeSelector, w.spec().TerminationGracePeriodSeconds = s.NodeSelector(), new(int64(10))
	s.workloads = append(s.workloads, w)
	return w
}

func (w *workload) spec() *corev1.PodSpec { return &sim.TemplateOf(w.manifest).Spec }

func (w *workload) service() string { return w.site.Name + "/" + w.name }

func (w *workload) replicas() int { return int(sim.ReplicasOf(w.manifest)) }

func (w *workload) owns(pod *corev1.Pod) bool {
	return pod != nil && pod.Labels[sim.AppLabel] == w.name
}

func sizeOf(spec *corev1.PodSpec) sim.Size { return sim.SizeOf(spec.Containers[0].Resources) }

// deploy applies the manifest as Flux does.
func (w *workload) deploy() {
	s := w.site
	s.Narrate("%s is deployed with %d replicas of %s and %s", w.name, w.replicas(), w.spec().Containers[0].Image, sizeOf(w.spec()))
	manifest, err := yaml.Marshal(w.manifest)
	require.NoError(s.t, err)
	s.Apply(s.t, string(manifest))
}

func (w *workload) setProgram() {
	w.site.Narrate("%s wants %dm and needs %dMi", w.name, w.program.CPU, w.program.Memory/mi)
	w.site.Kubelets.SetProgram(w.service()+"-*/*", w.program)
}

func (w *workload) needMemory(bytes int64) {
	w.program.Memory = bytes
	w.setProgram()
}

func (w *workload) wantCPU(millis int64) {
	w.program.CPU = millis
	w.setProgram()
}

// rescue has the workload killed, and waits until its pods and their successors have enough memory.
func (w *workload) rescue(bytes int64) {
	w.needMemory(bytes)
	w.site.await(patience, w.name+" is rescued", func() bool { return w.isWell() && w.sizeOfNewPod().MemoryLimit >= bytes })
}

// sizeOfNewPod asks the API server what a sibling of the newest pod would get. It is zero if there is no pod, or the sibling is refused.
func (w *workload) sizeOfNewPod() sim.Size {
	pods := w.pods()
	if len(pods) == 0 {
		return sim.Size{}
	}
	last := pods[len(pods)-1]
	pod := &corev1.Pod{Spec: *w.spec().DeepCopy()}
	pod.GenerateName, pod.Labels, pod.OwnerReferences, pod.Spec.Volumes = last.GenerateName, last.Labels, last.OwnerReferences, last.Spec.Volumes
	pod, err := w.site.Client.CoreV1().Pods(w.site.Name).Create(w.site.t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		return sim.Size{}
	}
	return sizeOf(&pod.Spec)
}

// pods returns those that are not terminating, oldest first.
func (w *workload) pods() []*corev1.Pod {
	return slices.DeleteFunc(w.site.Pods(), func(pod *corev1.Pod) bool { return !w.owns(pod) || pod.DeletionTimestamp != nil })
}

func (w *workload) count(matches func(*corev1.Pod) bool) int {
	return len(slices.DeleteFunc(w.pods(), func(pod *corev1.Pod) bool { return !matches(pod) }))
}

func (w *workload) lacksMemory(pod *corev1.Pod) bool {
	_, limit := w.site.Kubelets.CgroupOf(pod)
	return limit > 0 && limit < w.program.Memory
}

func (w *workload) isHealthy(pod *corev1.Pod) bool { return sim.IsServing(pod) && !w.lacksMemory(pod) }

func (w *workload) hasItsCPU(pod *corev1.Pod) bool {
	limit, _ := w.site.Kubelets.CgroupOf(pod)
	return sim.IsServing(pod) && limit >= w.program.CPU
}

func (w *workload) isWell() bool { return w.count(w.isHealthy) >= w.replicas() }

// cpuLimits returns those that are in force.
func (w *workload) cpuLimits() (millis []int64) {
	for _, pod := range w.pods() {
		limit, _ := w.site.Kubelets.CgroupOf(pod)
		millis = append(millis, limit)
	}
	return millis
}

// recommendation returns nil until the server has one.
func (w *workload) recommendation() *tidemarkv1.Recommendation {
	response, _ := w.site.tidemark.Operator.GetRecommendation(w.site.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: w.service()})
	return response.GetRecommendation()
}

// status returns the problems and warnings of `tidemark status` that name the workload.
func (w *workload) status() string {
	status, err := w.site.tidemark.Operator.GetStatus(w.site.t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(w.site.t, err)
	lines := slices.Concat(status.GetProblems(), status.GetWarnings())
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, w.service()) }), "\n")
}

func (w *workload) hold() {
	w.site.Narrate("a person holds %s", w.name)
	terms := &tidemarkv1.OverrideTerms{Services: w.service(), End: &tidemarkv1.OverrideTerms_Duration{Duration: durationpb.New(time.Hour)}}
	_, err := w.site.tidemark.Operator.Hold(w.site.t.Context(), &tidemarkv1.HoldRequest{Terms: terms})
	require.NoError(w.site.t, err)
	w.isHeld = true
}

func (w *workload) endHold() {
	if !w.isHeld {
		return
	}
	w.site.Narrate("a person ends the hold of %s", w.name)
	_, err := w.site.tidemark.Operator.Release(w.site.t.Context(), &tidemarkv1.ReleaseRequest{Services: w.service(), All: true})
	require.NoError(w.site.t, err)
	w.isHeld = false
}

// writeHistory gives a workload that is not deployed yet nine days at its manifest's size, in which it used what it will go on using.
// The workload is held until the site has started, or its pods would be scaled down before they have a node.
func (w *workload) writeHistory(cpu int32, memory int64) {
	const slot = 10 * time.Minute
	w.program.CPU, w.program.Memory = int64(cpu), memory
	t, source := w.site.t, w.site.tidemark.Source
	begin, size, replicas := time.Now().Add(-9*24*time.Hour).Truncate(slot), sizeOf(w.spec()), sim.ReplicasOf(w.manifest)
	sizes, err := source.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
		Service: w.service(), ChangeTime: timestamppb.New(begin),
		Size:   &tidemarkv1.Size{CpuMillis: int32(size.CPURequest), MemoryBytes: size.MemoryRequest, Replicas: replicas},
		Limits: &tidemarkv1.Limits{CpuMillis: int32(size.CPULimit), MemoryBytes: size.MemoryLimit},
	}}})
	require.NoError(t, err)
	require.Empty(t, sizes.GetRejections())
	w.site.await(patience, "the server knows "+w.name, func() bool { return w.recommendation() != nil })
	w.hold()

	var slots []*tidemarkv1.UsageSlot
	for at := begin; time.Since(at) > slot; at = at.Add(slot) {
		slots = append(slots, &tidemarkv1.UsageSlot{
			Service: w.service(), StartTime: timestamppb.New(at), MemoryBytes: memory, MemoryReplicas: replicas, PageCacheBytes: new(int64),
			CpuMillis: cpu, CpuPeakMillis: cpu, CpuTotalMillis: int64(cpu * replicas), CpuReplicas: replicas, CpuThrottledSeconds: new(int32),
		})
	}
	usage, err := source.WriteUsage(t.Context(), &tidemarkv1.WriteUsageRequest{Slots: slots})
	require.NoError(t, err)
	require.Empty(t, usage.GetRejections())
}
