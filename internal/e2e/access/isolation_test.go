package access

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server"
)

// oversized returns a service that idle would have scaled down.
func oversized(service string, w *tidemarkv1.Workload) *tidemarkv1.Allocation {
	return &tidemarkv1.Allocation{
		Service: service, Workload: w,
		Size: &tidemarkv1.Size{CpuMillis: 4000, MemoryBytes: 4 << 30, Replicas: 1}, Limits: &tidemarkv1.Limits{MemoryBytes: 4 << 30},
	}
}

// idle gives services four days of low usage.
func (l *lab) idle(services ...string) {
	var slots []recommender.Slot
	for start := time.Now().Add(-4 * 24 * time.Hour).Truncate(recommender.SlotLength); start.Before(time.Now()); start = start.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{
			Start: start.Unix(), CPUMillis: 10, CPUTotalMillis: 10, MemoryBytes: 20 << 20, CPUReplicas: 1, MemoryReplicas: 1, CacheKnown: true,
		})
	}
	usage := map[string][]recommender.Slot{}
	for _, service := range services {
		usage[service] = slots
	}
	require.NoError(l.t, l.DB.SaveUsage(l.t.Context(), usage))
}

// The central agent has a token for all tenants, and works in the cluster main. The others' services in it are pay, which is on hold,
// and web, which is about right. No source reports the workload vault. The tenant bank is elsewhere, and waits for the brake.
func TestScopedTokensChangeNothingOutsideTheirScope(t *testing.T) {
	cluster := kubetest.Start(t)
	prod, own := cluster.Namespace(t), cluster.Namespace(t)
	for namespace, names := range map[string][]string{prod: {"pay", "web", "vault"}, own: {"db"}} {
		cluster.RunPods(t, namespace)
		for _, name := range names {
			require.NoError(t, cluster.Client.AppsV1().RESTClient().Post().Namespace(namespace).Resource("deployments").
				SetHeader("Content-Type", "application/yaml").Body(fmt.Appendf(nil, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s},
spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}},
spec: {containers: [{name: main, image: db, resources: {requests: {cpu: 4, memory: 4Gi}, limits: {memory: 4Gi}}}]}}}}`, name)).Do(t.Context()).Error())
		}
	}
	memoryIn := func(t require.TestingT, namespace string) (sizes []string) {
		pods, err := cluster.Client.CoreV1().Pods(namespace).List(context.Background(), metav1.ListOptions{})
		require.NoError(t, err)
		for _, pod := range pods.Items {
			requests := pod.Spec.Containers[0].Resources.Requests
			sizes = append(sizes, fmt.Sprint(requests.Cpu(), " ", requests.Memory()))
		}
		return sizes
	}

	var callers []string
	for _, role := range []string{"source", "agent", "operator"} {
		for _, scope := range []string{
			"tenants=eu", "tenants=eu namespaces=*", "tenants=eu namespaces=" + prod + " clusters=eu", "tenants=eu," + own,
			"tenants=" + prod + " namespaces=" + own, "tenants=eu," + own + " namespaces=* clusters=eu,us",
		} {
			callers = append(callers, fmt.Sprint("caller-", len(callers), " ", role, " ", scope))
		}
	}
	l := &lab{t: t, tokens: filepath.Join(t.TempDir(), "tokens")}
	writeTokens(t, l.tokens, callers...)
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	replaceFile(t, policy, []byte("defaults: {cool_down: {up: 0s, down: 0s}}"))
	// Nobody serves bank, so after the server's first minute NO_AGENT would give its services new revisions, whatever the callers do.
	l.Stack = stacktest.Start(t, server.Config{Tokens: l.tokens, Policy: policy, Brake: 0.5, WithoutAgents: true})
	l.admin = l.as("admin")
	var clients []*tidemark.Client
	for _, caller := range callers {
		clients = append(clients, l.as(strings.Fields(caller)[0]))
	}

	inMain := func(name string) *tidemarkv1.Allocation {
		return oversized("main/"+prod+"/"+name, &tidemarkv1.Workload{Cluster: "main", Namespace: prod, Kind: "Deployment", Name: name, Container: "main"})
	}
	victims := []*tidemarkv1.Allocation{inMain("pay"), inMain("web")}
	victims[0].Labels = map[string]string{"tidemark.dev/hold-until": "2099-01-01"}
	for i := range 30 {
		victims = append(victims, oversized(fmt.Sprint("bank/db-", i), nil))
	}
	theirs := []string{"eu/a", "eu/pay", "eu/" + prod + "/web", own + "/a", prod + "/pay", prod + "/vault"}
	l.idle(slices.Concat(theirs, slices.Delete(names(victims), 1, 2))...)
	require.Empty(t, l.write(l.admin, victims...))
	outside := func() (all []string, scaleDowns int) {
		for r, err := range l.admin.Recommendations(t.Context(), &tidemarkv1.Filter{Services: names(victims)}) {
			require.NoError(t, err)
			all = append(all, fmt.Sprint(r.GetService(), r.GetRevision(), r.GetTarget(), r.GetScalingReport()))
			if model.ScalesDown(r) {
				scaleDowns++
			}
		}
		return all, scaleDowns
	}
	require.Eventually(t, func() bool { _, count := outside(); return count == 15 }, timeout, tick)
	before, _ := outside()

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	logger := slog.New(slog.DiscardHandler)
	controller := kubernetes.NewController(&kubernetes.Actuator{Client: cluster.Client, Logger: logger},
		kubernetes.Options{Cluster: "main", Namespaces: []string{prod, own}})
	running.Go(func() {
		_ = agent.New(agent.Config{Client: l.admin, Actuator: controller, Name: "main", Logger: logger, MaxChangesPerMinute: 10_000}).Run(ctx)
	})

	services := rapid.SampledFrom(slices.Concat(theirs, theirs, names(victims[:3])))
	rapid.Check(t, func(rt *rapid.T) {
		client := clients[rapid.IntRange(0, len(clients)-1).Draw(rt, "caller")]
		for range 3 {
			service := services.Draw(rt, "service")
			// Calls outside the token's role or scope fail, and the others may.
			switch rapid.IntRange(0, 7).Draw(rt, "call") {
			case 0:
				_, _ = client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
					{Service: service, Metric: model.MetricMemoryKill, Value: 4 << 30},
				}})
			case 1:
				_, _ = client.DeleteService(ctx, &tidemarkv1.DeleteServiceRequest{Service: service})
			case 2:
				_, _ = client.DiscardSignals(ctx, &tidemarkv1.DiscardSignalsRequest{Services: []string{"*"}, StartTime: &timestamppb.Timestamp{Seconds: 1}})
			case 3:
				_, _ = client.ReportScaling(ctx, &tidemarkv1.ReportScalingRequest{
					Service: service, Revision: 1, Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, Size: &tidemarkv1.Size{MemoryBytes: 1 << 30},
				})
			default:
				pick := func(field string, values ...string) string { return rapid.SampledFrom(values).Draw(rt, field) }
				a := oversized(service, &tidemarkv1.Workload{
					Cluster: pick("cluster", "", "eu", "main"), Namespace: pick("namespace", prod, own, ""), Kind: pick("kind", "Deployment", ""),
					Name: pick("name", "pay", "vault", "web", ""), Container: pick("container", "", "main", "other"), Uid: pick("uid", "", "made-up"),
				})
				if a.Workload.Name == "" && a.Workload.Namespace == "" {
					a.Workload = nil
				}
				a.Source = pick("source", "", "source kubernetes")
				_, _ = client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{a}})
			}
			_, _ = client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: service})
		}
		after, _ := outside()
		require.Equal(rt, before, after)
	})

	// Within its scope a token does change pods. By then the agent has seen all of the above.
	require.Empty(t, l.write(clients[3], oversized(own+"/db", nil)))
	_, err := clients[3].WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: own + "/db", Metric: model.MetricMemoryKill, Value: 4 << 30},
	}})
	require.NoError(t, err)
	require.EventuallyWithT(t, func(t *assert.CollectT) { assert.Equal(t, []string{"4 4928Mi"}, memoryIn(t, own)) }, timeout, tick)
	require.Equal(t, []string{"4 4Gi", "4 4Gi", "4 4Gi"}, memoryIn(t, prod))
	for _, victim := range victims {
		l.evaluate(victim.GetService())
	}
	after, _ := outside()
	require.Equal(t, before, after)
}

func TestSourceNamesOnlyItsOwnClustersAndNamespaces(t *testing.T) {
	l := start(t, "cluster source tenants=eu namespaces=*", "listed source tenants=eu namespaces=* clusters=eu-1", "team source tenants=eu namespaces=prod",
		"named source tenants=shop,us-bank namespaces=*")
	in := func(cluster string) *tidemarkv1.Allocation {
		return oversized("eu/db", &tidemarkv1.Workload{Cluster: cluster, Namespace: "prod", Name: "db"})
	}
	// report returns for each size whether it is refused, or else where its workload is out of scope.
	report := func(caller string, allocations ...*tidemarkv1.Allocation) (results []string) {
		for _, a := range allocations {
			if rejections := l.write(l.as(caller), a); len(rejections) > 0 {
				require.Contains(t, rejections[0].GetMessage(), "cluster")
				results = append(results, "refused")
			} else {
				results = append(results, l.evaluate(a.GetService()).GetLabels()[model.LabelOutOfScope])
			}
		}
		return results
	}
	for caller, want := range map[string][]string{"cluster": {"", "cluster", "cluster", ""}, "listed": {"refused", "", "refused", "refused"}, "team": {"", "", "", ""}} {
		require.Equal(t, want, report(caller, in("eu"), in("eu-1"), in("main"), in("")), caller)
	}

	require.Equal(t, []string{"", ""}, report("named",
		oversized("shop/db", &tidemarkv1.Workload{Cluster: "main", Namespace: "shop", Name: "db"}),
		oversized("us-bank/db", &tidemarkv1.Workload{Cluster: "us", Namespace: "bank", Name: "db"})))

	// Without a workload's name, agents would look in the namespace eu. A script keeps the workload that a source has reported.
	require.Equal(t, []string{"namespace", "namespace", "", ""},
		report("team", oversized("eu/web", nil), oversized("eu/web", &tidemarkv1.Workload{Namespace: "prod"}), in("eu"), oversized("eu/db", nil)))
	cleaned := oversized("eu/db", nil)
	cleaned.Labels = map[string]string{model.LabelOutOfScope: ""}
	require.Equal(t, []string{"cluster", "cluster"}, report("cluster", in("main"), cleaned))
	for _, workload := range []*tidemarkv1.Workload{in("main").GetWorkload(), nil} {
		require.Empty(t, l.write(l.as("cluster"), &tidemarkv1.Allocation{Service: "eu/db", Workload: workload}))
		require.Equal(t, []string{"cluster"}, report("cluster", oversized("eu/db", nil)), "after a deletion")
	}
	crowded := in("main")
	crowded.Labels = map[string]string{}
	for i := range 4000 {
		crowded.Labels[fmt.Sprint("tidemark.dev/a", i)] = ""
	}
	require.Equal(t, []string{"cluster"}, report("cluster", crowded))
}

func TestServiceIsNotScaledDownWhileItsSizesAreRefused(t *testing.T) {
	l := start(t, "pods source tenants=shop", "other source tenants=bank")
	in := func(namespace string) *tidemarkv1.Allocation {
		a := oversized("shop/db", &tidemarkv1.Workload{Namespace: namespace, Kind: "Deployment", Name: "db"})
		a.Source, a.ChangeTime = "source kubernetes", nil
		return a
	}
	warnings := func(client *tidemark.Client) string {
		return strings.Join(must(client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})).GetWarnings(), "\n")
	}
	l.idle("shop/db")
	require.Empty(t, l.write(l.as("pods"), in("shop")))
	require.Len(t, l.write(l.as("other"), in("shop")), 1)
	require.True(t, model.ScalesDown(l.evaluate("shop/db")), "another tenant cannot hold it")
	require.Contains(t, warnings(l.admin), `sizes from the token "other" are refused`)
	require.NotContains(t, warnings(l.as("pods")), "other")

	labelled := in("shop")
	labelled.Labels = map[string]string{"tier": "gold"}
	require.Len(t, l.write(l.as("pods"), labelled, in("shop-prod")), 1)
	published := must(l.admin.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "shop/db"}))
	require.False(t, model.ScalesDown(published.GetRecommendation()))
	held := l.evaluate("shop/db")
	require.False(t, model.ScalesDown(held))
	require.True(t, model.HasReason(held, reason.SizeRefused))
	require.Contains(t, warnings(l.as("pods")), `shop/db: its size from the token "pods" is refused: no access to the namespace "shop-prod"`)
	l.Restart(t)
	require.Eventually(t, func() bool {
		response, _ := l.admin.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "shop/db"})
		return model.HasReason(response.GetRecommendation(), reason.SizeRefused)
	}, timeout, tick)

	require.Empty(t, l.write(l.as("pods"), in("shop")))
	require.True(t, model.ScalesDown(l.evaluate("shop/db")))
	require.NotContains(t, warnings(l.admin), `"pods"`)
}

func TestWorkloadBelongsToItsFirstService(t *testing.T) {
	pay := func(cluster, container, uid string) *tidemarkv1.Workload {
		return &tidemarkv1.Workload{Cluster: cluster, Namespace: "prod", Kind: "StatefulSet", Name: "pay", Container: container, Uid: uid}
	}
	for name, c := range map[string]struct {
		first, second *tidemarkv1.Allocation
		isHeld        bool
	}{
		"same cluster":           {oversized("main/pay", pay("main", "db", "1")), oversized("eu/b", pay("main", "other", "2")), true},
		"no cluster":             {oversized("main/pay", pay("main", "db", "1")), oversized("eu/b", pay("", "", "")), true},
		"implied first":          {oversized("prod/pay", nil), oversized("eu/b", pay("", "", "")), true},
		"implied second":         {oversized("team/pay", pay("", "db", "1")), oversized("prod/pay", nil), true},
		"another cluster":        {oversized("main/pay", pay("main", "db", "")), oversized("eu/pay", pay("eu", "db", "")), false},
		"other UIDs":             {oversized("us/pay", pay("", "db", "1")), oversized("eu/pay", pay("", "db", "2")), false},
		"cluster without a name": {oversized("eu/pay", pay("eu", "db", "")), oversized("prod/pay", pay("", "db", "")), false},
		"named cluster later":    {oversized("team/pay", pay("", "db", "")), oversized("eu/pay", pay("eu", "db", "")), false},
		"sidecar":                {oversized("prod/pay", pay("", "db", "1")), oversized("prod/pay:log", pay("", "log", "1")), false},
	} {
		t.Run(name, func(t *testing.T) {
			l := start(t)
			first, second := c.first.GetService(), c.second.GetService()
			l.idle(first, second)
			l.write(l.admin, c.first)
			l.evaluate(first)
			l.write(l.admin, c.second)
			check := func() {
				r := l.evaluate(second)
				require.Equal(t, c.isHeld, model.HasReason(r, reason.WorkloadTaken), r)
				require.False(t, model.HasReason(l.evaluate(first), reason.NameCollision))
				if c.isHeld {
					require.False(t, model.ScalesDown(r))
					require.NotContains(t, r.GetReasons()[0].GetMessage(), first, "it is another tenant's")
				}
			}
			check()
			c.first.Size.CpuMillis++ // Now its revision is the later one.
			l.write(l.admin, c.first)
			check()
			l.Restart(t)
			l.admin = l.as("admin")
			check()

			l.write(l.admin, &tidemarkv1.Allocation{Service: first})
			require.Eventually(t, func() bool { return !model.HasReason(l.evaluate(second), reason.NameCollision) }, timeout, tick)
		})
	}
}
