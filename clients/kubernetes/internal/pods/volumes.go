package pods

import (
	"cmp"
	"iter"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file says which volumes of a pod hold data that would be lost if the agent evicted the pod: an emptyDir is deleted with it, and a
// hostPath stays on the old node. Kubernetes does not say what a volume is for, so the code guesses from names and mount paths. In doubt, a
// volume holds data.

// safeVolumesAnnotation tells the Cluster Autoscaler which volumes of a pod may be lost.
const safeVolumesAnnotation = kube.SafeToEvictAnnotation + "-local-volumes"

var (
	// dataWord and dataPath match names and mount paths that suggest data. scratchWord and scratchPath match those that suggest files which
	// the pod can do without, or create again.
	dataWord    = regexp.MustCompile(`(?i)\b((pg)?data(dir|base)?|storage|store|db|etcd|raft|wal|journal|commitlog|(kafka|kraft|bin|redo|txn?)[a-z-]*logs?)\b`)
	dataPath    = regexp.MustCompile(`^/(var/lib|bitnami)/`)
	scratchWord = regexp.MustCompile(`(?i)\b(tmp|temp|scratch|run|d?shm|sock(ets?)?|cache|logs?|etc|conf|config|certs?|tls|secrets?|plugins?|bin)\b`)
	scratchPath = regexp.MustCompile(`^/(tmp|etc|var/(log|cache|tmp)|(var/)?run/(secrets|postgresql|mysqld))(/|$)`)
	// scratchName matches the volumes of service meshes and of CloudNativePG, some of which have "data" in their names.
	scratchName = regexp.MustCompile(`^(istio-|linkerd-|scratch-data$)`)
	// systemPath matches what every node has, and what holds no data of a pod: sockets of agents, logs and the time zone.
	systemPath = regexp.MustCompile(`^/(proc|sys|dev/log|etc/(localtime|timezone)|usr/share/zoneinfo|var/log|(var/)?run/datadog)(/|$)|\.sock(et)?$`)
)

// FindNodeData returns the name of a hostPath volume that may hold data, or "".
func (r *Replica) FindNodeData() string {
	for v, mount := range r.writableMounts() {
		if v.HostPath != nil && !isSystemPath(v, mount) {
			return v.Name
		}
	}
	return ""
}

// isSystemPath reports whether a hostPath volume is a socket, a device or a system directory, and so holds no data of the pod.
func isSystemPath(v *corev1.Volume, mount corev1.VolumeMount) bool {
	switch kind := cmp.Or(v.HostPath.Type, new(corev1.HostPathUnset)); {
	case *kind == corev1.HostPathSocket, *kind == corev1.HostPathCharDev:
		return true
	case isCalledData(v, mount):
		return false
	default:
		return systemPath.MatchString(path.Clean(v.HostPath.Path))
	}
}

// EphemeralData returns the names of the volumes that may hold data and are deleted with the pod. A name may appear more than once.
func (r *Replica) EphemeralData() (names []string) {
	for v, mount := range r.writableMounts() {
		if goesWithPod(v) && !r.isScratch(v, mount) {
			names = append(names, v.Name)
		}
	}
	return names
}

// MayLose reports whether the pod's owner has said that the data in a volume may be lost, by one of the Cluster Autoscaler's safe-to-evict
// annotations.
func (r *Replica) MayLose(volume string) bool {
	return r.Annotations[kube.SafeToEvictAnnotation] == "true" || slices.Contains(strings.Split(r.Annotations[safeVolumesAnnotation], ","), volume)
}

// goesWithPod reports whether a volume can be written to and is deleted with its pod.
func goesWithPod(v *corev1.Volume) bool {
	if v.CSI != nil {
		return v.CSI.ReadOnly == nil || !*v.CSI.ReadOnly
	}
	return v.EmptyDir != nil || v.Ephemeral != nil || v.FlexVolume != nil
}

// isScratch reports whether a volume is known to hold nothing of value. Nearly every chart mounts an emptyDir for sockets or /tmp.
func (r *Replica) isScratch(v *corev1.Volume, mount corev1.VolumeMount) bool {
	switch {
	case scratchName.MatchString(v.Name), mount.MountPath == "/dev/shm":
		return true
	// The volume is only the directory in which the persistent volume is mounted, as with RabbitMQ's operator.
	case !dataWord.MatchString(v.Name) && r.writesClaimBelow(mount.MountPath):
		return true
	// This comes before the check for scratch paths: Kafka keeps its data below /tmp by default, and etcd often below /var/run.
	case isCalledData(v, mount):
		return false
	case scratchWord.MatchString(v.Name + " " + path.Base(mount.MountPath) + " " + mount.SubPath), scratchPath.MatchString(mount.MountPath):
		return true
	// Operators add many emptyDirs for their own files. If the pod also writes to a persistent volume, assume that its data are there.
	default:
		return r.writesClaimBelow("/") && v.EmptyDir != nil
	}
}

// isCalledData reports whether the name of a volume, or its place in the container, says that it holds data.
func isCalledData(v *corev1.Volume, mount corev1.VolumeMount) bool {
	directory := path.Base(mount.MountPath)
	switch {
	case dataWord.MatchString(v.Name + " " + directory + " " + mount.SubPath):
		return true
	case scratchWord.MatchString(directory): // such as /var/lib/grafana/plugins
		return false
	default:
		return dataPath.MatchString(mount.MountPath) || dataWord.MatchString(mount.MountPath)
	}
}

// writesClaimBelow reports whether the pod can write to a persistent volume inside a directory.
func (r *Replica) writesClaimBelow(directory string) bool {
	for v, mount := range r.writableMounts() {
		if v.PersistentVolumeClaim != nil && strings.HasPrefix(mount.MountPath, strings.TrimSuffix(directory, "/")+"/") {
			return true
		}
	}
	return false
}

// writableMounts yields each volume with each place in which a container of the pod can write to it, also as a block device.
func (r *Replica) writableMounts() iter.Seq2[*corev1.Volume, corev1.VolumeMount] {
	mounts := map[string][]corev1.VolumeMount{}
	for _, container := range slices.Concat(r.Spec.InitContainers, r.Spec.Containers) {
		for _, mount := range container.VolumeMounts {
			mounts[mount.Name] = append(mounts[mount.Name], mount)
		}
		for _, device := range container.VolumeDevices {
			mounts[device.Name] = append(mounts[device.Name], corev1.VolumeMount{MountPath: device.DevicePath})
		}
	}
	return func(yield func(*corev1.Volume, corev1.VolumeMount) bool) {
		for i := range r.Spec.Volumes {
			for _, mount := range mounts[r.Spec.Volumes[i].Name] {
				if !mount.ReadOnly && !yield(&r.Spec.Volumes[i], mount) {
					return
				}
			}
		}
	}
}
