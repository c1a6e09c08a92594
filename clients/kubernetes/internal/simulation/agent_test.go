package simulation

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"
	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/dynamic"
	clientset "k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// theAgent is the actor of the agent's evictions and Events, and the beginning of the names of its field managers.
	theAgent = kube.AgentFieldManager

	webhookHost = "webhook.invalid"

	// mostRequestsPerStep ends an agent that loops without waiting. The clock of a bubble would otherwise never move on.
	mostRequestsPerStep = 2000
)

// agentProcess runs the Kubernetes agent with its webhook. It is started again after each stop, with nothing in memory.
type agentProcess struct {
	// These are its flags, which count from its next start.
	forceConflicts bool
	largestNode    *tidemarkv1.Size
	// mayRun reports whether it has a pod. If it is nil, the agent runs outside the cluster.
	mayRun func() bool
	// namespaces selects those in which it acts. If it is nil, that is all.
	namespaces labels.Selector
	// namespaceNames are those that it watches from its start. If there are none, it waits for recommendations.
	namespaceNames []string
	// server takes the place of the world's server, unless it is nil.
	server *tidemark.Client
	// replicas is nil unless it runs in several pods.
	replicas *agentReplicas

	stop    context.CancelFunc // nil while it does not run
	webhook *http.Client       // likewise
	// latest is the run that has been started last.
	latest *agentRun
	// lastStart is when it has last been started.
	lastStart time.Time
	// writes counts the requests of all its runs that may have changed something. It crashes as soon as that reaches crashesAt.
	writes, crashesAt atomic.Int64
	hasCrashed        atomic.Bool
	// requests counts those of one step. hasLooped says that a run was ended for making too many.
	requests  atomic.Int64
	hasLooped atomic.Bool
	// beforeRequest may be set to see each request to the API server first. If it returns an error, the request is not sent.
	beforeRequest atomic.Pointer[func(*http.Request) error]
	// podWatchLag is the time.Duration by which its watches of pods are behind.
	podWatchLag atomic.Int64

	certificateFile, keyFile string
	authority                *x509.CertPool
}

// install makes the webhook's certificate, and registers the webhook as the chart does.
func (p *agentProcess) install(w *world) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(w.t, err)
	template := &x509.Certificate{DNSNames: []string{webhookHost}, NotBefore: dawn, NotAfter: dawn.AddDate(1, 0, 0)}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(w.t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(w.t, err)
	folder, certificate := w.t.TempDir(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	p.certificateFile, p.keyFile, p.authority = filepath.Join(folder, "tls.crt"), filepath.Join(folder, "tls.key"), x509.NewCertPool()
	require.NoError(w.t, os.WriteFile(p.certificateFile, certificate, 0o600))
	require.NoError(w.t, os.WriteFile(p.keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	p.authority.AppendCertsFromPEM(certificate)

	w.Webhooks = append(w.Webhooks, sim.Webhook{
		Mutate:       func(pod *corev1.Pod) { p.review(w, "Pod", pod) },
		MutateDryRun: func(pod *corev1.Pod) { p.reviewProbe(w, pod) },
		SeeEviction:  func(pod *corev1.Pod) { p.review(w, "Eviction", pod) },
		IsReinvoked:  true,
	})
}

// supervise starts or stops the agent, as its kubelet would.
func (p *agentProcess) supervise(w *world) {
	p.requests.Store(0)
	if p.replicas != nil {
		p.replicas.supervise(w)
		return
	}
	if p.hasCrashed.Swap(false) {
		w.Narrate("the agent has crashed after its last write, and restarts")
		p.kill()
	}
	mayRun := p.mayRun == nil || p.mayRun()
	if mayRun && p.stop == nil {
		run := p.start(w, nil)
		p.stop, p.webhook, p.lastStart = run.stop, run.webhook, w.Now()
	}
	if !mayRun && p.stop != nil {
		w.Narrate("the agent stops")
		p.kill()
	}
}

// agentRun is one process of the agent.
type agentRun struct {
	address    string // empty without a Lease
	process    *agent.Agent
	controller *kubernetes.Controller
	probes     http.Handler
	listener   *bufconn.Listener
	webhook    *http.Client
	stop       context.CancelFunc

	writes     atomic.Int64
	lacksLease atomic.Bool // its requests for the Lease fail
}

func (r *agentRun) isReady() bool {
	answer := httptest.NewRecorder()
	r.probes.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	return answer.Code == http.StatusOK
}

// start takes a nil Lease for an agent that runs once.
func (p *agentProcess) start(w *world, lease *kubernetes.Lease) *agentRun {
	ctx, stop := context.WithCancel(w.ctx)
	run := &agentRun{stop: stop}
	config := w.api.Config(theAgent)
	config.Transport = &writeCounter{RoundTripper: config.Transport, process: p, run: run}
	objects := dynamic.NewForConfigOrDie(config)
	operators, err := kubernetes.NewOperators(objects, "cloudnative-pg", "strimzi")
	require.NoError(w.t, err)
	actuator := &kubernetes.Actuator{
		Client: clientset.NewForConfigOrDie(config), Dynamic: objects, Operators: operators, Logger: silent,
		ForceConflicts: p.forceConflicts, LargestNode: p.largestNode,
	}
	state, listener := monitor.For(&tidemarkv1.Component{Name: "agent kubernetes", Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_AGENT}), bufconn.Listen(16<<10)
	controller := kubernetes.NewController(actuator, kubernetes.Options{
		Admission: listener, AdmissionCert: p.certificateFile, AdmissionKey: p.keyFile, Lease: lease, Monitor: state,
		Namespaces: p.namespaceNames, NamespaceSelector: p.namespaces,
	})
	process := agent.New(agent.Config{
		Client: cmp.Or(p.server, w.client), Actuator: controller, Filter: &tidemarkv1.Filter{AllContainers: true, NodePools: true},
		Name: "simulated", MaxChangesPerMinute: 60, Monitor: state, Logger: silent,
	})
	run.process, p.latest = process, run
	transport := &http.Transport{
		DialContext:     func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
		TLSClientConfig: &tls.Config{RootCAs: p.authority, CurvePreferences: []tls.CurveID{tls.X25519}},
		// The HTTP server ends each request with a read deadline in the past, which bufconn applies in the background. That can be late
		// enough to break the next call on the same connection.
		DisableKeepAlives: true,
	}
	run.controller, run.probes, run.listener = controller, state.Handler(), listener
	run.webhook = &http.Client{Transport: transport, Timeout: 5 * time.Second}
	w.running.Go(func() { state.Run(ctx, monitor.ToServer(w.client), silent) })
	w.running.Go(func() { _ = process.Run(ctx) }) // It ends with the context.
	return run
}

// writeCounter is the agent's connection to the API server.
type writeCounter struct {
	http.RoundTripper

	process *agentProcess
	run     *agentRun
}

func (c *writeCounter) RoundTrip(request *http.Request) (*http.Response, error) {
	if c.process.requests.Add(1) > mostRequestsPerStep {
		c.process.hasLooped.Store(true)
		c.crash()
	}
	if hook := c.process.beforeRequest.Load(); hook != nil {
		if err := (*hook)(request); err != nil {
			return nil, err
		}
	}
	if strings.Contains(request.URL.Path, "/leases") {
		if c.run.lacksLease.Load() {
			return nil, errors.New("the Lease cannot be reached")
		}
		return c.RoundTripper.RoundTrip(request)
	}
	response, err := c.RoundTripper.RoundTrip(request)
	if err == nil && request.URL.Query().Has("watch") && strings.HasSuffix(request.URL.Path, "/pods") {
		response.Body = laggingBody{response.Body, &c.process.podWatchLag, request.Context().Done()}
	}
	if err != nil || onlyAsks(request) || response.StatusCode != http.StatusOK {
		return response, err
	}
	c.run.writes.Add(1)
	if c.process.writes.Add(1) == c.process.crashesAt.Load() {
		c.crash()
	}
	return response, nil
}

// laggingBody delays each part of a stream.
type laggingBody struct {
	io.ReadCloser

	lag   *atomic.Int64
	ended <-chan struct{}
}

func (b laggingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if lag := time.Duration(b.lag.Load()); lag > 0 {
		select {
		case <-time.After(lag):
		case <-b.ended:
		}
	}
	return n, err
}

func (c *writeCounter) crash() {
	c.run.stop()
	c.process.hasCrashed.Store(true)
}

// onlyAsks reports whether a request to the API server changes nothing.
func onlyAsks(request *http.Request) bool {
	return request.Method == http.MethodGet || request.URL.Query().Has("dryRun") || strings.HasSuffix(request.URL.Path, "reviews")
}

// kill ends the agent at once.
func (p *agentProcess) kill() {
	if p.stop != nil {
		p.stop()
		p.stop, p.webhook = nil, nil
	}
}

// restartAgent has a new agent take over within the second.
func (w *world) restartAgent() {
	w.Narrate("the agent restarts")
	w.agent.kill()
}

// crashAfterNextWrite waits until the agent has made one more write, after which it has crashed. The next step starts it again.
func (w *world) crashAfterNextWrite() {
	w.agent.crashesAt.Store(w.agent.writes.Load() + 1)
	w.step()
	w.await("the agent writes", w.agent.hasCrashed.Load)
}

// review calls the webhook as the API server does. Its failurePolicy is Ignore, so the pod stays as it is if there is no answer.
func (p *agentProcess) review(w *world, kind string, pod *corev1.Pod) {
	p.callWebhook(w, &admissionv1.AdmissionRequest{Kind: metav1.GroupVersionKind{Kind: kind}}, pod, w.api.Serve)
}

// reviewProbe is review for a dry run. The cluster answers nobody meanwhile, so it passes on only the probes, for which the webhook reads nothing.
func (p *agentProcess) reviewProbe(w *world, pod *corev1.Pod) {
	if _, isProbe := pod.Annotations[dryrun.TokenAnnotation]; isProbe {
		p.callWebhook(w, &admissionv1.AdmissionRequest{Kind: metav1.GroupVersionKind{Kind: "Pod"}, DryRun: new(true)}, pod, func(call func()) { call() })
	}
}

func (p *agentProcess) callWebhook(w *world, request *admissionv1.AdmissionRequest, pod *corev1.Pod, serve func(func())) {
	webhook := p.webhook
	if webhook == nil || p.hasCrashed.Load() {
		if request.Kind.Kind == "Pod" && request.DryRun == nil && pod.Namespace == shop {
			w.Narrate("the webhook does not answer")
		}
		return
	}
	object, err := json.Marshal(pod)
	require.NoError(w.t, err)
	request.Operation, request.Namespace, request.Object.Raw = admissionv1.Create, pod.Namespace, object
	review := admissionv1.AdmissionReview{Request: request}
	body, err := json.Marshal(review)
	require.NoError(w.t, err)
	serve(func() {
		response, err := webhook.Post("https://"+webhookHost+"/?timeout=5s", "application/json", bytes.NewReader(body))
		if err == nil {
			_ = json.NewDecoder(response.Body).Decode(&review) // A broken answer has no patch.
			_ = response.Body.Close()
		}
	})
	if review.Response == nil || review.Response.Patch == nil {
		return
	}
	patch, err := jsonpatch.DecodePatch(review.Response.Patch)
	require.NoError(w.t, err)
	object, err = patch.Apply(object)
	require.NoError(w.t, err)
	*pod = corev1.Pod{}
	require.NoError(w.t, json.Unmarshal(object, pod))
}
