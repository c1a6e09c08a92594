//go:build linux

package node

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

const checkout = "../../.."

// scenario is a namespace with one workload, called db, and a Tidemark of its own.
type scenario struct {
	t         *testing.T
	cluster   *cluster
	dir       string
	namespace string
	service   string
	server    string // Tidemark's address
	pods      *podHistory
	volumes   string // of its pods beside "need", each after a comma
	second    *guest // a node of its own, if it has started one
}

func newScenario(t *testing.T, c *cluster, name string) *scenario {
	s := &scenario{t: t, cluster: c, dir: filepath.Join(c.dir, name), namespace: name, service: name + "/db", server: loopback(freePort())}
	require.NoError(t, os.Mkdir(s.dir, 0o700))
	s.kubectl("create", "namespace", name)
	s.kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=privileged")
	s.pods = watchPods(t, c.client, name, filepath.Join(s.dir, "pods.log"))
	t.Cleanup(func() {
		writeFile(t, s.dir, "objects.yaml", s.kubectl("get", "statefulsets,deployments,pods,events", "--output=yaml"))
		s.kubectl("delete", "statefulsets,deployments", "--all")
		if t.Failed() { // for CI, which keeps only the output
			logs, _ := output(command(s.dir, "tail", "-n", "40", "pods.log", "up.log", "agent.log", "report.log"))
			t.Log(logs)
		}
	})
	return s
}

func (s *scenario) kubectl(args ...string) string {
	s.t.Helper()
	return s.cluster.kubectl(s.t, "", append([]string{"--namespace", s.namespace}, args...)...)
}

func (s *scenario) apply(manifest string) {
	s.t.Helper()
	s.cluster.kubectl(s.t, manifest, "apply", "--filename=-")
}

// example returns a manifest of the example, renamed so that no scenario has the permissions of another.
func (s *scenario) example(file string) string {
	return strings.NewReplacer("namespace: prod", "namespace: "+s.namespace,
		"tidemark-agent", s.namespace+"-agent", "tidemark-source", s.namespace+"-source",
	).Replace(readFile(s.t, filepath.Join(checkout, "examples/kubernetes/base", file)))
}

// kubeconfigFlag returns the flag that makes Tidemark use the service account of the "agent" or the "source".
func (s *scenario) kubeconfigFlag(account string) string {
	c := s.cluster
	token := c.kubectl(s.t, "", "--namespace=tidemark", "create", "token", s.namespace+"-"+account)
	return "--kubeconfig=" + writeFile(s.t, s.dir, account+".kubeconfig", c.kubeconfig(loopback(c.apiPort), strings.TrimSpace(token)))
}

// sourceFlags grants the source its permissions and returns its flags.
func (s *scenario) sourceFlags() []string {
	s.apply(s.example("source-rbac.yaml"))
	return []string{s.kubeconfigFlag("source"), "--namespace", s.namespace}
}

// up starts `tidemark up`.
func (s *scenario) up(flags ...string) {
	probes := loopback(freePort())
	start(s.t, s.dir, "up", append([]string{
		*binary, "up", "--listen", s.server, "--http-listen", probes, "--clickhouse-listen", loopback(freePort()),
	}, flags...)...)
	awaitHTTP(s.t, "http://"+probes+"/readyz")
	s.t.Cleanup(func() {
		var report strings.Builder
		for _, args := range [][]string{{"status"}, {"list", s.namespace + "/*"}, {"explain", s.service, "--verbose"}} {
			stdout, err := s.tidemark(args...)
			report.WriteString(stdout)
			if err != nil {
				fmt.Fprintln(&report, err)
			}
		}
		writeFile(s.t, s.dir, "report.log", report.String())
	})
}

// upKubernetes starts `tidemark up --kubernetes`.
func (s *scenario) upKubernetes(flags ...string) {
	s.up(slices.Concat([]string{"--kubernetes"}, s.sourceFlags(), flags)...)
}

// startSource starts the Kubernetes source by itself, as after history has been written, and waits until it has found the workload.
func (s *scenario) startSource() {
	start(s.t, s.dir, "source", slices.Concat([]string{*binary, "source", "kubernetes", "--server", s.server}, s.sourceFlags())...)
	s.awaitWorkload()
}

// startAgent starts the agent with the example's permissions and webhook.
func (s *scenario) startAgent(flags ...string) (stop func()) {
	address, name := loopback(freePort()), s.namespace+"-agent"
	documents := strings.Split(s.example("admission.yaml"), "\n---\n")
	for i, document := range documents {
		if strings.Contains(document, "\nkind: MutatingWebhookConfiguration") {
			documents[i] = s.redirectWebhook(document, address)
		}
	}
	s.apply(strings.Join(documents, "\n---\n"))
	stop = s.startAgentWithoutWebhook(append(flags, "--namespace", s.namespace, "--admission-listen", address, "--admission-config", name)...)
	await(s.t, "the agent has published its certificate", func() bool {
		config, err := s.cluster.client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(s.t.Context(), name, metav1.GetOptions{})
		return err == nil && len(config.Webhooks[0].ClientConfig.CABundle) > 0
	})
	return stop
}

// redirectWebhook points a webhook configuration at the host, where the agent runs, and limits it to the scenario's namespace.
func (s *scenario) redirectWebhook(manifest, address string) string {
	var config admissionv1.MutatingWebhookConfiguration
	require.NoError(s.t, yaml.UnmarshalStrict([]byte(manifest), &config))
	for i := range config.Webhooks {
		webhook := &config.Webhooks[i]
		url := "https://" + address
		if path := webhook.ClientConfig.Service.Path; path != nil {
			url += *path
		}
		webhook.ClientConfig = admissionv1.WebhookClientConfig{URL: &url}
		webhook.NamespaceSelector = &metav1.LabelSelector{MatchLabels: map[string]string{"kubernetes.io/metadata.name": s.namespace}}
	}
	redirected, err := yaml.Marshal(config)
	require.NoError(s.t, err)
	return string(redirected)
}

// startAgentWithoutWebhook starts the agent with the permissions of the example, and registers no webhook for it.
func (s *scenario) startAgentWithoutWebhook(flags ...string) (stop func()) {
	s.apply(s.example("rbac.yaml"))
	stop = start(s.t, s.dir, "agent", append([]string{
		*binary, "agent", "kubernetes", "--name=kubernetes", "--server", s.server, "--service", s.namespace + "/*", s.kubeconfigFlag("agent"),
	}, flags...)...)
	await(s.t, "the agent watches", func() bool { return s.status().Watchers > 0 })
	return stop
}

// tidemark runs a client command, in the server's pod if there is one.
func (s *scenario) tidemark(args ...string) (string, error) {
	if s.cluster.image != "" {
		return output(s.cluster.kubectlCommand(append([]string{"-n", "tidemark", "exec", "deployment/tidemark", "--", "tidemark"}, args...)...))
	}
	return output(command(s.dir, slices.Concat([]string{*binary}, args, []string{"--server", s.server})...))
}

func (s *scenario) mustTidemark(args ...string) string {
	s.t.Helper()
	stdout, err := s.tidemark(args...)
	require.NoError(s.t, err)
	return stdout
}

// eventReasons returns the reasons of the namespace's Events.
func (s *scenario) eventReasons() []string {
	return strings.Fields(s.kubectl("get", "events", "--output=jsonpath={.items[*].reason}"))
}

type status struct {
	Watchers           int
	Problems, Warnings []string
}

func (st status) String() string { return strings.Join(slices.Concat(st.Problems, st.Warnings), "\n") }

func (s *scenario) status() (result status) {
	stdout, _ := s.tidemark("status", "--output=json") // problems make it fail
	require.NoError(s.t, yaml.Unmarshal([]byte(stdout), &result))
	return result
}

func (s *scenario) isListed() bool {
	return slices.Contains(strings.Fields(s.mustTidemark("list")), s.service)
}

// awaitWorkload waits until the source has reported a service that the server may know already from its history.
func (s *scenario) awaitWorkload() {
	await(s.t, "the source has found the workload", func() bool {
		answer, _ := s.tidemark("evaluate", s.service, "--output=json") // fails while the service is unknown
		return strings.Contains(answer, `"workload"`)
	})
}

func awaitHTTP(t *testing.T, url string) {
	t.Helper()
	client := http.Client{Timeout: 10 * time.Second}
	await(t, url+" answers", func() bool {
		response, err := client.Get(url)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
}
