package chart

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

// needsKubelet matches the commands that only the suite on a real node can run.
var needsKubelet = regexp.MustCompile(`(?m)^.*(kubectl .* (rollout status|exec|logs|port-forward) |^tidemark ).*$`)

// typeCommands runs the other commands of a script in a shell, in a directory that has the chart where a checkout does.
func (r *release) typeCommands(script string) {
	r.t.Helper()
	if err := os.Symlink(doctest.Path("deploy"), filepath.Join(r.dir, "deploy")); !os.IsExist(err) {
		require.NoError(r.t, err)
	}
	require.NoError(r.t, r.tryWithPolicyCheck("bash", "-euo", "pipefail", "-c", "cd\n"+needsKubelet.ReplaceAllString(script, "")))
}

// powers returns what the release may do to a service: the state of the agent, the mode and the disruption.
func (r *release) powers(service string) string {
	state := "absent"
	if agent, ok := r.deployments()["tidemark-agent"]; ok {
		state = "live"
		if slices.Contains(agent.Spec.Template.Spec.Containers[0].Args, "--dry-run=true") {
			state = "dry"
		}
	}
	flag := regexp.MustCompile(`--default-mode=(\S+)`).FindStringSubmatch(strings.Join(r.deployments()["tidemark"].Spec.Template.Spec.Containers[0].Args, " "))
	require.NotNil(r.t, flag)
	policies, err := policy.Parse("policy.yaml", []byte(r.policy()), recommender.Mode(flag[1]))
	require.NoError(r.t, err)
	p := policies.ForMain(service, "", nil)
	return fmt.Sprintf("%s %s %s", state, p.Modes.Memory, p.Disruption)
}

var safePath = []string{"absent observe-only rolling", "dry up-only rolling", "live up-only rolling", "live enforce rolling"}

func TestNotesLeadToEnforcingOneDecisionAtATime(t *testing.T) {
	r := newRelease(t)
	r.install()
	for _, want := range safePath {
		require.Equal(t, want, r.powers("default/db"))
		commands := regexp.MustCompile(`(?m)^  .*\n`).FindAllString(r.run("helm", "get", "notes", r.name), -1)
		r.typeCommands(strings.Join(commands, ""))
	}
	assert.Equal(t, "live enforce rolling", r.powers("default/db"))
	assert.NotContains(t, r.run("helm", "get", "notes", r.name), "helm upgrade")

	r.install("--reuse-values", "--set-file=policy="+r.file("defaults: {mode: up-only}"))
	assert.NotContains(t, r.run("helm", "get", "notes", r.name), "--set policy", "that would replace the file")
}

// The agent of this test serves all namespaces, so it runs before the parallel tests.
func TestGuideLeadsToTeamsThatTurnSizingOn(t *testing.T) {
	testenv.Only(t, "chart")
	r := (&release{Cluster: kubetest.Start(t), t: t, name: "tidemark", dir: t.TempDir()}).inNewNamespace("restricted")
	names := strings.NewReplacer("-n tidemark", "-n "+r.namespace, "prod", r.newWorkload().namespace, "$REPOSITORY", "tidemark", "$TAG", "1")
	var path []string
	for _, block := range doctest.Blocks(t, "docs/start/kubernetes.md", "") {
		r.typeCommands(names.Replace(block.Script))
		if strings.Contains(block.Script, "helm ") {
			path = append(path, r.powers(names.Replace("prod/db")))
			assert.Contains(t, r.powers("other/db"), "observe-only")
		}
	}
	defer r.run("helm", "uninstall", r.name)
	require.Equal(t, safePath, slices.Compact(path))

	r.install("--reuse-values", webhookValues())
	server := r.start("tidemark")
	r.start("tidemark-agent")
	shop, bank := r.newWorkload(), r.newWorkload()
	bank.kubectl("annotate", "statefulset", "db", "tidemark.dev/min-memory=2Gi")
	server.await("2 GiB", "explain", bank.service, "--verbose")

	// An annotation on the namespace turns sizing on, and one on the workload sets its minimum.
	r.kubectl("annotate", "namespace", shop.namespace, "tidemark.dev/mode=enforce")
	shop.awaitRescue()
	shop.awaitWebhook()
	setMinimum := func(amount string) {
		shop.kubectl("annotate", "--overwrite", "statefulset", "db", "tidemark.dev/min-memory="+amount)
	}
	setMinimum("3Gi")
	shop.awaitMemory(3 << 30)

	// A wrong value lowers nothing, and no annotation lifts a hold.
	setMinimum("plenty")
	shop.awaitWarning("plenty")
	server.exec(t, "hold", shop.service)
	r.install("--reuse-values", "--set-file=policy="+r.file(strings.ReplaceAll(r.policy(), "32Gi", "4Gi")))
	server.syncVolumes()
	setMinimum("100Gi")
	server.await("3Gi→(4Gi)", "get", shop.service)
	assert.EqualValues(t, 3<<10, memoryLimit(shop.pod(t))>>20) // in MiB, as a repair adds a few KiB

	// A value beyond the policy's bounds is cut.
	server.exec(t, "release", shop.service)
	shop.awaitMemory(4 << 30)
	shop.awaitWarning("100")

	assert.EqualValues(t, 1<<30, memoryLimit(bank.pod(t)), "the other namespace has not turned sizing on")
	assert.NotContains(t, bank.kubectl("get", "events"), "tidemark.dev")
}

func (w *workload) awaitMemory(bytes int64) {
	w.t.Helper()
	w.eventually(func(t *assert.CollectT) { assert.Equal(t, bytes>>20, memoryLimit(w.pod(t))>>20) })
}

func (w *workload) awaitWarning(text string) {
	w.t.Helper()
	w.eventually(func(t *assert.CollectT) {
		events, err := w.Client.CoreV1().Events(w.namespace).List(w.t.Context(), metav1.ListOptions{FieldSelector: "type=Warning"})
		require.NoError(t, err)
		var messages []string
		for _, event := range events.Items {
			messages = append(messages, event.Message)
		}
		assert.Contains(t, strings.Join(messages, "\n"), text)
	})
}

// testSelector labels a namespace while its rescue is pending.
func testSelector(t *testing.T, r *release, db *workload) {
	r.install(db.sourceValues, webhookValues(), "policy.defaults.mode=up-only", "--values="+r.file(`
agent:
  clusterWide: true
  namespaceSelector:
    matchLabels: {sizing: `+r.namespace+`}
    matchExpressions:
      - {key: team, operator: Exists}
      - {key: frozen, operator: DoesNotExist}
      - {key: tier, operator: NotIn, values: [gold, "1"]}`))
	server, agent := r.start("tidemark"), r.start("tidemark-agent")

	config, err := r.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(t.Context(), "tidemark-agent."+r.namespace, metav1.GetOptions{})
	require.NoError(t, err)
	ofWebhook, err := metav1.LabelSelectorAsSelector(config.Webhooks[0].NamespaceSelector)
	require.NoError(t, err)
	flag := regexp.MustCompile(`--namespace-selector=(.*)`).FindStringSubmatch(strings.Join(agent.Spec.Containers[0].Args, "\n"))
	ofAgent, err := labels.Parse(flag[1])
	require.NoError(t, err)
	assert.Equal(t, ofWebhook.String(), ofAgent.String())
	assert.Contains(t, ofAgent.String(), "notin (kube-node-lease,kube-public,kube-system,"+r.namespace+")")

	db.kubelet.Need("db", neededMemory, 0)
	server.await("1Gi→", "get", db.service)
	assert.Less(t, memoryLimit(db.pod(t)), neededMemory)
	r.kubectl("label", "namespace", db.namespace, "sizing="+r.namespace, "team=shop")
	db.awaitRescue()
	db.awaitWebhook()
	assert.NotContains(t, server.exec(t, "status"), "may not")
}
