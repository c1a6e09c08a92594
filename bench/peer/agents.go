package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	// agentHeapLimit is like heapLimit, for the chart's limit of an agent.
	agentHeapLimit = "435MiB"
	agentLease     = "agent.election"

	// agentWebhook is the chart's, with a URL in place of the Service.
	agentWebhook = `apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: tidemark-agent}
webhooks:
  - name: size.tidemark.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 2
    reinvocationPolicy: IfNeeded
    clientConfig: {url: "https://%s", caBundle: %s}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, pods/eviction], scope: Namespaced}]
`
)

// tidemarkWithAgents is what the chart runs with agent.clusterWide: the server, which also writes Sizings, and two replicas of the agent.
type tidemarkWithAgents struct {
	*tidemarkServer

	agents  *parts
	cluster *cluster
}

func measureWholeTidemark(ctx context.Context, o options, c *cluster) (f *figures, err error) {
	setup, err := setUpSizings(ctx, o, c)
	if err != nil {
		return nil, err
	}
	setup.defaults = fmt.Sprintf("mode: enforce, min: {cpu: %d}", cpuCores)
	err = withTidemark(ctx, o, o.tidemark, &c.environment, setup, func(ctx context.Context, server *tidemarkServer) (err error) {
		t := &tidemarkWithAgents{tidemarkServer: server, cluster: c}
		if t.agents, err = newParts(c.kubelets); err != nil {
			return err
		}
		defer func() { t.agents.stop(err) }()
		if err := t.announceAgent(ctx); err != nil {
			return err
		}
		if _, err := t.startAgents(ctx, o); err != nil {
			return err
		}
		f, err = measureWhole(ctx, o, c, t)
		return err
	})
	return f, err
}

// sizeByAgent makes a workload one whose memory request the agent has kept near its usage. The requests are spread over the range in
// which the default leaves them alone, as in a fleet in operation, so some are always about to change.
func sizeByAgent(w *workload) {
	const step = 16 << 20
	request := w.dailyPeak(time.Now()) * (1.025 + 0.05*w.pods[0].phase)
	w.size.Requests = resourceList(cpuCores, step*math.Round(request/step))
	note, _ := json.Marshal(kube.Note{
		Size: w.size, Template: oversizedResources(), Previous: new(oversizedResources()),
		Time: metav1.NewTime(fleetStart), Main: true,
	})
	w.annotations = map[string]string{kube.NotePrefix + containerName: string(note)}
}

// announceAgent has every service evaluated beside a watch like the agent's. A server in operation remembers its agent. This one would
// first raise every request to the peak of 8 days.
func (t *tidemarkWithAgents) announceAgent(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for _, err := range t.client.WatchWith(ctx, &tidemarkv1.WatchRecommendationsRequest{ResizesInPlace: true}) {
			if err != nil {
				return
			}
		}
	}()
	return t.cluster.forEachWorkload(ctx, func(ctx context.Context, w *workload) error {
		return await(ctx, patience, func() error {
			response, err := t.client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: w.service()})
			return cmp.Or(err, checkFollowsUsage(response.GetRecommendation()))
		})
	})
}

func checkFollowsUsage(r *tidemarkv1.Recommendation) error {
	if !model.HasReason(r, reason.FollowsUsage) {
		return fmt.Errorf("the memory request of %s does not follow its usage", r.GetService())
	}
	return nil
}

func (t *tidemarkWithAgents) checkWork(ctx context.Context, f *figures) error {
	for r, err := range t.client.Recommendations(ctx, nil) {
		if err := cmp.Or(err, checkFollowsUsage(r)); err != nil {
			return err
		}
	}
	return t.tidemarkServer.checkWork(ctx, f)
}

// startAgents has the API server call the replica that does not act, since that is the longer way. It returns that address.
func (t *tidemarkWithAgents) startAgents(ctx context.Context, o options) (webhook string, err error) {
	if _, err := t.startAgent(ctx, o, "agent"); err != nil {
		return "", err
	}
	if err := t.cluster.awaitPath(ctx, "/apis/coordination.k8s.io/v1/namespaces/default/leases/"+agentLease); err != nil {
		return "", err
	}
	if webhook, err = t.startAgent(ctx, o, "second-agent"); err != nil {
		return "", err
	}
	authority := base64.StdEncoding.EncodeToString([]byte(t.cluster.kubelets.certificate()))
	return webhook, t.cluster.create(ctx, "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", fmt.Sprintf(agentWebhook, webhook, authority))
}

func (t *tidemarkWithAgents) startAgent(ctx context.Context, o options, name string) (webhook string, err error) {
	var metrics string
	if err := t.agents.reserve(&webhook, &metrics); err != nil {
		return "", err
	}
	startProbes(ctx, metrics)
	t.agents.metrics = append(t.agents.metrics, metrics)
	env := append(inheritedEnv(), "GOMEMLIMIT="+agentHeapLimit, "TIDEMARK_SERVER="+t.grpcAddress, "TIDEMARK_TOKEN="+t.secret)
	return webhook, t.agents.start(name, env, o.tidemark, "agent", "kubernetes", "--kubeconfig="+t.cluster.kubeconfig,
		"--admission-cert="+t.agents.certificate, "--admission-key="+t.agents.key, "--admission-listen="+webhook,
		"--agent-address="+webhook, "--agent-lease=default/"+agentLease, "--metrics-listen="+metrics, "--name="+installation,
		"--namespace-selector=kubernetes.io/metadata.name notin (kube-system,kube-public,kube-node-lease,default)")
}

func (t *tidemarkWithAgents) pids() map[string]int { return t.agents.pidsBeside(t.tidemarkServer) }

// awaitSteady also waits for the Sizings, which are created only once in the life of a fleet.
func (t *tidemarkWithAgents) awaitSteady(ctx context.Context) error {
	err := await(ctx, 2*patience, func() error {
		if err := sleep(ctx, 5*time.Second); err != nil {
			return err
		}
		return t.checkSizingsExist(ctx)
	})
	if err != nil {
		return err
	}
	return t.tidemarkServer.awaitSteady(ctx)
}

func (t *tidemarkWithAgents) checkSizingsExist(ctx context.Context) error {
	text, err := t.cluster.client.RESTClient().Get().AbsPath(sizingsPath).Param("limit", "1").DoRaw(ctx)
	if err != nil {
		return err
	}
	var page struct {
		Metadata struct{ RemainingItemCount int }
		Items    []struct{}
	}
	if err := json.Unmarshal(text, &page); err != nil {
		return err
	}
	if count := len(page.Items) + page.Metadata.RemainingItemCount; count < len(t.fleet.workloads) {
		return fmt.Errorf("only %d of %d Sizings exist", count, len(t.fleet.workloads))
	}
	return nil
}
