//go:build linux

package node

import (
	"crypto"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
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

// release is a version of Kubernetes. The control plane and the kubelet have the same one. Only kubectl and kube-proxy are always
// those of the old release.
type release struct {
	bin string // directory of the control plane and the kubelet

	isInImage bool // the node's image has this kubelet already
}

// currentRelease is built from the module of kubedev.
func currentRelease() release { return release{bin: filepath.Dir(*kubelet)} }

// oldRelease has the kubelet that mishandles the resize of a container that is down.
func oldRelease() release { return release{bin: *toolsDir + "/kube/bin", isInImage: true} }

// cluster is a control plane on the host's loopback and a node in QEMU.
type cluster struct {
	*guest // the node that all scenarios share

	release     release
	dir         string
	client      kubernetes.Interface
	certificate []byte
	token       string
	image       string // archive of Tidemark's image, if Tidemark runs in pods

	apiPort string
}

// startCluster starts a cluster. With the archive of an image, the node also has that image, Services and DNS. Further
// drives are given as to QEMU, and are the node's /dev/vdc and following.
func startCluster(t *testing.T, r release, image string, drives ...string) *cluster {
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
	c := &cluster{guest: newGuest(nodeName), release: r, dir: dir, token: rand.Text(), image: image, apiPort: freePort()}
	c.writeCredentials(t)
	c.startControlPlane(t)
	c.startNode(t, c.guest, c.dir, drives)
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
	bin := c.release.bin + "/"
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
