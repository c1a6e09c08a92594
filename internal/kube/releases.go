package kube

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/recommender"
)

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

// IsOfRelease reports whether a pod belongs to one of some releases, whichever source has named them. Prometheus may know only its images.
func IsOfRelease(pod *corev1.Pod, names []string) bool {
	return slices.Contains(names, ReleaseOf(pod)) || slices.Contains(names, releaseOfContainers(pod.Spec.Containers))
}

// TemplateHash returns the hash in the labels of a pod or a ReplicaSet, or "". Other controllers put their own name before the label of
// Deployments.
func TemplateHash(labels map[string]string) string {
	var hash string
	for name, value := range labels {
		if strings.HasSuffix(name, appsv1.DefaultDeploymentUniqueLabelKey) {
			hash = max(hash, value)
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

// releaseLabels lists the releases that have pods, each with the worst shortage that a container has had in it.
func (w *Workload) releaseLabels(container string, previous map[string]string) map[string]string {
	var names []string
	for _, pod := range slices.SortedStableFunc(slices.Values(w.Pods), func(a, b Pod) int { return a.Created.Compare(b.Created) }) {
		names = append(names, pod.Release)
	}
	names = append(names, w.WantedReleases...)
	for _, shortage := range w.Shortages {
		names = append(names, shortage.Release)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })

	// The only pod of a release may just be on its way to another node. That is no rollback.
	mayLackOne := len(w.WantedReleases) == 0 && len(w.Pods) < int(w.Replicas) && !w.RunsJobs()
	releases := slices.DeleteFunc(labelname.ParseReleases(previous[labelname.Releases]), func(r recommender.Release) bool {
		return len(names) > 0 && !mayLackOne && !slices.Contains(names, r.Name)
	})
	indexOf := func(name string) int {
		return slices.IndexFunc(releases, func(r recommender.Release) bool { return r.Name == name })
	}
	for _, name := range names {
		if indexOf(name) < 0 {
			releases = append(releases, recommender.Release{Name: name})
		}
	}
	for _, shortage := range w.Shortages {
		if i := indexOf(shortage.Release); i >= 0 && shortage.Container == container {
			releases[i].ShortBytes = max(releases[i].ShortBytes, WithoutNudges(shortage.MemoryLimit))
		}
	}
	return map[string]string{labelname.Releases: labelname.FormatReleases(releases)}
}
