//go:build linux

package node

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// guest is a node in QEMU.
type guest struct {
	name                   string
	kubeletPort, shellPort string
	podPorts               chan string // unused ports that are forwarded to the node
}

func newGuest(name string) *guest {
	return &guest{name: name, kubeletPort: freePort(), shellPort: freePort(), podPorts: make(chan string, 24)}
}

// startNode boots a guest, with its files and logs in dir, and waits until it is a node that takes pods.
func (c *cluster) startNode(t *testing.T, g *guest, dir string, drives []string) {
	// The host reaches the kubelet at a forwarded port, but a kubelet refuses to register a loopback address itself.
	address := "127.0.0.1"
	if c.image != "" {
		address = nodeIP // for pods
		drives = []string{"readonly=on,file=" + c.image}
	}
	_, err := c.client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: g.name},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}},
	}, metav1.CreateOptions{})
	require.NoError(t, err)

	writeFile(t, dir, "kubeconfig.next", c.kubeconfig(guestAPI+":6443", c.token))
	writeFile(t, dir, "kubelet.yaml", readFile(t, "testdata/kubelet.yaml")+"port: "+g.kubeletPort+"\n")
	testdata, err := filepath.Abs("testdata")
	require.NoError(t, err)
	tar := []string{
		"tar", "-cf", "etc.tar", "kubeconfig.next", "kubelet.yaml", "-C", c.dir, "tls.crt", "tls.key", "client.crt", "-C", testdata, "volume-plugins",
	}
	if !c.release.isInImage {
		tar = append(tar, "-C", filepath.Dir(c.release.bin), "bin/kubelet")
	}
	_, err = output(command(dir, tar...))
	require.NoError(t, err)

	// With restrict=on the guest reaches nothing but the API server.
	usr := *toolsDir + "/debian/usr"
	network := fmt.Sprintf("user,id=net,restrict=on,ipv6=off,guestfwd=tcp:%s:6443-cmd:'%s/bin/busybox' nc 127.0.0.1 %s", guestAPI, usr, c.apiPort)
	forward := func(host, guest string) { network += ",hostfwd=tcp:" + loopback(host) + "-:" + guest }
	forward(g.shellPort, "23")
	forward(g.kubeletPort, g.kubeletPort)
	for range cap(g.podPorts) {
		port := freePort()
		forward(port, port)
		g.podPorts <- port
	}
	qemu := debian("qemu-system-x86_64", "-L", usr+"/share/qemu", "-L", usr+"/share/seabios",
		"-accel", "tcg", "-cpu", "Nehalem", "-m", "6G", "-nodefaults", "-display", "none", "-no-reboot", "-serial", "file:console.log",
		// QEMU makes locked instructions atomic only if a second CPU could be added. Linux uses one as the memory barrier of virtio, and
		// without that it can miss an interrupt, after which a drive hangs for ever. With nr_cpus=1, the guest ignores the empty slot.
		"-smp", "1,maxcpus=2",
		"-kernel", *toolsDir+"/vmlinuz", "-initrd", *toolsDir+"/initrd",
		"-drive", "format=raw,if=virtio,snapshot=on,file="+*toolsDir+"/disk.img", "-drive", "format=raw,if=virtio,file=etc.tar",
		// These turn off what is slow to emulate, and the checks that a starved guest would fail.
		"-append", "console=ttyS0 loglevel=3 panic=1 log_buf_len=4M highres=off mitigations=off tsc=reliable no_timer_check nowatchdog "+
			"norandmaps init_on_alloc=0 apparmor=0 ipv6.disable=1 nr_cpus=1",
		"-netdev", network, "-device", "virtio-net-pci,netdev=net,romfile=")
	if *databasesDir != "" {
		qemu = slices.Insert(qemu, 1, "--preload", *databasesDir+"/latency.so")
	}
	for _, drive := range drives {
		qemu = append(qemu, "-drive", "format=raw,if=virtio,"+drive)
	}
	start(t, dir, "qemu", qemu...)
	t.Cleanup(func() {
		for name, script := range map[string]string{"kernel": "dmesg", "kubelet": "cat /var/log/kubelet.log", "containerd": "cat /var/log/containerd.log"} {
			writeFile(t, dir, name+".log", g.shell(t, script))
		}
	})
	// All guests boot from one image, and a kubelet registers under its host's name. So it gets its credentials only after the guest
	// has been renamed.
	await(t, "the guest has a shell, and imports its images", func() bool {
		console, _ := os.ReadFile(filepath.Join(dir, "console.log")) // QEMU may not have created it yet
		return strings.Contains(string(console), "localhost/hog")
	})
	g.mustShell(t, "hostname "+g.name+" && mv /etc/kubeconfig.next /etc/kubeconfig")
	var node *corev1.Node
	await(t, "the node is ready", func() bool {
		node, err = c.client.CoreV1().Nodes().Get(t.Context(), g.name, metav1.GetOptions{})
		return err == nil && node.Status.NodeInfo.KubeletVersion != "" && len(node.Spec.Taints) == 0
	})

	// The agent tells by this version whether the kubelet needs its repair.
	info := node.Status.NodeInfo
	server, err := c.client.Discovery().ServerVersion()
	require.NoError(t, err)
	require.Equal(t, server.GitVersion, info.KubeletVersion, "the kubelet has the version of the control plane")
	t.Logf("the node %s has the kubelet %s, %s and Linux %s", g.name, info.KubeletVersion, info.ContainerRuntimeVersion, info.KernelVersion)
}

// shell runs a script on the node and returns its output.
func (g *guest) shell(t *testing.T, script string) string {
	t.Helper()
	conn, err := net.Dial("tcp", loopback(g.shellPort))
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(3*patience))) // for the import of an image
	_, err = fmt.Fprintf(conn, "%s; exit\n", script)
	require.NoError(t, err)
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	return string(answer)
}

// mustShell runs a command on the node and requires that it succeeds.
func (g *guest) mustShell(t *testing.T, command string) {
	t.Helper()
	require.Regexp(t, `status 0\n$`, g.shell(t, "exec 2>&1; "+command+"; echo status $?"), command)
}

// setKubeletOption restarts the kubelet with another value for an option of testdata/kubelet.yaml.
func (g *guest) setKubeletOption(t *testing.T, name, value string) {
	g.shell(t, fmt.Sprintf(`sed -i 's/^%s:.*/%[1]s: %s/' /etc/kubelet.yaml; kill -9 $(cat /run/kubelet.pid)`, name, value))
}
