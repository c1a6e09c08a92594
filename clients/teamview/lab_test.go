package teamview_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/client-go/util/jsonpath"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/teamview"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const crdFile = "deploy/helm/tidemark/files/sizings.yaml"

// lab is a namespace on a real API server, and a Tidemark server that says what the test wants.
type lab struct {
	*relaytest.Lab
	tidemarkv1.UnimplementedRecommendationServiceServer

	server *tidemark.Client

	mu         sync.Mutex
	said       []*tidemarkv1.WatchRecommendationsResponse
	changed    chan struct{}
	writes     []string      // of its reporters, as "METHOD PATH"
	beforeSync func()        // runs in the middle of each snapshot
	gate       chan struct{} // if it is set, writes wait until it is closed
}

func newLab(t *testing.T) *lab {
	t.Parallel()
	cluster := kubetest.Start(t)
	base := &relaytest.Lab{Cluster: cluster, T: t, Namespace: cluster.Namespace(t)}
	base.Create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", doctest.Read(t, crdFile))
	return newServerIn(base)
}

func newServerIn(base *relaytest.Lab) *lab {
	l := &lab{Lab: base, changed: make(chan struct{}), beforeSync: func() {}}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(l.T, err)
	server := grpc.NewServer()
	tidemarkv1.RegisterRecommendationServiceServer(server, l)
	go func() { _ = server.Serve(listener) }()
	l.T.Cleanup(server.Stop)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(l.T, err)
	l.server = tidemark.FromConn(conn)
	l.T.Cleanup(func() { _ = l.server.Close() })
	return l
}

func (l *lab) WatchRecommendations(
	_ *tidemarkv1.WatchRecommendationsRequest, stream grpc.ServerStreamingServer[tidemarkv1.WatchRecommendationsResponse],
) error {
	synced := &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Synced{Synced: &tidemarkv1.Synced{}}}
	for sent := 0; ; {
		l.mu.Lock()
		next, changed, beforeSync := slices.Clone(l.said[sent:]), l.changed, l.beforeSync
		l.mu.Unlock()
		for i, event := range append(next, synced) {
			if sent == 0 && i == 1 {
				beforeSync()
			}
			if err := stream.Send(event); err != nil {
				return err
			}
		}
		sent += len(next)
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (l *lab) send(event *tidemarkv1.WatchRecommendationsResponse) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.said = append(l.said, proto.CloneOf(event))
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *lab) say(recommendations ...*tidemarkv1.Recommendation) {
	for _, r := range recommendations {
		l.send(&tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Recommendation{Recommendation: r}})
	}
}

func (l *lab) remove(r *tidemarkv1.Recommendation) {
	l.send(&tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Removed{Removed: r.GetService()}})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func (l *lab) reporter(writer string) *teamview.Reporter {
	config := l.PatientConfig(l.T)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodGet {
				return next.RoundTrip(r)
			}
			if l.gate != nil && strings.Contains(r.URL.Path, "sizings") {
				<-l.gate
			}
			l.mu.Lock()
			l.writes = append(l.writes, r.Method+" "+r.URL.Path)
			l.mu.Unlock()
			return next.RoundTrip(r)
		})
	})
	return &teamview.Reporter{
		Server: l.server, Cluster: config, Namespaces: []string{l.Namespace}, Writer: writer,
		Monitor: monitor.New("source"), Logger: slog.New(slog.NewTextHandler(l.T.Output(), nil)),
	}
}

func (l *lab) start(r *teamview.Reporter) (stop func()) {
	stop = r.Start(l.T.Context())
	l.T.Cleanup(stop)
	return stop
}

// takeWrites returns the writes since the last call whose paths contain a text.
func (l *lab) takeWrites(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	writes := slices.DeleteFunc(l.writes, func(write string) bool { return !strings.Contains(write, text) })
	l.writes = nil
	return writes
}

func (l *lab) path(groupVersion, resource string) string {
	return "/apis/" + groupVersion + "/namespaces/" + l.Namespace + "/" + resource
}

func (l *lab) sizing(name string) string { return l.path("tidemark.dev/v1alpha1", "sizings/"+name) }

func (l *lab) delete(path string) {
	require.NoError(l.T, l.Client.AppsV1().RESTClient().Delete().AbsPath(path).Do(l.T.Context()).Error())
}

// read returns what a JSONPath template makes of an object, or else the error.
func (l *lab) read(path, template string) string {
	data, err := l.Client.AppsV1().RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json").DoRaw(l.T.Context())
	if err != nil {
		return err.Error()
	}
	var object any
	var text strings.Builder
	parser := jsonpath.New("").AllowMissingKeys(true)
	require.NoError(l.T, json.Unmarshal(data, &object))
	require.NoError(l.T, parser.Parse(template))
	require.NoError(l.T, parser.Execute(&text, object))
	return text.String()
}

func (l *lab) await(sizing, template, want string) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) { assert.Equal(t, want, l.read(l.sizing(sizing), template)) })
}

// settle returns when the reporter has handled all that was said, as it has got to a later word about the Sizing "marker-deployment".
func (l *lab) settle() {
	l.T.Helper()
	for range 2 { // What has waited for a snapshot comes in any order.
		marker := l.workload("Deployment", "marker")
		marker.Summary.Code = rand.String(8)
		l.say(marker)
		l.await("marker-deployment", "{.status.containers[0].reason}", marker.GetSummary().GetCode())
	}
}

func (l *lab) events(t require.TestingT, selector string) (messages []string) {
	list, err := l.Client.CoreV1().Events(l.Namespace).List(l.T.Context(), metav1.ListOptions{FieldSelector: "source=tidemark," + selector})
	require.NoError(t, err)
	for _, event := range list.Items {
		messages = append(messages, event.Message)
	}
	return messages
}

const podSpec = `containers: [{name: app, image: app}]`

// workload creates one without pods, and returns a recommendation for it.
func (l *lab) workload(kind, name string) *tidemarkv1.Recommendation {
	version, spec := "apps/v1", `{replicas: 0, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {`+podSpec+`}}}`
	if kind == "DaemonSet" {
		spec = strings.Replace(spec, "replicas: 0, ", "", 1)
	}
	if kind == "CronJob" {
		version, spec = "batch/v1", `{schedule: "@daily", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, `+podSpec+`}}}}}`
	}
	path := l.path(version, strings.ToLower(kind)+"s")
	l.Create(path, fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: %s, labels: {app.kubernetes.io/instance: shop}}\nspec: %s", version, kind, name, spec))
	return l.recommendation(kind, name, l.read(path+"/"+name, "{.metadata.uid}"))
}

func (l *lab) recommendation(kind, name, uid string) *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Service:     "prod/" + kind + "-" + name,
		Workload:    &tidemarkv1.Workload{Namespace: l.Namespace, Kind: kind, Name: name, Container: "app", Uid: uid},
		Current:     &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 4 << 30, Replicas: 2},
		Target:      &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 4 << 30, Replicas: 2},
		Recommended: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1 << 30, Replicas: 2},
		Modes:       &tidemarkv1.Modes{Cpu: tidemarkv1.Mode_MODE_OBSERVE_ONLY, Memory: tidemarkv1.Mode_MODE_OBSERVE_ONLY},
		Summary:     &tidemarkv1.Summary{State: "Observing", Sentence: "It uses 800Mi."},
	}
}

func sidecarOf(main *tidemarkv1.Recommendation, name string) *tidemarkv1.Recommendation {
	r := proto.CloneOf(main)
	r.Service, r.Workload.Container = r.GetService()+":"+name, name
	return r
}

func blocked(r *tidemarkv1.Recommendation, sentence string) *tidemarkv1.Recommendation {
	r.Summary = &tidemarkv1.Summary{State: "Held", Code: "ON_HOLD", Sentence: sentence, RescueBlocked: true}
	return r
}
