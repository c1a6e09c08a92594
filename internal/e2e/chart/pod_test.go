package chart

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// Ports come from below the ephemeral range, where no outgoing connection takes one before a process listens on it.
const lowestPort = 12000

var (
	firstPort = lowestPort + rand.Int32N(18000)
	usedPorts atomic.Int32
	readyPods sync.Map // *pod
)

func freePort() int32 {
	for {
		port := firstPort + usedPorts.Add(1)
		if listener, err := net.Listen("tcp", loopback(port)); err == nil {
			listener.Close()
			return port
		}
	}
}

func loopback(port int32) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// pod runs the containers of a template as local processes. gRPC reaches Services through a proxy, so TLS checks their real names.
type pod struct {
	*release
	corev1.PodTemplateSpec

	local *kubetest.LocalPod
	stops []func()
}

func (r *release) newPod(template corev1.PodTemplateSpec) *pod {
	r.admit(template)
	local := &kubetest.LocalPod{
		Cluster: r.Cluster, Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: r.namespace}, Spec: template.Spec},
		Root: r.t.TempDir(), Claims: r.dir, Ports: map[int32]int32{},
	}
	p := &pod{release: r, PodTemplateSpec: template, local: local}
	for _, port := range p.Spec.Containers[0].Ports {
		local.Ports[port.ContainerPort] = port.ContainerPort
		if port.ContainerPort < lowestPort { // otherwise the test has chosen it
			local.Ports[port.ContainerPort] = freePort()
		}
	}
	proxy := httptest.NewServer(http.HandlerFunc(p.connect))
	r.t.Cleanup(proxy.Close)
	local.Env = []string{"HTTPS_PROXY=" + proxy.URL}
	if local.HasToken() {
		p.awaitRBAC()
	}
	require.NoError(r.t, local.Prepare(r.t.Context()))
	return p
}

// start runs a pod of a Deployment, and waits until it is ready.
func (r *release) start(deployment string) *pod {
	r.t.Helper()
	found, ok := r.deployments()[deployment]
	require.True(r.t, ok, "there is no Deployment %s", deployment)
	p := r.newPod(found.Spec.Template)
	for _, container := range p.Spec.Containers {
		if r.Kubeconfig == kubetest.Start(r.t).Kubeconfig && watchesAllNamespaces(container.Args) {
			container.Args = append(slices.Clone(container.Args), "--sizings-writer=") // It would take the Sizings of other tests.
		}
		p.stops = append(p.stops, process.StartInTest(r.t, p.command(container, container.Args...)).Stop)
	}
	r.t.Cleanup(p.stop)
	first := p.Spec.Containers[0]
	for _, probe := range []*corev1.Probe{first.StartupProbe, first.LivenessProbe, first.ReadinessProbe} {
		if probe != nil {
			r.eventually(func(t *assert.CollectT) { get(t, nil, "http://"+p.address(probe.HTTPGet.Port)+probe.HTTPGet.Path) })
		}
	}
	readyPods.Store(p, nil)
	return p
}

func watchesAllNamespaces(args []string) bool {
	line := strings.Join(args, " ")
	isSource := strings.Contains(line, "--kubernetes=true") || strings.HasPrefix(line, "source kubernetes")
	return isSource && !strings.Contains(line, "--namespace=")
}

func (p *pod) stop() {
	readyPods.Delete(p)
	for _, stop := range p.stops {
		stop()
	}
}

// exec runs tidemark as kubectl exec would.
func (p *pod) exec(t require.TestingT, args ...string) string {
	stdout, err := output(p.command(p.Spec.Containers[0], args...))
	require.NoError(t, err)
	return stdout
}

// await waits until a command succeeds and prints some text.
func (p *pod) await(text string, args ...string) {
	p.t.Helper()
	p.eventually(func(t *assert.CollectT) { assert.Contains(t, p.exec(t, args...), text) })
}

func (p *pod) command(container corev1.Container, args ...string) *exec.Cmd {
	command, err := p.local.Command(p.t.Context(), container, args...)
	require.NoError(p.t, err)
	if strings.Contains(container.Image, "released:") {
		command.Path = filepath.Join(lastRelease(), "tidemark")
	}
	return command
}

func (p *pod) syncVolumes() { require.NoError(p.t, p.local.SyncVolumes(p.t.Context())) }

func (p *pod) address(port intstr.IntOrString) string { return p.local.Address(port) }

// endpoints returns the addresses of the ready pods behind a port of a Service, given by name or number.
func endpoints(service *corev1.Service, port string) (addresses []string) {
	i := slices.IndexFunc(service.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == port || strconv.Itoa(int(p.Port)) == port })
	for key := range readyPods.Range {
		p := key.(*pod)
		if i < 0 || p.namespace != service.Namespace || !labels.SelectorFromSet(service.Spec.Selector).Matches(labels.Set(p.Labels)) {
			continue
		}
		if address := p.address(service.Spec.Ports[i].TargetPort); address != "" {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// connect answers an HTTP CONNECT to SERVICE:PORT or SERVICE.NAMESPACE.svc:PORT.
func (p *pod) connect(w http.ResponseWriter, r *http.Request) {
	name, namespace, _ := strings.Cut(strings.TrimSuffix(r.URL.Hostname(), ".svc"), ".")
	service, err := p.Client.CoreV1().Services(cmp.Or(namespace, p.namespace)).Get(r.Context(), name, metav1.GetOptions{})
	var backend net.Conn
	if err == nil {
		backend, err = net.Dial("tcp", cmp.Or(endpoints(service, r.URL.Port())...))
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer backend.Close()
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(backend, client)
		backend.Close()
	}()
	_, _ = io.Copy(client, backend)
}

func get(t require.TestingT, config *tls.Config, url string) string { return getAs(t, config, "", url) }

func getAs(t require.TestingT, config *tls.Config, token, url string) string {
	request, err := http.NewRequestWithContext(context.Background(), http.MethodGet, url, nil)
	require.NoError(t, err)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: timeout}
	response, err := client.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode, "%s", body)
	return string(body)
}

func trusting(ca []byte, serverName string) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: serverName}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}
