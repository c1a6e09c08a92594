package vpa_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/clients/relay/vpa"
	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	gib     = 1 << 30
	adopt   = `"recommenders": [{"name": "tidemark"}]`
	sidecar = "log: memory=64Mi"
)

func TestMain(m *testing.M) { relaytest.Main(m) }

// lab has a VerticalPodAutoscaler for its workload. The test plays VPA's updater.
type lab struct {
	*relaytest.Lab

	path    string // of the VerticalPodAutoscaler
	monitor *monitor.Monitor
	stop    func() // the agent
}

func newLab(t *testing.T, kind string) *lab {
	t.Helper()
	t.Parallel()
	l := &lab{Lab: relaytest.New(t, kind)}
	l.Create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: verticalpodautoscalers.autoscaling.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for tests"}
spec:
  group: autoscaling.k8s.io
  scope: Namespaced
  names: {kind: VerticalPodAutoscaler, plural: verticalpodautoscalers}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
`)
	l.path = l.add("db", fmt.Sprintf("{targetRef: {apiVersion: apps/v1, kind: %s, name: db}}", kind))
	l.start(l.RelayConfig())
	return l
}

func (l *lab) add(name, spec string) (path string) {
	path = "/apis/autoscaling.k8s.io/v1/namespaces/" + l.Namespace + "/verticalpodautoscalers"
	l.Create(path, fmt.Sprintf("{apiVersion: autoscaling.k8s.io/v1, kind: VerticalPodAutoscaler, metadata: {name: %s}, spec: %s}", name, spec))
	return path + "/" + name
}

func (l *lab) start(config relay.Config) {
	recommender, err := vpa.New(config)
	require.NoError(l.T, err)
	l.monitor, l.stop = config.Monitor, l.RunAgent("vpa", recommender)
}

func (l *lab) setSpec(fields string) { l.Patch(l.path, `{"spec": {`+fields+`}}`) }

// resize gives the container "db" of a pod some memory.
func (l *lab) resize(pod int, memory string) {
	patch := fmt.Sprintf(`{"spec": {"containers": [{"name": "db", "resources": {"requests": {"memory": %[1]q}, "limits": {"memory": %[1]q}}}]}}`, memory)
	_, err := l.Client.CoreV1().Pods(l.Namespace).Patch(l.T.Context(), l.Pods(l.T)[pod].Name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}, "resize")
	require.NoError(l.T, err)
}

// read describes each container of the status, as in "db: cpu=1 memory=2Gi>=2Gi", and the condition.
func (l *lab) read(t require.TestingT) (containers []string, condition, version string) {
	body, err := l.Client.AppsV1().RESTClient().Get().AbsPath(l.path).DoRaw(l.T.Context())
	require.NoError(t, err)
	var object struct {
		Metadata metav1.ObjectMeta
		Status   struct {
			Conditions     []metav1.Condition
			Recommendation struct {
				ContainerRecommendations []struct {
					ContainerName                  string
					Target, LowerBound, UpperBound map[corev1.ResourceName]string
				}
			}
		}
	}
	require.NoError(t, json.Unmarshal(body, &object))
	for _, c := range object.Status.Recommendation.ContainerRecommendations {
		text := c.ContainerName + ":"
		for _, name := range []corev1.ResourceName{"cpu", "memory"} {
			for _, part := range [][2]string{{" " + string(name) + "=", c.Target[name]}, {">=", c.LowerBound[name]}, {"<=", c.UpperBound[name]}} {
				if part[1] != "" {
					text += part[0] + part[1]
				}
			}
		}
		containers = append(containers, text)
	}
	for _, c := range object.Status.Conditions {
		condition += fmt.Sprintf("%s=%s %s %s", c.Type, c.Status, c.Reason, c.Message)
	}
	return containers, condition, object.Metadata.ResourceVersion
}

func (l *lab) await(want ...string) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) {
		containers, _, _ := l.read(t)
		assert.Equal(t, want, containers)
	})
}

func (l *lab) awaitCondition(text string) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) {
		_, condition, _ := l.read(t)
		assert.Contains(t, condition, text)
	})
}

func TestAdoptionCarriesAPendingChangeToItsEnd(t *testing.T) {
	l := newLab(t, "Deployment")
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 2 * gib})
	containers, condition, _ := l.read(t)
	require.Empty(t, containers, "it belongs to the default recommender")
	require.Empty(t, condition)

	l.setSpec(adopt)
	l.await("db: cpu=1 memory=2Gi>=2Gi", sidecar)
	l.awaitCondition("RecommendationProvided=True")
	l.resize(0, "2Gi")
	l.AwaitReport("DEFERRED", "1 of 2 pods")
	l.resize(1, "2Gi")
	l.AwaitReport("APPLIED", "")
	l.await("db: cpu=1 memory=2Gi", sidecar)

	l.Advise(relaytest.Service, size.Size{MemoryBytes: gib / 2})
	l.AwaitReport("REFUSED", "VPA would lower the memory limit")
	l.SetPolicy("", "limits: ratio")
	l.await("db: cpu=1 memory=512Mi<=512Mi", sidecar)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.True(t, r.GetScalingReport().GetNotStarted())
	})
	l.resize(0, "512Mi")
	l.AwaitReport("DEFERRED", "1 of 2 pods")

	// A new agent continues. Had it withdrawn the change for a moment, VPA might have raised the first pod again.
	_, _, before := l.read(t)
	l.stop()
	recommender, err := vpa.New(l.RelayConfig())
	require.NoError(t, err)
	l.RunAgent("successor", recommender)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, "successor", r.GetScalingReport().GetAgent())
	})
	_, _, after := l.read(t)
	require.Equal(t, before, after)

	l.resize(1, "512Mi")
	l.AwaitReport("APPLIED", "")
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.EqualValues(t, gib/2, r.GetCurrent().GetMemoryBytes())
		assert.NotNil(t, r.GetBrakeEndTime())
	})
}

func TestWithdrawnChangesTakeNothingAway(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.setSpec(adopt)
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 2 * gib})
	l.await("db: cpu=1 memory=2Gi>=2Gi", sidecar)

	require.NoError(t, os.WriteFile(l.StopFile, nil, 0o600))
	l.await("db: cpu=1 memory=1Gi", sidecar)
	l.awaitCondition("there is a stop file")
	require.NoError(t, os.Remove(l.StopFile))
	l.await("db: cpu=1 memory=2Gi>=2Gi", sidecar)

	l.resize(0, "2Gi")
	l.AwaitReport("DEFERRED", "1 of 2 pods")
	l.SetPolicy("hold: true", "")
	l.await("db: cpu=1 memory=2Gi", sidecar) // although the server's target is 1 GiB again

	l.Stack.Stop()
	l.resize(0, "3Gi")
	l.await("db: cpu=1 memory=3Gi", sidecar)
}

func TestObservingFollowsChangesByHandAndSurvivesSleep(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.SetPolicy("", "mode: observe-only")
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 4 * gib})
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) { assert.Contains(t, r.String(), "OBSERVE_ONLY") })
	l.setSpec(adopt)
	l.await("db: cpu=1 memory=1Gi", sidecar)
	l.resize(0, "768Mi")
	l.resize(1, "768Mi")
	l.await("db: cpu=1 memory=768Mi", sidecar)

	l.Scale("StatefulSet", 0)
	l.AwaitPods()
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) { assert.Contains(t, r.String(), "ASLEEP") })
	l.stop()
	l.start(l.RelayConfig())
	l.setSpec(`"resourcePolicy": {"containerPolicies": [{"containerName": "log", "mode": "Off"}]}`)
	l.await("db: cpu=1 memory=768Mi") // not the template's size

	l.SetPolicy("", "")
	l.await("db: cpu=1 memory=4Gi>=4Gi")
}

func TestTheObjectsOwnPolicyIsKept(t *testing.T) {
	policy := func(fields string) string {
		return `"resourcePolicy": {"containerPolicies": [{"containerName": "log", "mode": "Off"}, {"containerName": "*", ` + fields + `}]}`
	}
	l := newLab(t, "StatefulSet")
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 4 * gib})
	for _, test := range []struct{ spec, want, refusal string }{
		{policy(`"controlledResources": ["cpu"]`), "db: cpu=1", "leaves out memory"},
		{policy(`"maxAllowed": {"memory": "1Gi"}`), "db: cpu=1 memory=1Gi", "maxAllowed keeps memory from going to 4Gi"},
		{policy(`"controlledValues": "RequestsOnly"`), "db: cpu=1 memory=1Gi", "RequestsOnly"},
		{policy(`"maxAllowed": {"memory": "3Gi", "cpu": "9e99"}, "minAllowed": {"cpu": 2}`), "db: cpu=2 memory=3Gi>=3Gi", ""},
		{policy(`"mode": "Auto"`) + `, "updatePolicy": {"updateMode": "Off"}`, "db: cpu=1 memory=4Gi", ""},
	} {
		l.setSpec(adopt + ", " + test.spec)
		l.await(test.want)
		if test.refusal != "" {
			l.AwaitReport("REFUSED", test.refusal)
			l.awaitCondition(test.refusal)
		}
	}
}

func TestVPAIsAskedForNoMoreThanThePolicyAllows(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.SetPolicy("", "disruption: none")
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, tidemarkv1.Disruption_DISRUPTION_NONE, r.GetDisruption())
	})
	l.setSpec(adopt)
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 2 * gib})
	l.AwaitReport("REFUSED", "must not restart pods")
	l.await("db: cpu=1 memory=1Gi", sidecar)
	l.setSpec(`"updatePolicy": {"updateMode": "InPlace"}`)
	l.await("db: cpu=1 memory=2Gi>=2Gi", sidecar)

	l.Advise(relaytest.Service, size.Size{CPUMillis: 500})
	l.await("db: cpu=500m<=500m memory=1Gi", sidecar)
	for _, pod := range l.Pods(t) {
		_, err := l.Client.CoreV1().Pods(l.Namespace).Patch(t.Context(), pod.Name, types.StrategicMergePatchType,
			[]byte(`{"spec": {"containers": [{"name": "db", "resources": {"limits": {"cpu": "4"}}}]}}`), metav1.PatchOptions{}, "resize")
		require.NoError(t, err)
	}
	l.AwaitReport("REFUSED", "VPA would lower the cpu limit")
	l.await("db: cpu=1 memory=1Gi", sidecar)
	l.SetPolicy("", "limits: ratio")
	l.await("db: cpu=500m<=500m memory=1Gi", sidecar)
}

func TestSidecarsAreRaised(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.setSpec(adopt)
	l.await("db: cpu=1 memory=1Gi", sidecar)
	l.SetPolicy("policies: [{name: logs, containers: [log], rule: {external: {max_age: 1h}}}]", "")
	l.Advise(relaytest.Service+":log", size.Size{MemoryBytes: gib / 4})
	l.await("db: cpu=1 memory=1Gi", "log: memory=256Mi>=256Mi")
}

func TestTargetOfAnotherGroupIsAnotherWorkload(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.setSpec(adopt + `, "targetRef": {"apiVersion": "apps.kruise.io/v1beta1"}`)
	l.awaitCondition("Tidemark has no recommendation for the StatefulSet.apps.kruise.io")
	l.Create("/api/v1/namespaces/"+l.Namespace+"/pods", `
apiVersion: v1
kind: Pod
metadata: {name: other, ownerReferences: [{apiVersion: apps.kruise.io/v1beta1, kind: StatefulSet, name: db, uid: other, controller: true}]}
spec: {containers: [{name: db, image: db, resources: {requests: {cpu: 2, memory: 3Gi}}}]}`)
	l.Patch("/apis/apps/v1/namespaces/"+l.Namespace+"/statefulsets/db", `{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`)
	l.await("db: cpu=2 memory=3Gi")
}

func TestMistakesAreNamedAndHarmNoOtherObject(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.add("broken", `{recommenders: [{name: tidemark}], resourcePolicy: {containerPolicies: [{maxAllowed: {cpu: much}}]}}`)
	l.setSpec(adopt + `, "targetRef": {"kind": "Database"}`)
	l.awaitCondition("RecommendationProvided=False NoRecommendation Tidemark has no recommendation for the Database")
	l.Patch(l.path, `{"metadata": {"annotations": {"tidemark.dev/workload": "db"}}}`)
	l.awaitCondition("write a kind and a name")
	l.Patch(l.path, `{"metadata": {"annotations": {"tidemark.dev/workload": "StatefulSet/db"}}}`)
	l.await("db: cpu=1 memory=1Gi", sidecar)
	l.Eventually(func(t *assert.CollectT) {
		warnings := l.monitor.State().GetWarnings()
		require.Len(t, warnings, 1)
		assert.Contains(t, warnings[0], "broken: its spec cannot be read")
	})

	l.stop()
	config := l.RelayConfig()
	config.Cluster = new(*config.Cluster)
	config.Cluster.Impersonate.UserName = "nobody"
	l.start(config)
	l.Eventually(func(t *assert.CollectT) {
		assert.Contains(t, strings.Join(l.monitor.State().GetProblems(), "\n"), "may not list and watch pods in the namespace "+l.Namespace)
	})
}

// A refusal would make the server withdraw the change that VPA is making.
func TestKubernetesAgentKeepsItsHandsOffAndIsSilent(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.stop()
	l.setSpec(adopt)
	l.Advise(relaytest.Service, size.Size{MemoryBytes: gib / 2})
	l.RunUntilDelegated(kubernetes.NewController(&kubernetes.Actuator{Client: l.Client, Logger: l.RelayConfig().Logger}, kubernetes.Options{}))
	l.AwaitPods("1 1Gi", "1 1Gi")
}

func TestOptOutWithdrawsAChange(t *testing.T) {
	l := newLab(t, "Deployment")
	l.setSpec(adopt)
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 2 * gib})
	l.await("db: cpu=1 memory=2Gi>=2Gi", sidecar)
	l.Patch("/apis/apps/v1/namespaces/"+l.Namespace+"/deployments/db", `{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, "Off", r.GetSummary().GetState())
	})
	l.await("db: cpu=1 memory=1Gi", sidecar)

	l.Patch("/apis/apps/v1/namespaces/"+l.Namespace+"/deployments/db", `{"metadata": {"annotations": {"tidemark.dev/opt-out": null}}}`)
	l.Patch("/api/v1/namespaces/"+l.Namespace, `{"metadata": {"labels": {"tidemark.dev/opt-out": "true"}}}`)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, r.GetCurrent().String(), r.GetTarget().String())
		assert.Equal(t, tidemarkv1.Mode_MODE_OFF, r.GetModes().GetMemory())
		assert.Empty(t, r.GetWithheld(), "exports go on")
	})
}
