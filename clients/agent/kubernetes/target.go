package kubernetes

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const defaultWorkload = "{tenant}/{name}"

// locateByName returns the workload that the name of a service maps to, and whether the recommendation names the same.
func (a *Actuator) locateByName(r *tidemarkv1.Recommendation) (key workloadKey, agrees bool) {
	service, _ := model.MainService(r.GetService(), r.GetWorkload())
	tenant, rest, _ := strings.Cut(service, "/")
	path := strings.NewReplacer("{tenant}", tenant, "{name}", rest).Replace(cmp.Or(a.Workload, defaultWorkload))
	key.namespace, key.name, _ = strings.Cut(path, "/")
	return key, key.namespace == r.GetWorkload().GetNamespace() && key.name == r.GetWorkload().GetName()
}

// reportedWorkload returns the workload of a recommendation, or nil if it has none or Actuator.Workload overrides it.
func (a *Actuator) reportedWorkload(r *tidemarkv1.Recommendation) *tidemarkv1.Workload {
	_, agrees := a.locateByName(r)
	if r.GetWorkload().GetName() == "" || cmp.Or(a.Workload, defaultWorkload) != defaultWorkload && !agrees {
		return nil
	}
	return r.GetWorkload()
}

// locate returns the workload that a recommendation is for.
func (a *Actuator) locate(r *tidemarkv1.Recommendation) workloadKey {
	if w := a.reportedWorkload(r); w != nil {
		return workloadKey{w.GetNamespace(), w.GetKind(), w.GetName()}
	}
	key, _ := a.locateByName(r)
	return key
}

// checkCluster returns an error if an agent that does not know its cluster's name cannot tell that a workload is in it.
func (a *Actuator) checkCluster(r *tidemarkv1.Recommendation) error {
	w := a.reportedWorkload(r)
	if _, agrees := a.locateByName(r); w.GetCluster() != "" && w.GetUid() == "" && !agrees {
		return refuse("it is the %s, which may be another cluster: start the agent with --cluster-name", model.DescribeWorkload(w))
	}
	return nil
}

// containerFor returns the container that a recommendation is for, or an error if the workload must not be changed for it.
func (a *Actuator) containerFor(w *workload, r *tidemarkv1.Recommendation) (string, error) {
	reported := a.reportedWorkload(r)
	if uid := reported.GetUid(); uid != "" && uid != string(w.UID) {
		return "", refuse("its UID is %s, not %s: the recommendation is for another cluster, or for a deleted workload", w.UID, uid)
	}
	if err := w.checkOwnership(); err != nil {
		return "", err
	}
	service, isSidecar := model.MainService(r.GetService(), r.GetWorkload())
	if owner := w.Annotations[serviceAnnotation]; owner != "" && owner != service {
		return "", refuse("its annotation %s says that it is the service %s, not %s", serviceAnnotation, owner, service)
	}
	if isSidecar || reported.GetContainer() != "" {
		return r.GetWorkload().GetContainer(), nil
	}
	return w.chooseContainer(a.Container)
}

// targetOf returns the requests that a pod should get, with 0 for those that stay as they are.
func (c *change) targetOf(pod *corev1.Pod) *tidemarkv1.Size {
	r := c.recommendation
	_, others := lastResizes(pod, c.container)
	if r.GetEvaluateTime() != nil && others.After(r.GetEvaluateTime().AsTime().Add(-time.Second)) && !c.hasEvaluatedSize(pod) {
		return &tidemarkv1.Size{} // a person's resize is newer than the recommendation
	}
	has, current := sizeOf(c.resourcesOf(pod)), r.GetCurrent()
	target := &tidemarkv1.Size{CpuMillis: r.GetTarget().GetCpuMillis(), MemoryBytes: r.GetTarget().GetMemoryBytes()}
	stays := func(has, current, target int64) bool {
		if target == current && !others.IsZero() {
			return true
		}
		return c.reportedWorkload(r) != nil && target >= current && has > target // only a scale-down takes anything away
	}
	if stays(int64(has.CpuMillis), int64(current.GetCpuMillis()), int64(target.CpuMillis)) {
		target.CpuMillis = 0
	}
	if stays(has.MemoryBytes, current.GetMemoryBytes(), target.MemoryBytes) {
		target.MemoryBytes = 0
	}
	return target
}

// roundCPU allows for sources that read requests as floating-point numbers, and turn 8050m into 8051m.
func (c *change) roundCPU() {
	reported := c.recommendation.GetCurrent().GetCpuMillis()
	if reported <= 1 || c.findPod(func(pod *corev1.Pod) bool { return sizeOf(c.resourcesOf(pod)).CpuMillis == reported-1 }) == nil {
		return
	}
	c.recommendation = proto.CloneOf(c.recommendation)
	if target := c.recommendation.GetTarget(); target.GetCpuMillis() != reported-1 {
		c.recommendation.Current.CpuMillis--
		if target.GetCpuMillis() == reported {
			target.CpuMillis--
		}
	}
}

// hasEvaluatedSize reports whether each request of a pod is the recommendation's current one, or already its target.
func (c *change) hasEvaluatedSize(pod *corev1.Pod) bool {
	r, resources := c.recommendation, c.resourcesOf(pod)
	if c.awaitsNote(pod) && hasSize(c.note.Size, r.GetCurrent()) {
		return true
	}
	if hasSize(resources, r.GetCurrent()) {
		return r.GetCurrentLimits() == nil || proto.Equal(limitsOf(resources), r.GetCurrentLimits()) || c.isOwnResize(pod)
	}
	matches := func(has, current, target int64) bool {
		isOnTheWay := has < current && c.isOwnResize(pod) // to an earlier target
		return has == current || has == target || isOnTheWay
	}
	has := sizeOf(resources)
	cpuMatches := matches(int64(has.CpuMillis), int64(r.GetCurrent().GetCpuMillis()), int64(r.GetTarget().GetCpuMillis()))
	return (cpuMatches || c.followsLoad() && c.hasOwnCPU(pod)) &&
		matches(has.MemoryBytes, r.GetCurrent().GetMemoryBytes(), r.GetTarget().GetMemoryBytes())
}

// checkScaleDown returns an error if the target takes something away, and was computed for another size or has failed recently.
func (c *change) checkScaleDown() error {
	r := c.recommendation
	shrinking := c.findPod(func(pod *corev1.Pod) bool { return shrinks(c.resourcesOf(pod), c.targetOf(pod)) })
	if shrinking == nil {
		return nil
	}
	odd := c.findPod(func(pod *corev1.Pod) bool { return !c.hasEvaluatedSize(pod) })
	if odd != nil && c.reportedWorkload(r) != nil {
		return wait(blockedInterval, "it is not scaled down, as the pod %s (%s) does not have the requests and limits that were evaluated",
			odd.Name, describeSize(c.resourcesOf(odd)))
	}
	if c.hasFailed(resized(c.resourcesOf(shrinking), r.GetTarget(), r.GetTargetLimits())) {
		return c.failureError()
	}
	return nil
}
