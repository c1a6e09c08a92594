package pods_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

func withMount(name, path string, source corev1.VolumeSource) *pods.Replica {
	return pods.NewReplica(&corev1.Pod{Spec: corev1.PodSpec{
		Volumes:    []corev1.Volume{{Name: name, VolumeSource: source}},
		Containers: []corev1.Container{{Name: "app", VolumeMounts: []corev1.VolumeMount{{Name: name, MountPath: path}}}},
	}}, "app")
}

func TestEmptyDirHoldsDataUnlessItIsKnownToBeHarmless(t *testing.T) {
	for _, test := range []struct {
		name, path          string
		alone, besideAClaim bool
	}{
		{"datadir", "/var/run/etcd", true, true},
		{"etcd", "/var/run/etcd", true, true},
		{"raft-log", "/srv/log", true, true},
		{"cache", "/data", true, true},
		{"tmp", "/var/lib/mysql", true, true},
		{"logs", "/tmp/kafka-logs", true, true},
		{"empty-dir", "/bitnami/redis", true, true},
		{"empty-dir", "/prometheus", true, false},
		{"wal", "/mnt/fast", true, true},
		{"hooks", "/hooks", true, false},
		{"tmp-volume", "/tmp", false, false},
		{"dshm", "/dev/shm", false, false},
		{"postgresql", "/var/run/postgresql", false, false},
		{"scratch-data", "/controller", false, false},
		{"elasticsearch-logs", "/usr/share/elasticsearch/logs", false, false},
		{"plugins", "/var/lib/grafana/plugins", false, false},
		{"empty-dir", "/opt/bitnami/postgresql/conf", false, false},
		{"linkerd-identity-end-entity", "/var/run/linkerd/identity/end-entity", false, false},
		{"rabbitmq-erlang-cookie", "/var/lib/rabbitmq/", true, false},
	} {
		pod := withMount(test.name, test.path, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
		require.Equal(t, test.alone, len(pod.EphemeralData()) > 0, "%+v", test)

		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "persistence", VolumeSource: claim})
		pod.Container.VolumeMounts = append(pod.Container.VolumeMounts, corev1.VolumeMount{Name: "persistence", MountPath: "/var/lib/rabbitmq/mnesia"})
		require.Equal(t, test.besideAClaim, len(pod.EphemeralData()) > 0, "%+v beside a claim", test)
	}
}

func TestOtherVolumesThatGoWithThePodHoldData(t *testing.T) {
	require.NotEmpty(t, withMount("disk", "/mnt", corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{}}).EphemeralData())
	require.Empty(t, withMount("vault", "/mnt", corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{ReadOnly: new(true)}}).EphemeralData())

	pod := withMount("disk", "", corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}})
	pod.Container.VolumeMounts, pod.Container.VolumeDevices = nil, []corev1.VolumeDevice{{Name: "disk", DevicePath: "/dev/xvda"}}
	require.NotEmpty(t, pod.EphemeralData(), "a block device")

	pod.Annotations = map[string]string{"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": "other,disk"}
	require.True(t, pod.MayLose("disk"))
	require.False(t, pod.MayLose("third"))
}

func TestHostPathHoldsDataUnlessItIsKnownToBeHarmless(t *testing.T) {
	for path, holdsData := range map[string]bool{
		"/usr/local/mysql": true, "/var/run/etcd": true, "/dev/sdb": true, "/etc/app": true, "/var/log/../lib/app": true, "/var/log/kafka-logs": true,
		"/etc/localtime": false, "/var/log/app": false, "/run/containerd/containerd.sock": false, "/sys/kernel/mm": false,
	} {
		pod := withMount("host", path, corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}})
		require.Equal(t, holdsData, pod.FindNodeData() != "", path)
	}
}
