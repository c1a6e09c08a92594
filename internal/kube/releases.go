package kube

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// A release is one revision of a workload's pod template, such as a ReplicaSet. If a new release is OOM-killed, Tidemark raises its memory.
// If the release is then rolled back, that memory should be taken back. The recommender learns of this from the label labelname.Releases on
// the service, which is Tidemark's record of one container of the workload. This file names releases, and keeps that label up to date.
//
// For example, ReleasesLabel changes the label as follows:
//  1. Release b is rolled out beside release a. The label lists both.
//  2. A pod of b is killed at a limit of 1 GiB. The entry of b gets that limit as ShortBytes, and b counts as short of memory.
//  3. The pods of a use 512 MiB meanwhile. The entry of a gets that as UsedBytes, which shows that only b needs more.
//  4. The pod of b is raised to 2 GiB, and those of a are not. The entry of b gets that as RaisedBytes, for the history.
//  5. b is rolled back, and its entry is removed. If all pods of a are new, the removal waits until they show their usage.

// Shortage says that a container of a release has run out of memory, or was about to.
type Shortage struct {
	Release, Container string
	MemoryLimit        int64
}

// ReleaseOf returns the name of a pod's release: the hash that its controller has of its template, or else a hash of its images.
func ReleaseOf(pod *corev1.Pod) string {
	if hash := TemplateHash(pod.Labels); hash != "" {
		return hash
	}
	return releaseOfContainers(pod.Spec.Containers)
}

// IsOfRelease reports whether a pod belongs to one of some releases, under either of its possible names. If the names come from Prometheus,
// which may lack the labels of pods, they are hashes of images.
func IsOfRelease(pod *corev1.Pod, names []string) bool {
	return slices.Contains(names, ReleaseOf(pod)) || slices.Contains(names, releaseOfContainers(pod.Spec.Containers))
}

// TemplateHash returns the hash in the labels of a pod or a ReplicaSet, or "". Deployments use the label pod-template-hash. Other
// controllers put a prefix before that, as in rollouts-pod-template-hash, and StatefulSets and DaemonSets use controller-revision-hash.
func TemplateHash(labels map[string]string) string {
	var hash string
	for name, value := range labels {
		if strings.HasSuffix(name, appsv1.DefaultDeploymentUniqueLabelKey) {
			hash = max(hash, value) // If several labels match, the result must not depend on the order of the map.
		}
	}
	return ReleaseInName(cmp.Or(hash, labels[appsv1.ControllerRevisionHashLabelKey]))
}

// ReleaseInName returns the hash at the end of the name of a ReplicaSet or a ControllerRevision.
func ReleaseInName(name string) string { return name[strings.LastIndexByte(name, '-')+1:] }

// ReleaseOfImages returns the name of the release that has some images, in any order.
func ReleaseOfImages(images []string) string {
	joined := strings.Join(slices.Compact(slices.Sorted(slices.Values(images))), " ")
	if joined == "" {
		return ""
	}
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(joined)))
}

func releaseOfContainers(containers []corev1.Container) string {
	images := make([]string, len(containers))
	for i := range containers {
		images[i] = containers[i].Image
	}
	return ReleaseOfImages(images)
}

// typicalPodsFirst orders the pods by how well they show the size of the service. Newer pods come first, but the pods of a release that was
// short of memory come after the others. Tidemark has given those pods more memory, and their size would otherwise become that of the
// healthy replicas.
func (w *Workload) typicalPodsFirst(previous map[string]string) []Pod {
	short := map[string]int64{}
	for _, release := range labelname.ParseReleases(previous[labelname.Releases]) {
		short[release.Name] = release.ShortBytes
	}
	return slices.SortedStableFunc(slices.Values(w.Pods), func(a, b Pod) int {
		return cmp.Or(cmp.Compare(short[a.Release], short[b.Release]), b.Created.Compare(a.Created))
	})
}

const (
	// firstUsageTime is how long a new pod runs until its usage says something.
	firstUsageTime = 30 * time.Second
	// maxUsageWait is how long a release that was rolled back stays in the label while the new pods show no usage. The wait needs an end,
	// because a pod with the raised memory may find no node.
	maxUsageWait = 2 * time.Minute
	// minUsageGrowth is the factor by which usage has to exceed the amount in the label to replace it, so that the label does not change
	// with each sample. The amount is never rounded up, because the recommender takes it for usage that has happened.
	minUsageGrowth = 1.02
)

// AwaitsFirstUsage reports whether a rollback may be under way after an OOM kill, and all pods are too new to show what they need. A
// rollback is possible if the label lists several releases, and one of them was short of memory. The labels are those of one of the
// workload's services.
func (w *Workload) AwaitsFirstUsage(labels map[string]string) bool {
	return w.awaitsFirstUsage(labelname.ParseReleases(labels[labelname.Releases]))
}

func (w *Workload) awaitsFirstUsage(releases []recommender.Release) bool {
	if w.RunsJobs() || len(releases) < 2 || !slices.ContainsFunc(releases, wasShort) {
		return false
	}
	// The wait is over once any pod has shown its usage, or has had long enough. A pod without Created is only a placeholder.
	return w.Replicas > 0 && !slices.ContainsFunc(w.Pods, func(pod Pod) bool {
		age, hasUsage := time.Since(pod.Created), slices.ContainsFunc(pod.Containers, func(c Container) bool { return c.MemoryUsage > 0 })
		return !pod.Created.IsZero() && (age >= maxUsageWait || (hasUsage && age >= firstUsageTime))
	})
}

func wasShort(r recommender.Release) bool { return r.ShortBytes > 0 }

// ReleasesLabel returns the value of labelname.Releases for a container, given the labels that its service has had so far.
func (w *Workload) ReleasesLabel(container string, previous map[string]string) string {
	releases, running := labelname.ParseReleases(previous[labelname.Releases]), w.runningReleases()
	indexOf := func(name string) int {
		return slices.IndexFunc(releases, func(r recommender.Release) bool { return r.Name == name })
	}
	for _, name := range running {
		if indexOf(name) < 0 {
			releases = append(withoutOldUsage(releases), recommender.Release{Name: name})
		}
	}
	for _, shortage := range w.Shortages {
		// WithoutNudges removes the few pages that Tidemark adds to a limit to make the kubelet repeat a resize.
		if i := indexOf(shortage.Release); i >= 0 && shortage.Container == container {
			releases[i].ShortBytes = max(releases[i].ShortBytes, WithoutNudges(shortage.MemoryLimit))
		}
	}
	// Record how much each release has used while another one was short of memory. If both needed as much, the load may have caused the
	// shortage, and a rollback is no reason to take the memory back.
	for _, pod := range w.Pods {
		i, used := indexOf(pod.Release), pod.containerNamed(container).MemoryUsage
		if i >= 0 && isAnotherShort(releases, pod.Release) && float64(used) > minUsageGrowth*float64(releases[i].UsedBytes) {
			releases[i].UsedBytes = used
		}
	}
	for i, release := range releases {
		if raised := w.memoryAboveOtherReleases(release.Name, container); wasShort(release) && raised > release.ShortBytes {
			releases[i].RaisedBytes = max(release.RaisedBytes, raised)
		}
	}

	// Remove the releases that no longer run. The recommender may take a removal for a rollback, so it waits in three cases:
	//   - No release is known to run.
	//   - A replica is missing (mayLackOne), so the only pod of a release may just be moving to another node. That doubt does not arise
	//     with w.WantedReleases, which lists the releases that should have pods according to their ReplicaSets.
	//   - The pods are too new to show how much memory they need.
	mayLackOne := len(w.WantedReleases) == 0 && len(w.Pods) < int(w.Replicas) && !w.RunsJobs()
	if len(running) > 0 && !mayLackOne && !w.awaitsFirstUsage(releases) {
		releases = slices.DeleteFunc(releases, func(r recommender.Release) bool { return !slices.Contains(running, r.Name) })
	}
	return labelname.FormatReleases(releases)
}

func isAnotherShort(releases []recommender.Release, name string) bool {
	return slices.ContainsFunc(releases, func(r recommender.Release) bool { return r.Name != name && wasShort(r) })
}

// withoutOldUsage removes the usage that was recorded beside a bad release which is gone by now. A further release must not be compared
// with that, as the load may have been another.
func withoutOldUsage(releases []recommender.Release) []recommender.Release {
	for i := range releases {
		if !isAnotherShort(releases, releases[i].Name) {
			releases[i].UsedBytes = 0
		}
	}
	return releases
}

// memoryAboveOtherReleases returns the highest memory limit of a container in the pods of a release, or the request where it has no limit.
// It returns 0 unless a pod of another release has less.
func (w *Workload) memoryAboveOtherReleases(release, container string) int64 {
	var own int64
	var others []int64
	for _, pod := range w.Pods {
		c := pod.containerNamed(container)
		switch capacity := WithoutNudges(cmp.Or(c.MemoryLimit, c.MemoryRequest)); {
		case pod.Release == release:
			own = max(own, capacity)
		case capacity > 0:
			others = append(others, capacity)
		}
	}
	if len(others) == 0 || slices.Min(others) >= own {
		return 0
	}
	return own
}

// containerNamed returns a container of the pod, or the zero value if it has none of that name.
func (p *Pod) containerNamed(name string) Container {
	if i := slices.IndexFunc(p.Containers, func(c Container) bool { return c.Name == name }); i >= 0 {
		return p.Containers[i]
	}
	return Container{}
}

// runningReleases returns the names of the releases that have pods or should have, the oldest first. A name may be repeated.
func (w *Workload) runningReleases() (names []string) {
	for _, pod := range slices.SortedStableFunc(slices.Values(w.Pods), func(a, b Pod) int { return a.Created.Compare(b.Created) }) {
		names = append(names, pod.Release)
	}
	names = append(names, w.WantedReleases...)
	for _, shortage := range w.Shortages {
		names = append(names, shortage.Release)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}
