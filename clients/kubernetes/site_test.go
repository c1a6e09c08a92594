package kubernetes_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	kubernetesclient "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// site is a lab with a running agent, and a server that recommends what the test says.
type site struct {
	*lab
	tidemarkv1.UnimplementedRecommendationServiceServer

	actuator   kubernetes.Actuator
	options    kubernetes.Options
	filter     *tidemarkv1.Filter
	server     *grpc.Server
	address    string // of the server
	webhook    string // its address; empty without one
	running    *agent.Agent
	controller *observed
	stop       func()
	events     chan *tidemarkv1.Recommendation
	calls      atomic.Int64 // of the API server, except watches

	watchDelay   time.Duration // until the API server gets a watch
	watchGate    sync.RWMutex  // holds events back while it is locked
	dropsWatches atomic.Bool   // the connection of each new watch ends before an answer

	mu      sync.Mutex
	reports []*tidemarkv1.ReportScalingRequest
	latest  sync.Map // the last recommendation of each service that the watch has sent
	covered []string // the namespaces of the latest watch
}

func (l *lab) newSite() *site {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(l.t, err)
	s := &site{lab: l, server: grpc.NewServer(), address: listener.Addr().String(), events: make(chan *tidemarkv1.Recommendation)}
	tidemarkv1.RegisterRecommendationServiceServer(s.server, s)
	go func() { _ = s.server.Serve(listener) }()
	l.t.Cleanup(s.server.Stop)
	return s
}

func (s *site) WatchRecommendations(request *tidemarkv1.WatchRecommendationsRequest, stream tidemarkv1.RecommendationService_WatchRecommendationsServer) error {
	s.mu.Lock()
	s.covered = request.GetCoverage().GetNamespaces()
	s.mu.Unlock()
	for {
		response := &tidemarkv1.WatchRecommendationsResponse{}
		select {
		case r := <-s.events:
			s.latest.Store(r.GetService(), r)
			response.Event = &tidemarkv1.WatchRecommendationsResponse_Recommendation{Recommendation: r}
		case <-time.After(time.Second):
			response.Event = &tidemarkv1.WatchRecommendationsResponse_Synced{Synced: &tidemarkv1.Synced{}}
		case <-stream.Context().Done():
			return nil
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

// GetRecommendation confirms the steps of a scale-down.
func (s *site) GetRecommendation(_ context.Context, request *tidemarkv1.GetRecommendationRequest) (*tidemarkv1.GetRecommendationResponse, error) {
	latest, _ := s.latest.Load(request.GetService())
	r, _ := latest.(*tidemarkv1.Recommendation)
	return &tidemarkv1.GetRecommendationResponse{Recommendation: r}, nil
}

func (s *site) ReportScaling(_ context.Context, r *tidemarkv1.ReportScalingRequest) (*tidemarkv1.ReportScalingResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.GetService() != "" {
		s.reports = append(s.reports, r)
	}
	return &tidemarkv1.ReportScalingResponse{}, nil
}

func (s *site) reported() []*tidemarkv1.ReportScalingRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.reports)
}

// withWebhook installs the example's webhook for the lab's namespace.
func (s *site) withWebhook() *site {
	var err error
	s.options.Admission, err = net.Listen("tcp", porttest.Reserve(s.t))
	require.NoError(s.t, err)
	s.webhook, s.options.AdmissionConfig = s.options.Admission.Addr().String(), s.namespace
	config := s.install(examples + "admission.yaml")
	webhook := &config.Webhooks[0]
	webhook.ClientConfig.Service, webhook.ClientConfig.URL = nil, new("https://"+s.webhook)
	webhook.NamespaceSelector.MatchLabels = map[string]string{corev1.LabelMetadataName: s.namespace}
	webhook.TimeoutSeconds = new(int32(30)) // for busy machines
	_, err = s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(s.t.Context(), config, metav1.CreateOptions{})
	require.NoError(s.t, err)
	return s
}

func (s *site) caBundle() string {
	config, err := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(s.t.Context(), s.namespace, metav1.GetOptions{})
	require.NoError(s.t, err)
	return string(config.Webhooks[0].ClientConfig.CABundle)
}

func (s *site) awaitCertificate(before string) {
	require.Eventually(s.t, func() bool { return s.caBundle() != before }, patience, 50*time.Millisecond)
	s.awaitConfiguration()

	// An API server that admits a request during an update of a configuration can keep the old version in its cache until the next
	// update. Parallel tests make that likely enough. After a second update, either version has the certificate.
	touch := fmt.Appendf(nil, `{"metadata": {"annotations": {"touched": "%d"}}}`, time.Now().UnixNano())
	_, err := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Patch(s.t.Context(), s.namespace, types.MergePatchType, touch, metav1.PatchOptions{})
	require.NoError(s.t, err)
	s.awaitConfiguration()
}

// awaitConfiguration waits until the API server has seen the webhook's configuration. It sees them in order, so it has once it calls
// a later webhook, which fails.
func (s *site) awaitConfiguration() {
	failing := httptest.NewUnstartedServer(http.NotFoundHandler())
	failing.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	failing.StartTLS()
	defer failing.Close()
	configs := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations()
	config, err := configs.Get(s.t.Context(), s.namespace, metav1.GetOptions{})
	require.NoError(s.t, err)
	config.ObjectMeta = metav1.ObjectMeta{Name: fmt.Sprint("probe-", config.ResourceVersion)}
	labels, webhook := map[string]string{"probe": config.Name}, &config.Webhooks[0]
	webhook.ClientConfig.URL, webhook.FailurePolicy = &failing.URL, new(registrationv1.Fail)
	webhook.NamespaceSelector, webhook.MatchConditions, webhook.ObjectSelector = nil, nil, &metav1.LabelSelector{MatchLabels: labels}
	_, err = configs.Create(s.t.Context(), config, metav1.CreateOptions{})
	require.NoError(s.t, err)
	s.awaitRefusal("failed calling webhook", labels)
	require.NoError(s.t, configs.Delete(s.t.Context(), config.Name, metav1.DeleteOptions{}))
}

// awaitEvents waits until the agent has received all recommendations so far.
func (s *site) awaitEvents() {
	marker := s.advice(none, 2000, 2, 1, 1)
	marker.Service = fmt.Sprint(s.namespace, "/marker", time.Now().UnixNano())
	s.events <- marker
	require.Eventually(s.t, func() bool {
		return slices.ContainsFunc(s.reported(), func(r *tidemarkv1.ReportScalingRequest) bool { return r.GetService() == marker.GetService() })
	}, patience, 20*time.Millisecond)
}

// awaitSettled waits until the StatefulSet is rolled out, and its note, if it has one, has the size of the first pod.
func (l *lab) awaitSettled() {
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(l.t.Context(), "db", metav1.GetOptions{})
		require.NoError(t, err)
		require.Equal(t, set.Generation, set.Status.ObservedGeneration)
		require.Equal(t, set.Status.UpdateRevision, set.Status.CurrentRevision)
		if note := kube.ReadNote(set.Annotations, "db"); note != nil {
			require.Contains(t, l.memory("db"), note.Size.Requests.Memory().Value()>>20)
		}
	}, patience, 50*time.Millisecond)
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// gatedBody delivers nothing while its gate is locked.
type gatedBody struct {
	io.ReadCloser
	gate *sync.RWMutex
}

func (b gatedBody) Read(buffer []byte) (int, error) {
	n, err := b.ReadCloser.Read(buffer)
	b.gate.RLock()
	defer b.gate.RUnlock()
	return n, err
}

// start runs an agent until stop is called or the test ends.
func (s *site) start() *site {
	config := rest.CopyConfig(s.agent)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if !r.URL.Query().Has("watch") {
				s.calls.Add(1)
			} else if s.dropsWatches.Load() {
				return nil, io.EOF
			} else {
				time.Sleep(s.watchDelay)
				response, err := next.RoundTrip(r)
				if err == nil {
					response.Body = gatedBody{response.Body, &s.watchGate}
				}
				return response, err
			}
			return next.RoundTrip(r)
		})
	})
	client, err := tidemark.NewClient(s.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(s.t, err)
	if s.webhook != "" {
		if s.stop != nil {
			s.options.Admission, err = net.Listen("tcp", s.webhook)
			require.NoError(s.t, err)
		}
		defer s.awaitCertificate(s.caBundle())
	}
	s.actuator.Client, s.actuator.Logger = kubernetesclient.NewForConfigOrDie(config), slog.New(slog.NewTextHandler(s.t.Output(), nil))
	s.options.Monitor = monitor.New("agent")
	s.controller = observe(kubernetes.NewController(&s.actuator, s.options))
	s.running = agent.New(agent.Config{
		MaxChangesPerMinute: agent.NoLimit,
		Client:              client, Actuator: s.controller, Filter: s.filter, Logger: s.actuator.Logger,
		Monitor: s.options.Monitor, DryRun: s.actuator.DryRun, CheckRole: true,
	})
	ctx, cancel := context.WithCancel(s.t.Context())
	done := make(chan error)
	go func() { done <- s.running.Run(ctx) }()
	s.stop = sync.OnceFunc(func() {
		cancel()
		require.ErrorIs(s.t, <-done, context.Canceled)
		require.NoError(s.t, client.Close())
	})
	s.t.Cleanup(s.stop)
	return s
}

// memoryAdvice recommends another memory request and limit, in MiB, to a container of the first pod's workload.
func (l *lab) memoryAdvice(container string, from, to int64) *tidemarkv1.Recommendation {
	pod := l.pods()[0]
	has := resourcesOf(pod, container)
	cpu, cpuLimit := int32(has.Requests.Cpu().MilliValue()), int32(has.Limits.Cpu().MilliValue())
	return &tidemarkv1.Recommendation{
		Service: strings.TrimSuffix(l.namespace+"/db:"+container, ":db"), Revision: time.Now().UnixMicro(), EvaluateTime: timestamppb.Now(),
		Workload: &tidemarkv1.Workload{
			Namespace: l.namespace, Kind: strings.Replace(pod.OwnerReferences[0].Kind, "ReplicaSet", "Deployment", 1), Name: "db", Container: container,
		},
		Current:       &tidemarkv1.Size{CpuMillis: cpu, MemoryBytes: from << 20},
		CurrentLimits: &tidemarkv1.Limits{CpuMillis: cpuLimit, MemoryBytes: from << 20},
		Target:        &tidemarkv1.Size{CpuMillis: cpu, MemoryBytes: to << 20},
		TargetLimits:  &tidemarkv1.Limits{CpuMillis: cpuLimit, MemoryBytes: to << 20},
		Disruption:    rolling, PolicyDisruption: rolling,
	}
}

// resize recommends a change, and like a source confirms the new size as soon as the specs of the pods have it.
func (s *site) resize(r *tidemarkv1.Recommendation) {
	s.t.Helper()
	s.events <- r
	s.awaitMemory(r.GetWorkload().GetContainer(), r.GetTarget().GetMemoryBytes()>>20)
	confirmed := proto.CloneOf(r)
	confirmed.Current, confirmed.CurrentLimits = r.GetTarget(), r.GetTargetLimits()
	confirmed.Revision++
	s.events <- confirmed
}

// grow gives the container db 3 GiB, and waits until that is reported.
func (s *site) grow() {
	s.t.Helper()
	s.resize(s.memoryAdvice("db", 2048, 3072))
	s.awaitApplied()
}

func (s *site) awaitApplied() (report *tidemarkv1.ReportScalingRequest) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.reports) > 0 {
			report, s.reports = s.reports[0], s.reports[1:]
		}
		return report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
	}, patience, 20*time.Millisecond)
	return report
}

func (s *site) awaitProblem(text string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		assert.Contains(t, fmt.Sprint(s.options.Monitor.State().GetProblems()), text)
	}, patience, 100*time.Millisecond)
}

func resourcesOf(pod corev1.Pod, name string) corev1.ResourceRequirements {
	all := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	return all[slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == name })].Resources
}

// memory returns the request of a container in each pod, in MiB.
func (l *lab) memory(container string) (mebibytes []int64) {
	for _, pod := range l.pods() {
		requests := resourcesOf(pod, container).Requests
		mebibytes = append(mebibytes, kube.WithoutNudges(requests.Memory().Value())>>20)
	}
	return mebibytes
}

func (l *lab) awaitMemory(container string, mebibytes int64) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		assert.Equal(t, []int64{mebibytes}, slices.Compact(l.memory(container)))
	}, patience, 50*time.Millisecond)
}

// deletePod deletes the first pod, and returns its successor as it was created. The agent may have resized that by now.
func (l *lab) deletePod() corev1.Pod {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), patience)
	defer cancel()
	pods := l.Client.CoreV1().Pods(l.namespace)
	before, err := pods.List(ctx, metav1.ListOptions{})
	require.NoError(l.t, err)
	require.NoError(l.t, pods.Delete(ctx, l.pods()[0].Name, metav1.DeleteOptions{}))
	isNew := func(event watch.Event) (bool, error) { return event.Type == watch.Added, nil }
	event, err := watchtools.Until(ctx, before.ResourceVersion, &cache.ListWatch{WatchFuncWithContext: pods.Watch}, isNew)
	require.NoError(l.t, err)
	return *event.Object.(*corev1.Pod)
}

// requireSuccessor deletes the first pod, and checks the memory that its successor was created with.
func (l *lab) requireSuccessor(memory string) {
	l.t.Helper()
	pod := l.deletePod()
	require.Equal(l.t, describe(resources("1", memory, "2", memory)), describe(resourcesOf(pod, "db")))
}

func memoryPatch(memory string) string {
	return fmt.Sprintf(`{"spec": {"containers": [{"name": "db", "resources": {"requests": {"memory": %q}, "limits": {"memory": %[1]q}}}]}}`, memory)
}

func (l *lab) resizeByHand(pod, memory string) {
	_, err := l.Client.CoreV1().Pods(l.namespace).Patch(l.t.Context(), pod, types.StrategicMergePatchType, []byte(memoryPatch(memory)),
		metav1.PatchOptions{FieldManager: "kubectl-patch"}, "resize")
	require.NoError(l.t, err)
}

func (l *lab) patchStatefulSet(patch string) {
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(l.t.Context(), "db", types.StrategicMergePatchType, []byte(patch),
		metav1.PatchOptions{FieldManager: "helm"})
	require.NoError(l.t, err)
}

func (s *site) awaitReport(r *tidemarkv1.Recommendation) (report *tidemarkv1.ReportScalingRequest) {
	s.t.Helper()
	s.events <- r
	require.Eventually(s.t, func() bool {
		for _, report = range s.reported() {
			if report.GetRevision() == r.GetRevision() && report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED {
				return true
			}
		}
		return false
	}, patience, 20*time.Millisecond)
	return report
}

// awaitResources waits until the kubelet has given a container of all pods some resources.
func (l *lab) awaitResources(container, want string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		for _, pod := range l.pods() {
			has := kube.StatusOf(&pod, container).Resources
			require.NotNil(t, has)
			require.Equal(t, want, describe(*has))
		}
	}, patience, 50*time.Millisecond)
}
