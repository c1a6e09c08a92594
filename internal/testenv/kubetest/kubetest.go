// Package kubetest gives tests a real Kubernetes API server, with the controllers of StatefulSets and Deployments.
//
// It is the program that the variable TIDEMARK_KUBE_APISERVER names: internal/testenv/controlplane under `make test-kube`, and
// internal/testenv/kubedev under `make test-kubedev`. Without it and in `make test`, tests are skipped. A process of tests starts one
// server for all its tests, each of which works in a namespace of its own. A package that uses this one must have
//
//	func TestMain(m *testing.M) { kubetest.Main(m) }
//
// There are no real nodes. A test starts a Kubelet, which plays the scheduler and the kubelet.
package kubetest

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

// Patience is how long a test waits for something to happen. It costs nothing when the test passes, so it allows for a very busy machine.
const Patience = 5 * time.Minute

const (
	programEnv = "TIDEMARK_KUBE_APISERVER"

	// sharedNode is the node of all pods that have none of their own. Each node has 64 CPUs and 256 GiB, and no scheduler counts what is used.
	sharedNode = "node-1"
)

// Cluster is a running API server.
type Cluster struct {
	Kubeconfig string       // path of a file whose user may do anything
	Config     *rest.Config // made from it
	Client     kubernetes.Interface
}

var start = sync.OnceValues(func() (*Cluster, error) {
	kubeconfig, stopServer, err := startServer()
	if err != nil {
		return nil, err
	}
	stop = stopServer
	cluster, err := connect(kubeconfig)
	if err != nil {
		return nil, err
	}
	return cluster, addNode(cluster.Client, sharedNode, nil)
})

// stop ends the server, if one was started.
var stop = func() error { return nil }

// Start returns the API server of this process.
func Start(tb testing.TB) *Cluster {
	tb.Helper()
	testenv.Slow(tb)
	if os.Getenv(programEnv) == "" {
		testenv.Require(tb, errors.New("there is no Kubernetes API server: run `make test-kube`"))
	}
	cluster, err := start()
	if err != nil {
		tb.Fatalf("start an API server: %v", err)
	}
	return cluster
}

// StartWhole starts a control plane for one test, with the real scheduler and without nodes. The program has to be controlplane.
func StartWhole(tb testing.TB) *Cluster {
	tb.Helper()
	kubeconfig, stopServer, err := startServer("--whole")
	require.NoError(tb, err, "start a control plane")
	tb.Cleanup(func() { require.NoError(tb, stopServer()) })
	cluster, err := connect(kubeconfig)
	require.NoError(tb, err)
	return cluster
}

// Main runs the tests of a package, stops the server that they used, and looks for leaked goroutines.
func Main(m *testing.M) {
	code := m.Run()
	err := stop()
	if err == nil && code == 0 {
		err = goleak.Find()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "kubetest:", err)
		code = 1
	}
	os.Exit(code)
}

// startServer runs the program, which prints "ready" and the path of a kubeconfig, and ends when its input does.
func startServer(flags ...string) (kubeconfig string, stop func() error, err error) {
	command := exec.Command(os.Getenv(programEnv), flags...)
	var stderr strings.Builder
	command.Stderr = &stderr
	stdin, err := command.StdinPipe()
	if err != nil {
		return "", nil, err
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		return "", nil, err
	}
	if err := command.Start(); err != nil {
		return "", nil, err
	}
	line, err := bufio.NewReader(stdout).ReadString('\n')
	kubeconfig, isReady := strings.CutPrefix(strings.TrimSpace(line), "ready ")
	if !isReady {
		return "", nil, fmt.Errorf("it printed %q: %w\n%s", line, errors.Join(err, command.Wait()), &stderr)
	}
	stop = func() error {
		_ = stdin.Close()
		_, _ = io.Copy(io.Discard, stdout)
		if err := command.Wait(); err != nil {
			return fmt.Errorf("the API server ended: %w\n%s", err, &stderr)
		}
		return nil
	}
	return kubeconfig, stop, nil
}

func connect(kubeconfig string) (*Cluster, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	config.QPS = -1
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return &Cluster{Kubeconfig: kubeconfig, Config: config, Client: client}, nil
}

// PatientConfig returns a copy of Config whose requests outlast their deadlines once they are sent, until the test ends. The product
// gives some requests only a second or two, and then acts as in an outage. A busy machine must not look like one.
//
// A test whose subject is such a deadline wraps the copy, and keeps the request until its context has ended.
func (c *Cluster) PatientConfig(tb testing.TB) *rest.Config {
	config := rest.CopyConfig(c.Config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return patientTransport{next, tb} })
	return config
}

type patientTransport struct {
	next http.RoundTripper
	tb   testing.TB
}

func (p patientTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	_, hasDeadline := request.Context().Deadline()
	if hasDeadline && request.Context().Err() == nil && !request.URL.Query().Has("watch") {
		request = request.WithContext(p.tb.Context())
	}
	return p.next.RoundTrip(request)
}

// AddNode adds a node with some labels, which takes pods at once.
func (c *Cluster) AddNode(tb testing.TB, name string, labels map[string]string) {
	tb.Helper()
	require.NoError(tb, addNode(c.Client, name, labels))
}

func addNode(client kubernetes.Interface, name string, labels map[string]string) error {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	all := map[string]string{corev1.LabelOSStable: "linux", corev1.LabelHostname: name}
	maps.Copy(all, labels)
	node, err := client.CoreV1().Nodes().Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: all}}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	node.Spec.Taints = nil // The API server marks a new node as not ready, and no controller runs here that would end that.
	node, err = client.CoreV1().Nodes().Update(ctx, node, metav1.UpdateOptions{})
	if err != nil {
		return err
	}
	node.Status.Allocatable = corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("64"), corev1.ResourceMemory: resource.MustParse("256Gi"), corev1.ResourcePods: resource.MustParse("1000"),
	}
	node.Status.Capacity = node.Status.Allocatable
	_, err = client.CoreV1().Nodes().UpdateStatus(ctx, node, metav1.UpdateOptions{})
	return err
}

// Namespace makes a new namespace and returns its name. It stays, as nothing runs that could clear it away.
func (c *Cluster) Namespace(tb testing.TB) string {
	tb.Helper()
	namespace, err := c.Client.CoreV1().Namespaces().Create(tb.Context(), &corev1.Namespace{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "test-"},
	}, metav1.CreateOptions{})
	if err != nil {
		tb.Fatalf("make a namespace: %v", err)
	}
	return namespace.Name
}

// AwaitRole waits until a user has the first permission of a ClusterRole, or no longer has it. The API server authorizes from a
// cache, which lags behind changes.
func (c *Cluster) AwaitRole(tb testing.TB, user, namespace, role string, allowed bool) {
	tb.Helper()
	found, err := c.Client.RbacV1().ClusterRoles().Get(tb.Context(), role, metav1.GetOptions{})
	require.NoError(tb, err)
	rule := found.Rules[0]
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: user, ResourceAttributes: &authorizationv1.ResourceAttributes{
			Namespace: namespace, Verb: rule.Verbs[0], Group: rule.APIGroups[0], Resource: rule.Resources[0], Name: cmp.Or(rule.ResourceNames...),
		},
	}}
	require.Eventually(tb, func() bool {
		answer, err := c.Client.AuthorizationV1().SubjectAccessReviews().Create(tb.Context(), review, metav1.CreateOptions{})
		return err == nil && answer.Status.Allowed == allowed
	}, Patience, 20*time.Millisecond)
}
