package kubernetes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// newBoostedSite has a replica whose successors get three times its CPU, and do not become ready.
func newBoostedSite(t *testing.T) *site {
	t.Parallel()
	s := newLab(t).newSite().withWebhook()
	s.options.Namespaces = []string{s.namespace}
	s.start().addStatefulSet(1, nil)
	r := s.memoryAdvice("db", 2048, 2048)
	r.StartupBoost = &tidemarkv1.StartupBoost{Factor: 3}
	s.events <- r
	s.awaitIdle()
	s.kubelet.SetReady("db-0", false)
	return s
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

func TestNewAgentEndsABoostWithoutTheServer(t *testing.T) {
	s := newBoostedSite(t)
	require.Equal(t, "3 2Gi 6 2Gi", describe(resourcesOf(s.deletePod(), "db")))
	s.awaitIdle()
	s.requireSize(1, resources("3", "2Gi", "6", "2Gi"))
	before := s.pods()

	s.stop()
	s.server.Stop()
	s.start()
	s.kubelet.SetReady("db-0", true)
	s.awaitResources("db", "1 2Gi 2 2Gi")

	// A surge to the same amounts is no boost.
	r := s.memoryAdvice("db", 2048, 2048)
	temporarily(1000, 2000, 3000, 6000)(r)
	require.NoError(t, s.apply(r, nil))
	s.requireSize(1, resources("3", "2Gi", "6", "2Gi"))
	s.requireUndisturbed(before)
}

func TestBoostIsCutToALimitRangeAndAddedOnce(t *testing.T) {
	s := newBoostedSite(t)
	s.post("/api/v1", "limitranges", "{metadata: {name: range}, spec: {limits: [{type: Container, max: {cpu: 5, memory: 8Gi}}]}}")
	s.awaitRefusal("maximum memory", nil)
	pod := s.deletePod()
	require.Equal(t, "3 2Gi 5 2Gi", describe(resourcesOf(pod, "db")))

	pod.Name, pod.ResourceVersion, pod.Spec.NodeName = "again", "", ""
	again, err := s.Client.CoreV1().Pods(s.namespace).Create(t.Context(), &pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	require.NoError(t, err)
	require.Equal(t, "3 2Gi 5 2Gi", describe(resourcesOf(*again, "db")))
	require.Equal(t, pod.Annotations, again.Annotations)
}

func TestPodStartsWithoutABoostThatAPolicyRefuses(t *testing.T) {
	s := newBoostedSite(t)
	for resource, spec := range map[string]string{
		"validatingadmissionpolicies": `{matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]},
			validations: [{message: too large, expression: "object.metadata.name != 'probe' && object.spec.containers[1].resources.requests.cpu == '1'"}]}`,
		"validatingadmissionpolicybindings": `{policyName: ` + s.namespace + `, validationActions: [Deny],
			matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ` + s.namespace + `}}}}`,
	} {
		require.NoError(t, s.Client.AdmissionregistrationV1().RESTClient().Post().Resource(resource).SetHeader("Content-Type", "application/yaml").
			Body([]byte("metadata: {name: "+s.namespace+"}\nspec: "+spec)).Do(t.Context()).Error())
	}
	s.awaitRefusal("too large", nil)
	s.requireSuccessor("2Gi")
}
