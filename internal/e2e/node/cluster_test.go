//go:build linux

package node

import (
	"crypto"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

const (
	nodeName     = "localhost"
	guestAPI     = "10.0.2.100" // where the guest finds the API server, inside QEMU's emulated network
	nodeIP       = "10.0.2.15"
	apiServiceIP = "10.96.0.1"
)

// cluster is a control plane on the host's loopback and one node in QEMU.
type cluster struct {
	dir         string
	client      kubernetes.Interface
	certificate []byte
	token       string
	image       string // archive of Tidemark's image, if Tidemark runs in pods

	apiPort, kubeletPort, shellPort string
	podPorts                        chan string // unused ports that are forwarded to the node
}

// startCluster starts a cluster. With the archive of an image, the node also has that image, Services and DNS. Further
// drives are given as to QEMU, and are the node's /dev/vdc and following.
func startCluster(t *testing.T, image string, drives ...string) *cluster {
	begin := time.Now()
	require.NoError(t, os.MkdirAll(*logsDir, 0o755))
	dir, err := os.MkdirTemp(*logsDir, "run-") //nolint:usetesting // it outlives a failed test
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() || *keepLogs {
			t.Logf("the logs are in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	c := &cluster{
		dir: dir, token: rand.Text(), image: image,
		apiPort: freePort(), kubeletPort: freePort(), shellPort: freePort(), podPorts: make(chan string, 24),
	}
	c.writeCredentials(t)
	c.startControlPlane(t)
	c.startNode(t, drives)
	if image != "" {
		c.startServices(t)
		c.mustShell(t, "ctr -n k8s.io images import /dev/vdc")
	}
	t.Logf("measured: boot: %.0f s", time.Since(begin).Seconds())
	return c
}

// writeCredentials makes the one key and the one token of Kubernetes' own components. Tidemark gets service accounts.
func (c *cluster) writeCredentials(t *testing.T) {
	addresses := []net.IP{net.ParseIP(guestAPI), net.ParseIP(nodeIP), net.ParseIP(apiServiceIP)}
	certificate, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", addresses, []string{nodeName})
	require.NoError(t, err)
	c.certificate = certificate
	writeFile(t, c.dir, "tls.crt", string(certificate))
	writeFile(t, c.dir, "tls.key", string(key))
	writeFile(t, c.dir, "client.crt", clientCertificate(t, key))
	writeFile(t, c.dir, "token", c.token)
	writeFile(t, c.dir, "tokens.csv", c.token+",admin,admin,system:masters\n")
	config, err := clientcmd.BuildConfigFromFlags("", writeFile(t, c.dir, "admin.kubeconfig", c.kubeconfig(loopback(c.apiPort), c.token)))
	require.NoError(t, err)
	config.QPS = -1
	c.client, err = kubernetes.NewForConfig(config)
	require.NoError(t, err)
}

// clientCertificate returns the certificate with which the API server calls the kubelet, for kubectl exec and logs.
func clientCertificate(t *testing.T, keyPEM []byte) string {
	key, err := keyutil.ParsePrivateKeyPEM(keyPEM)
	require.NoError(t, err)
	signer, ok := key.(crypto.Signer)
	require.True(t, ok)
	config := cert.Config{CommonName: "apiserver", Organization: []string{"system:masters"}, NotBefore: time.Now().Add(-time.Hour)}
	certificate, err := cert.NewSelfSignedCACert(config, signer)
	require.NoError(t, err)
	encoded, err := cert.EncodeCertificates(certificate)
	require.NoError(t, err)
	return string(encoded)
}

func (c *cluster) kubeconfig(address, token string) string {
	return fmt.Sprintf(`
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "https://%s", certificate-authority-data: %s}}]
users: [{name: test, user: {token: %q}}]
`, address, base64.StdEncoding.EncodeToString(c.certificate), token)
}

func (c *cluster) startControlPlane(t *testing.T) {
	bin := *toolsDir + "/kube/bin/"
	etcd, peer := "http://"+loopback(freePort()), "http://"+loopback(freePort())
	start(t, c.dir, "etcd", bin+"etcd", "--data-dir", t.TempDir(), "--unsafe-no-fsync", "--listen-client-urls", etcd,
		"--advertise-client-urls", etcd, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)
	start(t, c.dir, "apiserver", bin+"kube-apiserver", "--etcd-servers", etcd, "--secure-port", c.apiPort,
		"--egress-selector-config-file", c.startTunnel(t), "--kubelet-client-certificate=client.crt", "--kubelet-client-key=tls.key",
		"--admission-control-config-file", writeFile(t, c.dir, "admission.yaml", readFile(t, "testdata/admission.yaml")),
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
		"--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key", "--token-auth-file=tokens.csv", "--authorization-mode=RBAC",
		"--allow-privileged", // the databases mount their drives, inside the guest
		"--service-account-issuer=https://localhost", "--service-account-key-file=tls.key", "--service-account-signing-key-file=tls.key")
	await(t, "the API server is ready", func() bool {
		return c.client.CoreV1().RESTClient().Get().AbsPath("/readyz").Do(t.Context()).Error() == nil
	})
	start(t, c.dir, "controllers", bin+"kube-controller-manager", "--kubeconfig=admin.kubeconfig", "--secure-port=0", "--leader-elect=false",
		"--root-ca-file=tls.crt", "--node-monitor-grace-period=10m", "--node-startup-grace-period=10m", "--flex-volume-plugin-dir", t.TempDir())
	start(t, c.dir, "scheduler", bin+"kube-scheduler", "--kubeconfig=admin.kubeconfig", "--secure-port=0", "--leader-elect=false")
}

func (c *cluster) startNode(t *testing.T, drives []string) {
	// The host reaches the kubelet at a forwarded port, but a kubelet refuses to register a loopback address itself.
	address := "127.0.0.1"
	if c.image != "" {
		address = nodeIP // for pods
		drives = []string{"readonly=on,file=" + c.image}
	}
	_, err := c.client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: nodeName},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}},
	}, metav1.CreateOptions{})
	require.NoError(t, err)

	writeFile(t, c.dir, "kubeconfig", c.kubeconfig(guestAPI+":6443", c.token))
	writeFile(t, c.dir, "kubelet.yaml", readFile(t, "testdata/kubelet.yaml")+"port: "+c.kubeletPort+"\n")
	_, err = output(command(c.dir, "tar", "-cf", "etc.tar", "kubeconfig", "kubelet.yaml", "tls.crt", "tls.key", "client.crt"))
	require.NoError(t, err)

	// With restrict=on the guest reaches nothing but the API server.
	usr := *toolsDir + "/debian/usr"
	network := fmt.Sprintf("user,id=net,restrict=on,ipv6=off,guestfwd=tcp:%s:6443-cmd:'%s/bin/busybox' nc 127.0.0.1 %s", guestAPI, usr, c.apiPort)
	forward := func(host, guest string) { network += ",hostfwd=tcp:" + loopback(host) + "-:" + guest }
	forward(c.shellPort, "23")
	forward(c.kubeletPort, c.kubeletPort)
	for range cap(c.podPorts) {
		port := freePort()
		forward(port, port)
		c.podPorts <- port
	}
	qemu := debian("qemu-system-x86_64", "-L", usr+"/share/qemu", "-L", usr+"/share/seabios",
		"-accel", "tcg", "-cpu", "Nehalem", "-smp", "1", "-m", "6G", "-nodefaults", "-display", "none", "-no-reboot", "-serial", "file:console.log",
		"-kernel", *toolsDir+"/vmlinuz", "-initrd", *toolsDir+"/initrd",
		"-drive", "format=raw,if=virtio,snapshot=on,file="+*toolsDir+"/disk.img", "-drive", "format=raw,if=virtio,file=etc.tar",
		// These turn off what is slow to emulate, and the checks that a starved guest would fail.
		"-append", "console=ttyS0 loglevel=3 panic=1 log_buf_len=4M highres=off mitigations=off tsc=reliable no_timer_check nowatchdog "+
			"norandmaps init_on_alloc=0 apparmor=0 ipv6.disable=1",
		"-netdev", network, "-device", "virtio-net-pci,netdev=net,romfile=")
	if *databasesDir != "" {
		qemu = slices.Insert(qemu, 1, "--preload", *databasesDir+"/latency.so")
	}
	for _, drive := range drives {
		qemu = append(qemu, "-drive", "format=raw,if=virtio,"+drive)
	}
	start(t, c.dir, "qemu", qemu...)
	t.Cleanup(func() {
		for name, script := range map[string]string{"kernel": "dmesg", "kubelet": "cat /var/log/kubelet.log", "containerd": "cat /var/log/containerd.log"} {
			writeFile(t, c.dir, name+".log", c.shell(t, script))
		}
	})
	await(t, "the node is ready", func() bool {
		node, err := c.client.CoreV1().Nodes().Get(t.Context(), nodeName, metav1.GetOptions{})
		return err == nil && node.Status.NodeInfo.KubeletVersion != "" && len(node.Spec.Taints) == 0
	})
}

// shell runs a script on the node and returns its output.
func (c *cluster) shell(t *testing.T, script string) string {
	t.Helper()
	conn, err := net.Dial("tcp", loopback(c.shellPort))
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
func (c *cluster) mustShell(t *testing.T, command string) {
	t.Helper()
	require.Regexp(t, `status 0\n$`, c.shell(t, "exec 2>&1; "+command+"; echo status $?"), command)
}

// setKubeletOption restarts the kubelet with another value for an option of testdata/kubelet.yaml.
func (c *cluster) setKubeletOption(t *testing.T, name, value string) {
	c.shell(t, fmt.Sprintf(`sed -i 's/^%s:.*/%[1]s: %s/' /etc/kubelet.yaml; kill -9 $(cat /run/kubelet.pid)`, name, value))
}

func (c *cluster) kubectlCommand(args ...string) *exec.Cmd {
	return command(c.dir, append([]string{*toolsDir + "/kube/bin/kubectl", "--kubeconfig=admin.kubeconfig"}, args...)...)
}

func (c *cluster) kubectl(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	cmd := c.kubectlCommand(args...)
	cmd.Stdin = strings.NewReader(stdin)
	stdout, err := output(cmd)
	require.NoError(t, err)
	return stdout
}

// startPrometheus starts Prometheus and kube-state-metrics, and returns the URL of the former. It also scrapes the targets in the
// files targets-*.json of the cluster's directory.
func (c *cluster) startPrometheus(t *testing.T) string {
	port, address := freePort(), loopback(freePort())
	start(t, c.dir, "kube-state-metrics", *kubeStateMetrics, "--kubeconfig=admin.kubeconfig",
		"--host=127.0.0.1", "--port", port, "--telemetry-host=127.0.0.1", "--telemetry-port", freePort())
	config := strings.NewReplacer("@KSM@", port, "@KUBELET@", c.kubeletPort).Replace(readFile(t, "testdata/prometheus.yaml"))
	start(t, c.dir, "prometheus", debian("prometheus", "--config.file", writeFile(t, c.dir, "prometheus.yaml", config),
		"--storage.tsdb.path", t.TempDir(), "--web.listen-address", address)...)
	awaitHTTP(t, "http://"+address+"/-/ready")
	return "http://" + address
}
