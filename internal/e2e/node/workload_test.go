//go:build linux

package node

import (
	"bufio"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
)

// All amounts of memory in these tests are in MiB.

func memory(request, limit int) string {
	return fmt.Sprintf("{requests: {cpu: 50m, memory: %dMi}, limits: {memory: %dMi}}", request, limit)
}

// hog returns a container that runs testdata/hog.c.
func hog(name string, uses int, resources string) string {
	return fmt.Sprintf(`{name: %s, image: "localhost/hog:1", command: [/hog, hold, %[1]s, "%d"], resources: %s,
        volumeMounts: [{name: need, mountPath: /need}]}`, name, uses, resources)
}

// need tells a hog how much memory to take.
func (s *scenario) need(file string, amount int) {
	require.Empty(s.t, s.cluster.shell(s.t, fmt.Sprintf("echo %d >/need/%s/%s", amount, s.namespace, file)))
}

// create creates the workload.
func (s *scenario) create(kind string, replicas int, containers ...string) {
	s.createNamed("db", kind, replicas, containers...)
}

// neighbourName is the name of a second workload in a scenario's namespace. Its pods are not in the scenario's history.
const neighbourName = "neighbour"

func (s *scenario) createNamed(name, kind string, replicas int, containers ...string) {
	s.apply(fmt.Sprintf(`
apiVersion: apps/v1
kind: %[1]s
metadata: {name: %[6]s, namespace: %[2]s}
spec:
  replicas: %[3]d
  selector: {matchLabels: {app: %[6]s}}
  template:
    metadata: {labels: {app: %[6]s}}
    spec:
      hostNetwork: true
      dnsPolicy: Default
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 2
      volumes: [{name: need, hostPath: {path: /need/%[2]s, type: DirectoryOrCreate}}%[5]s]
      containers: [%[4]s]
`, kind, s.namespace, replicas, strings.Join(containers, ", "), s.volumes, name))
}

// run creates the workload with one replica, and waits until that runs and Tidemark knows it.
func (s *scenario) run(kind string, containers ...string) pod {
	s.t.Helper()
	s.create(kind, 1, containers...)
	running := s.awaitPod("the pod runs", pod.isRunning)
	await(s.t, "the service is listed", s.isListed)
	return running
}

// resize gives the running container db another amount in place.
func (s *scenario) resize(amount int) {
	s.kubectl("patch", "pod/db-0", "--subresource=resize", "--patch", "spec: {containers: [{name: db, resources: "+memory(amount, amount)+"}]}")
	s.awaitPod("the resize is in force", func(p pod) bool { return s.cgroup(p, "db").limit == amount && !p.isResizing() })
}

// replace deletes a pod and returns its successor as it was created.
func (s *scenario) replace(old pod) pod {
	s.t.Helper()
	deleted := time.Now()
	s.kubectl("delete", "pod", old.Name, "--wait=false")
	return s.first("there is a successor", func(p pod) bool {
		return p.seen.After(deleted) && p.UID != old.UID && p.DeletionTimestamp == nil
	})
}

// nodeOf returns the node on which a pod runs.
func (s *scenario) nodeOf(p pod) *guest {
	if s.second != nil && p.Spec.NodeName == s.second.name {
		return s.second
	}
	return s.cluster.guest
}

// cgroup is what the kernel says of a container.
type cgroup struct {
	limit int // the lower of the container's and the pod's; the pod's status may claim more
	used  int // anonymous memory
	kills int // of processes in the whole pod
}

// cgroup returns zeros unless the container runs.
func (s *scenario) cgroup(p pod, container string) cgroup {
	status := p.container(container)
	if status.State.Running == nil {
		return cgroup{}
	}
	// Only built-in commands: starting a process is slow on the emulated CPU.
	answer := s.nodeOf(p).shell(s.t, fmt.Sprintf(`cd %s && read pod <memory.max && `+
		`read own <%s/memory.max && read _ anon <%[2]s/memory.stat && `+
		`while read event count; do [ $event = oom_kill ] && echo $pod $own $anon $count; done <memory.events`,
		p.cgroupDir(), strings.TrimPrefix(status.ContainerID, "containerd://")))
	var podLimit, ownLimit, used, kills int
	if _, err := fmt.Sscan(answer, &podLimit, &ownLimit, &used, &kills); err != nil {
		return cgroup{} // it has just exited
	}
	return cgroup{limit: min(podLimit, ownLimit) >> 20, used: used >> 20, kills: kills}
}

// peak returns the most memory that a pod has used, or 0 before it has a cgroup.
func (s *scenario) peak(p pod) int {
	bytes, _ := strconv.Atoi(s.nodeOf(p).shell(s.t, "read peak <"+p.cgroupDir()+"/memory.peak; echo -n $peak"))
	return bytes >> 20
}

func (p pod) cgroupDir() string {
	if p.Status.QOSClass == corev1.PodQOSGuaranteed {
		return "/sys/fs/cgroup/kubepods/pod" + string(p.UID)
	}
	return "/sys/fs/cgroup/kubepods/burstable/pod" + string(p.UID)
}

// awaitLimitAbove waits until the kernel allows the running container db more than the amount.
func (s *scenario) awaitLimitAbove(amount int) (p pod, limit int) {
	s.t.Helper()
	p = s.awaitPod(fmt.Sprintf("the cgroups allow more than %dMi", amount), func(p pod) bool {
		limit = s.cgroup(p, "db").limit
		return limit > amount
	})
	return p, limit
}

// awaitHolds waits until a container holds the amount and survives that. It returns when it first held it, and its limit.
func (s *scenario) awaitHolds(container string, amount int) (since time.Time, limit int) {
	s.t.Helper()
	p := s.awaitPod(fmt.Sprintf("%s holds %dMi", container, amount), func(p pod) bool { return s.cgroup(p, container).used >= amount })
	since = time.Now()
	time.Sleep(5 * time.Second)
	after := s.cgroup(p, container)
	require.GreaterOrEqual(s.t, after.used, amount, "the container keeps running")
	return since, after.limit
}

// redis is a Redis on the node.
type redis struct {
	s    *scenario
	port string
	conn net.Conn
	in   *bufio.Reader
}

// valueBytes is just under a size class of Redis' allocator, so that a value takes a quarter of a MiB.
const (
	valuesPerMiB = 4
	valueBytes   = 1<<20/valuesPerMiB - 64
)

func (s *scenario) createRedis(limit int) *redis {
	r := &redis{s: s, port: <-s.cluster.podPorts}
	s.create("StatefulSet", 1, fmt.Sprintf(`{name: db, image: "localhost/redis:1", resources: %s,
        command: [redis-server, --port, %q, --save, "", --protected-mode, "no", --hz, "1"]}`, memory(limit, limit), r.port))
	s.awaitPod("the pod runs", pod.isRunning)
	return r
}

func (s *scenario) runRedis(limit int) *redis {
	r := s.createRedis(limit)
	await(s.t, "the service is listed", s.isListed)
	r.connect()
	return r
}

func (r *redis) connect() {
	await(r.s.t, "Redis answers", func() bool {
		conn, err := net.Dial("tcp", loopback(r.port)) // QEMU accepts, even while Redis is down
		require.NoError(r.s.t, err)
		r.s.t.Cleanup(func() { conn.Close() })
		r.conn, r.in = conn, bufio.NewReader(conn)
		_, err = r.call("DBSIZE")
		return err == nil
	})
}

// call sends a command whose answer is a number.
func (r *redis) call(format string, args ...any) (int, error) {
	if err := r.conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return 0, err
	}
	if _, err := fmt.Fprintf(r.conn, format+"\r\n", args...); err != nil {
		return 0, err
	}
	answer, err := r.in.ReadString('\n')
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.Trim(answer, ":\r\n"))
}

// fill grows the data from one amount to another.
func (r *redis) fill(from, to int) error {
	for key := from * valuesPerMiB; key < to*valuesPerMiB; key++ {
		if _, err := r.call("SETRANGE key%d %d x", key, valueBytes-1); err != nil {
			return fmt.Errorf("with %dMi of data: %w", key/valuesPerMiB, err)
		}
	}
	return nil
}

// requireHolds checks that Redis has all its data, and that the data really take memory.
func (r *redis) requireHolds(amount int) cgroup {
	t := r.s.t
	t.Helper()
	keys, err := r.call("DBSIZE")
	require.NoError(t, err)
	require.Equal(t, amount*valuesPerMiB, keys)
	group := r.s.cgroup(r.s.awaitPod("the pod runs", pod.isRunning), "db")
	require.GreaterOrEqual(t, group.used, amount)
	return group
}
