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
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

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

// pod runs the containers of a template as local processes, with their arguments, environment, files and service account.
// Only mount paths and listening addresses are replaced. gRPC reaches Services through a proxy, so TLS checks their real names.
type pod struct {
	*release
	corev1.PodTemplateSpec

	root  string
	ports map[int32]int32 // on loopback, by container port
	env   []string
	stops []func()
}

func (r *release) newPod(template corev1.PodTemplateSpec) *pod {
	r.admit(template)
	p := &pod{release: r, PodTemplateSpec: template, root: r.t.TempDir(), ports: map[int32]int32{}}
	for _, port := range p.Spec.Containers[0].Ports {
		p.ports[port.ContainerPort] = port.ContainerPort
		if port.ContainerPort < lowestPort { // otherwise the test has chosen it
			p.ports[port.ContainerPort] = freePort()
		}
	}
	proxy := httptest.NewServer(http.HandlerFunc(p.connect))
	r.t.Cleanup(proxy.Close)
	p.env = []string{
		"HTTPS_PROXY=" + proxy.URL, "HOME=" + p.root, "CHDB_LIB_PATH=" + os.Getenv("CHDB_LIB_PATH"),
		// In place of the default ports.
		"TIDEMARK_CLICKHOUSE_LISTEN=127.0.0.1:0", "TIDEMARK_SERVER=" + loopback(p.ports[8433]),
	}
	if mount := p.Spec.AutomountServiceAccountToken; p.Spec.ServiceAccountName != "" && (mount == nil || *mount) {
		p.env = append(p.env, "TIDEMARK_KUBECONFIG="+p.writeKubeconfig())
	}
	p.syncVolumes()
	return p
}

// start runs a pod of a Deployment, and waits until it is ready.
func (r *release) start(deployment string) *pod {
	r.t.Helper()
	found, ok := r.deployments()[deployment]
	require.True(r.t, ok, "there is no Deployment %s", deployment)
	p := r.newPod(found.Spec.Template)
	for _, container := range p.Spec.Containers {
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
	command := exec.Command("tidemark")
	command.Dir, command.Env = p.root, slices.Clone(p.env)
	args = slices.Clone(args)
	for _, variable := range container.Env {
		if from := variable.ValueFrom; from != nil && from.SecretKeyRef != nil {
			variable.Value = string(p.secret(from.SecretKeyRef.Name)[from.SecretKeyRef.Key])
		} else if from != nil && from.FieldRef.FieldPath == "status.podIP" {
			variable.Value = "127.0.0.1"
		}
		command.Env = append(command.Env, p.localize(container, variable.Name+"="+variable.Value))
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "$("+variable.Name+")", variable.Value)
		}
	}
	for _, arg := range args {
		command.Args = append(command.Args, p.localize(container, arg))
	}
	return command
}

// localize replaces a mounted path or one of the pod's own addresses in NAME=VALUE, in each value of a list, or a path by itself.
func (p *pod) localize(container corev1.Container, setting string) string {
	if isTestsOwn := strings.HasPrefix(setting, filepath.Dir(p.root)); filepath.IsAbs(setting) && !isTestsOwn {
		return strings.TrimPrefix(p.localize(container, "="+setting), "=")
	}
	name, value, _ := strings.Cut(setting, "=")
	if first, rest, isList := strings.Cut(value, ","); isList {
		return p.localize(container, name+"="+first) + "," + strings.TrimPrefix(p.localize(container, "="+rest), "=")
	}
	for _, mount := range container.VolumeMounts {
		if rest, ok := strings.CutPrefix(value+"/", mount.MountPath+"/"); ok {
			return name + "=" + filepath.Join(p.root, mount.Name, rest)
		}
	}
	if host, port, err := net.SplitHostPort(value); err == nil && slices.Contains([]string{"", "localhost", "127.0.0.1"}, host) {
		number := intstr.Parse(port).IntVal
		return fmt.Sprintf("%s=%s:%d", name, cmp.Or(strings.TrimSuffix(value, ":"+port), "127.0.0.1"), cmp.Or(p.ports[number], number))
	}
	return setting
}

// syncVolumes writes the current content of Secrets and ConfigMaps. The directory of a claim outlives the pod.
func (p *pod) syncVolumes() {
	for _, volume := range p.Spec.Volumes {
		dir, files := filepath.Join(p.root, volume.Name), map[string][]byte{}
		switch {
		case volume.PersistentVolumeClaim != nil:
			claim, err := p.Client.CoreV1().PersistentVolumeClaims(p.namespace).Get(p.t.Context(), volume.PersistentVolumeClaim.ClaimName, metav1.GetOptions{})
			require.NoError(p.t, err)
			require.Nil(p.t, claim.DeletionTimestamp)
			data := filepath.Join(p.dir, string(claim.UID))
			require.NoError(p.t, os.MkdirAll(data, 0o700))
			if err := os.Symlink(data, dir); !os.IsExist(err) {
				require.NoError(p.t, err)
			}
		case volume.ConfigMap != nil:
			config, err := p.Client.CoreV1().ConfigMaps(p.namespace).Get(p.t.Context(), volume.ConfigMap.Name, metav1.GetOptions{})
			require.NoError(p.t, err)
			for name, content := range config.Data {
				files[name] = []byte(content)
			}
		case volume.Secret != nil:
			data := p.secret(volume.Secret.SecretName)
			if len(volume.Secret.Items) == 0 {
				files = data
			}
			for _, item := range volume.Secret.Items {
				require.Contains(p.t, data, item.Key)
				files[item.Path] = data[item.Key]
			}
		}
		require.NoError(p.t, os.MkdirAll(dir, 0o700))
		for name, content := range files {
			require.NoError(p.t, os.WriteFile(dir+"/.new", content, 0o600))
			require.NoError(p.t, os.Rename(dir+"/.new", filepath.Join(dir, name)))
		}
	}
}

func (p *pod) writeKubeconfig() string {
	p.awaitRBAC()
	token, err := p.Client.CoreV1().ServiceAccounts(p.namespace).CreateToken(p.t.Context(), p.Spec.ServiceAccountName,
		&authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	require.NoError(p.t, err)
	config, err := clientcmd.LoadFromFile(p.Kubeconfig)
	require.NoError(p.t, err)
	for name := range config.AuthInfos {
		config.AuthInfos[name] = &clientcmdapi.AuthInfo{Token: token.Status.Token}
	}
	path := filepath.Join(p.root, "kubeconfig")
	require.NoError(p.t, clientcmd.WriteToFile(*config, path))
	return path
}

// address returns where a port of the pod listens, or "" if it has no such port.
func (p *pod) address(port intstr.IntOrString) string {
	for _, own := range p.Spec.Containers[0].Ports {
		if own.Name == port.StrVal || own.ContainerPort == port.IntVal {
			return loopback(p.ports[own.ContainerPort])
		}
	}
	return ""
}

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
