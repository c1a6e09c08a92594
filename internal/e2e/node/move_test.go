//go:build linux

package node

import (
	"crypto/rand"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	corev1 "k8s.io/api/core/v1"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Both replicas run on a full node, and only one of them is killed. The other lacks the new size too, but it serves and has to stay.
func replicaThatIsDownMovesWithItsData(t *testing.T, s *scenario, drives []string) {
	const limit, needs = 128, 150
	s.upKubernetes()
	s.startAgent()
	s.createOnSharedDrives(hog("db", 60, fmt.Sprintf("{limits: {cpu: 400m, memory: %dMi}}", limit)))
	down := s.awaitPod("the first replica runs", func(p pod) bool { return p.Name == "db-0" && p.isRunning() })
	healthy := s.awaitPod("the second replica runs", func(p pod) bool { return p.Name == "db-1" && p.isRunning() })
	await(t, "the service is listed", s.isListed)
	filler := s.pack(corev1.ResourceMemory, "0")
	neighbour := filler.pods.live()[0]
	s.startSecondNode(drives)

	// As with a database that loads its data, it is the content of the volume that makes each run need more memory.
	data := rand.Text()
	s.nodeOf(down).mustShell(t, fmt.Sprintf("cd %s && echo -n %s >data && echo %d >db", down.volumeDir(), data, needs))
	killed := s.first("the replica is killed", func(p pod) bool { return p.showsKillOf(down.container("db").ContainerID) })
	evicted := s.first("the replica is evicted", func(p pod) bool { return p.UID == down.UID && p.DeletionTimestamp != nil })
	measured(t, "first kill to eviction", evicted.seen.Sub(killed.seen), 90*time.Second)
	created := s.first("there is a successor", func(p pod) bool { return p.Name == down.Name && p.UID != down.UID })
	since, got := s.awaitHolds("db", needs)
	measured(t, fmt.Sprintf("first kill to running with %dMi", got), since.Sub(killed.seen), 3*time.Minute)

	moved := s.awaitPod("the successor runs", func(p pod) bool { return p.UID == created.UID && p.isRunning() })
	require.Equal(t, s.second.name, moved.Spec.NodeName)
	require.Equal(t, data, s.second.shell(t, "cat "+moved.volumeDir()+"/data"))
	require.Contains(t, s.eventReasons(), "Moved")

	var answer tidemarkv1.Recommendation
	require.NoError(t, protojson.Unmarshal([]byte(s.mustTidemark("evaluate", s.service, "--output=json")), &answer))
	require.EqualValues(t, got<<20, answer.GetTarget().GetMemoryBytes(), "it has the full size")
	require.Equal(t, got, created.request(), "it was created with that size")

	await(t, "the healthy replica has grown into the room that is free now", func() bool { return s.cgroup(healthy, "db").limit == got })
	// A cgroup belongs to one run of a container, so these are still the first runs.
	require.Equal(t, cgroup{limit: got, used: needs}, s.cgroup(moved, "db"))
	require.Equal(t, cgroup{limit: got, used: 60}, s.cgroup(healthy, "db"))
	require.Len(t, filler.pods.live(), 1)
	require.Equal(t, neighbour.container("db"), filler.pods.live()[0].container("db"), "the neighbour runs on")
	for _, p := range s.pods.all() {
		if p.DeletionTimestamp != nil {
			require.Equal(t, down.UID, p.UID, "only the replica that was down is evicted")
		}
	}
}

// sharedDevices are the drives that both nodes have, as two machines can reach the same network disks. Only one node mounts each at
// a time, because a StatefulSet creates a successor only after the kubelet has unmounted the volumes of the pod before it.
var sharedDevices = []string{"vdc", "vdd"}

// createSharedDrives creates an empty drive for each of sharedDevices, and returns them as startCluster takes them.
func createSharedDrives(t *testing.T) (drives []string) {
	for _, device := range sharedDevices {
		path := writeFile(t, t.TempDir(), device, "")
		require.NoError(t, os.Truncate(path, 16<<20))
		drives = append(drives, "file.locking=off,file="+path)
	}
	return drives
}

// startSecondNode adds a node to the cluster until the scenario ends.
func (s *scenario) startSecondNode(drives []string) {
	s.second = newGuest("second")
	s.t.Cleanup(func() { s.kubectl("delete", "node", s.second.name) })
	s.cluster.startNode(s.t, s.second, s.dir, drives)
}

// createOnSharedDrives creates the workload with one replica for each shared drive, which is that replica's volume "need".
func (s *scenario) createOnSharedDrives(container string) {
	for i, device := range sharedDevices {
		s.cluster.mustShell(s.t, "mke2fs /dev/"+device)
		s.apply(fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: %s}
spec:
  capacity: {storage: 16Mi}
  accessModes: [ReadWriteOnce]
  claimRef: {namespace: %s, name: need-db-%d}
  flexVolume: {driver: drive}
`, device, s.namespace, i))
	}
	s.apply(fmt.Sprintf(`
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: %s}
spec:
  replicas: %d
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - metadata: {name: need}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      hostNetwork: true
      dnsPolicy: Default
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 2
      containers: [%s]
`, s.namespace, len(sharedDevices), container))
}

// volumeDir returns a pattern for the directory of its node in which a pod's shared drive is mounted.
func (p pod) volumeDir() string { return "/var/lib/kubelet/pods/" + string(p.UID) + "/volumes/drive/*" }
