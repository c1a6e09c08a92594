package groups_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

const (
	patience = 3 * time.Minute
	scaleOut = 2 * time.Second
	scaleIn  = 3 * time.Second
	gib      = 1 << 30
)

var policy = fmt.Sprintf(`
defaults:
  rule: {threshold: {cpu: {max: 80%%, min: 10%%}}}
  groups:
    scale_out_interval: %v
    scale_in_interval: %v
    templates:
      - {name: small, cpu: 500m, memory: 1Gi, storage: 10Gi, max_replicas: 2}
      - {name: large, cpu: 4, memory: 8Gi, storage: 50Gi, max_replicas: 1}
`, scaleOut, scaleIn)

// The API server ends with the process.
func TestMain(m *testing.M) {
	clickhousetest.Main(m, goleak.IgnoreTopFunction("internal/poll.runtime_pollWait"))
}

// site is a namespace with a server, a source and an agent. The agent reaches the API server through a proxy, which records its writes.
type site struct {
	*kubetest.Cluster
	t         *testing.T
	namespace string
	service   string
	kind      kind
	objects   dynamic.ResourceInterface
	base      *unstructured.Unstructured

	api           tidemarkv1.RecommendationServiceClient
	ingest        tidemarkv1.IngestServiceClient
	server, agent *process.Supervisor
	policyFile    string
	load          atomic.Int64 // millicores of the base; 0 sends no usage
	silentGroups  atomic.Bool

	mu         sync.Mutex
	writes     []write
	afterWrite func() // called before the agent gets the answer
}

type write struct {
	text           string // method, group and replicas: "POST small 1"
	sent, answered time.Time
}

type sentKey struct{}

func newSite(t *testing.T, k kind) *site {
	testenv.Only(t, "groups")
	cluster := kubetest.Start(t)
	s := &site{Cluster: cluster, t: t, namespace: cluster.Namespace(t), kind: k}
	cluster.RunPods(t, s.namespace)
	s.objects = dynamic.NewForConfigOrDie(cluster.Config).Resource(k.resource).Namespace(s.namespace)
	s.service = s.namespace + "/" + k.workload
	k.create(s)

	address, db := porttest.Reserve(t), clickhousetest.Migrated(t)
	tables := []string{"--clickhouse-addr", db.Addr, "--clickhouse-database", db.Database, "--clickhouse-user", db.Username, "--clickhouse-password", db.Password}
	s.policyFile = s.file("policy.yaml", policy)
	s.server = s.supervise(append([]string{"server", "--listen", address, "--http-listen", porttest.Reserve(t), "--policy", s.policyFile}, tables...)...)
	s.supervise("source", "kubernetes", "--server", address, "--kubeconfig", cluster.Kubeconfig, "--namespace", s.namespace)
	s.agent = s.supervise("agent", "kubernetes", "--server", address, "--kubeconfig", s.proxy(), "--namespace", s.namespace,
		"--max-changes-per-minute=0", "--operator=tidb") // which must not touch a base either

	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(grpc.ConnectParams{
		Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, MaxDelay: 100 * time.Millisecond}, MinConnectTimeout: time.Minute,
	}))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	s.api, s.ingest = tidemarkv1.NewRecommendationServiceClient(conn), tidemarkv1.NewIngestServiceClient(conn)
	s.every(300*time.Millisecond, s.feed)
	return s
}

func (s *site) file(name, content string) string {
	name = filepath.Join(s.t.TempDir(), name)
	require.NoError(s.t, os.WriteFile(name, []byte(content), 0o600))
	return name
}

func (s *site) command(ctx context.Context, args []string) *exec.Cmd {
	return exec.CommandContext(ctx, doctest.Path("build/tidemark"), args...)
}

// every repeats a function until the test ends.
func (s *site) every(interval time.Duration, step func(context.Context)) {
	var running sync.WaitGroup
	running.Go(func() { wait.UntilWithContext(s.t.Context(), step, interval) })
	s.t.Cleanup(running.Wait)
}

// supervise runs a command until the test ends, and starts it again whenever it exits.
func (s *site) supervise(args ...string) *process.Supervisor {
	log := filepath.Join(s.t.TempDir(), "log")
	supervisor, err := process.Supervise(func() (*process.Process, error) {
		command := s.command(s.t.Context(), args)
		command.Stderr = s.t.Output()
		return process.Start(command, log)
	}, s.t.Logf)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { supervisor.Release().Kill() })
	return supervisor
}

// proxy returns a kubeconfig.
func (s *site) proxy() string {
	target, err := url.Parse(s.Config.Host)
	require.NoError(s.t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(s.agentAccount())
	require.NoError(s.t, err)
	proxy.FlushInterval, proxy.ErrorHandler = -1, func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy.ModifyResponse = s.record
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			r.URL.RawQuery += "&fieldValidation=Strict"
		}
		proxy.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), sentKey{}, time.Now())))
	}))
	s.t.Cleanup(front.Close)
	return s.file("kubeconfig", fmt.Sprintf(`{current-context: c, contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}`, front.URL))
}

// agentAccount has the permissions of examples/kubernetes, and those that docs/guides/replicas.md adds for the kind.
func (s *site) agentAccount() *rest.Config {
	manifest, err := os.ReadFile("../../../examples/kubernetes/base/rbac.yaml")
	require.NoError(s.t, err)
	role := &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: s.namespace}, Rules: slices.Clone(s.kind.rights)}
	for document := range bytes.SplitSeq(manifest, []byte("\n---\n")) {
		var other rbacv1.ClusterRole
		require.NoError(s.t, yaml.Unmarshal(document, &other))
		role.Rules = append(role.Rules, other.Rules...)
	}
	_, err = s.Client.RbacV1().ClusterRoles().Create(s.t.Context(), role, metav1.CreateOptions{})
	require.NoError(s.t, err)
	_, err = s.Client.RbacV1().ClusterRoleBindings().Create(s.t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: role.ObjectMeta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: role.Name}},
	}, metav1.CreateOptions{})
	require.NoError(s.t, err)
	s.AwaitRole(s.t, role.Name, s.namespace, role.Name, true)
	config := rest.CopyConfig(s.Config)
	config.Impersonate.UserName = role.Name
	return config
}

func (s *site) record(response *http.Response) error {
	request := response.Request
	isAside := strings.HasSuffix(request.URL.Path, "accessreviews") || strings.Contains(request.URL.Path, "/events")
	if request.Method == http.MethodGet || isAside || response.StatusCode >= 300 {
		return nil
	}
	body, err := io.ReadAll(response.Body)
	response.Body = io.NopCloser(bytes.NewReader(body))
	text, object := request.Method+" "+path.Base(request.URL.Path), &unstructured.Unstructured{}
	if request.Method != http.MethodDelete && object.UnmarshalJSON(body) == nil {
		text = fmt.Sprint(request.Method, " ", object.GetName(), " ", s.kind.replicas(object))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes = append(s.writes, write{strings.Replace(text, s.kind.workload+"-tmgroup-", "", 1), request.Context().Value(sentKey{}).(time.Time), time.Now()})
	if s.afterWrite != nil {
		s.afterWrite()
	}
	return err
}

func (s *site) written() (texts []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.writes {
		texts = append(texts, w.text)
	}
	return texts
}

// feed writes the usage of the last half hour, and then asks for an evaluation as the cron source would. Groups are idle.
func (s *site) feed(ctx context.Context) {
	response, _ := s.api.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: s.service})
	request := &tidemarkv1.WriteUsageRequest{}
	add := func(service string, replicas int32, millis int64) {
		for ago := range 4 {
			request.Slots = append(request.Slots, &tidemarkv1.UsageSlot{
				Service: service, StartTime: timestamppb.New(time.Now().Truncate(recommender.SlotLength).Add(-time.Duration(ago) * recommender.SlotLength)),
				CpuMillis: int32(millis) / replicas, CpuTotalMillis: millis, CpuReplicas: replicas, MemoryBytes: gib / 2, MemoryReplicas: replicas,
			})
		}
	}
	if load := s.load.Load(); load > 0 {
		add(s.service, 3, load)
	}
	for _, g := range response.GetRecommendation().GetGroups() {
		if replicas := g.GetCurrent().GetReplicas(); replicas > 0 && !s.silentGroups.Load() {
			add(g.GetService(), replicas, 10)
		}
	}
	_, _ = s.ingest.WriteUsage(ctx, request) // the server may just have been killed
	_, _ = s.api.Enqueue(ctx, &tidemarkv1.EnqueueRequest{Service: s.service, Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC})
}

// await returns a recommendation that has a reason.
func (s *site) await(service, code string) (r *tidemarkv1.Recommendation) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		response, err := s.api.GetRecommendation(s.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
		r = response.GetRecommendation()
		assert.True(t, slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return why.GetCode() == code }), "%v %v", r, err)
	}, patience, 100*time.Millisecond)
	return r
}

// awaitReport waits until the agent has reported a message about the base.
func (s *site) awaitReport(text string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		response, _ := s.api.GetRecommendation(s.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: s.service})
		assert.Contains(t, response.GetRecommendation().GetScalingReport().GetMessage(), text)
	}, patience, 100*time.Millisecond)
}

func (s *site) awaitWrites(texts ...string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) { assert.GreaterOrEqual(t, len(s.written()), len(texts), s.written()) }, patience, 50*time.Millisecond)
	require.Equal(s.t, texts, s.written()[:len(texts)])
}

func (s *site) get(name string) *unstructured.Unstructured {
	s.t.Helper()
	object, err := s.objects.Get(s.t.Context(), name, metav1.GetOptions{})
	require.NoError(s.t, err)
	return object
}

func (s *site) group(name string) *unstructured.Unstructured {
	return s.get(s.kind.workload + "-tmgroup-" + name)
}
