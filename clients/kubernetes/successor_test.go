package kubernetes_test

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	admissionv1 "k8s.io/api/admission/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func (l *lab) postClusterWide(path, manifest string) {
	l.t.Helper()
	require.NoError(l.t, l.Client.CoreV1().RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/yaml").
		Body([]byte(manifest)).Do(l.t.Context()).Error())
}

// requireOfNewPods adds an admission policy for the lab's namespace, and waits until it is in force.
func (l *lab) requireOfNewPods(expression string) {
	const group = "/apis/admissionregistration.k8s.io/v1/"
	l.postClusterWide(group+"validatingadmissionpolicies", fmt.Sprintf(`{metadata: {name: %s}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]},
  validations: [{message: against the rules, expression: "object.metadata.name != 'probe' && %s"}]}}`, l.namespace, expression))
	l.postClusterWide(group+"validatingadmissionpolicybindings", fmt.Sprintf(`{metadata: {name: %s}, spec: {policyName: %[1]s, validationActions: [Deny],
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[1]s}}}}}`, l.namespace))
	l.awaitRefusal("against the rules", nil)
}

// addOtherWebhook has a function answer for new pods and evictions in the lab's namespace, and waits until the API server calls it.
func (l *lab) addOtherWebhook(answer func(*admissionv1.AdmissionRequest, *admissionv1.AdmissionResponse)) {
	var isCalled atomic.Bool
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review admissionv1.AdmissionReview
		assert.NoError(l.t, json.NewDecoder(r.Body).Decode(&review))
		review.Response = &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: isCalled.Load()}
		if isCalled.Load() && review.Request.Name != "probe" {
			answer(review.Request, review.Response)
		}
		if review.Response.Patch != nil {
			review.Response.PatchType = new(admissionv1.PatchTypeJSONPatch)
		}
		_ = json.NewEncoder(w).Encode(review)
	}))
	l.t.Cleanup(server.Close)
	authority, err := json.Marshal(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	require.NoError(l.t, err)
	l.postClusterWide("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", fmt.Sprintf(`{metadata: {name: other-%s}, webhooks: [{
  name: other.example.com, admissionReviewVersions: [v1], sideEffects: NoneOnDryRun, timeoutSeconds: 30, clientConfig: {url: %q, caBundle: %s},
  namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[1]s}},
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, pods/eviction]}]}]}`, l.namespace, server.URL, authority))
	l.awaitRefusal(`"other.example.com" denied`, nil)
	isCalled.Store(true)
}

// patchingNewPods returns the answer of a webhook that applies a JSON patch to each new pod, however often it has done so before.
func patchingNewPods(patch string) func(*admissionv1.AdmissionRequest, *admissionv1.AdmissionResponse) {
	return func(request *admissionv1.AdmissionRequest, response *admissionv1.AdmissionResponse) {
		if request.SubResource == "" {
			response.Patch = []byte(patch)
		}
	}
}

// rescueWhileServing is like rescueOnFullNode, for a replica that serves between its kills.
func (s *site) rescueWhileServing() types.UID {
	killed := s.pods()[0].UID
	s.kubelet.RefuseResizes(corev1.PodReasonDeferred)
	s.kubelet.RestartKilled()
	s.kubelet.Need("db-0/db", 2400<<20, 31*time.Second)
	s.awaitPods(0)
	r := s.memoryAdvice("db", 2048, 3072)
	afterKill(r)
	s.events <- r
	return killed
}

func TestOtherWebhooksSeeFewProbesAndOnlyAsDryRuns(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	var evictions atomic.Int64
	s.addOtherWebhook(func(request *admissionv1.AdmissionRequest, response *admissionv1.AdmissionResponse) {
		assert.True(t, *request.DryRun, request.SubResource)
		if request.SubResource == "eviction" {
			evictions.Add(1)
			response.Allowed, response.Result = false, &metav1.Status{Message: "its operator restarts it"}
		}
	})
	begin := time.Now()
	s.rescueOnFullNode()

	s.awaitExplanation("its operator restarts it")
	for range 10 {
		s.awaitReconciled()
	}
	require.LessOrEqual(t, evictions.Load(), 1+int64(time.Since(begin)/(15*time.Second)))
}

func TestPoliciesSeeTheSuccessorAsItsControllerWouldMakeIt(t *testing.T) {
	t.Parallel()
	const never, inject = "false", `[{"op": "add", "path": "/spec/containers/-", "value": {"name": "mesh", "image": "mesh"}}]`
	avoidRevision := func(set *appsv1.StatefulSet) {
		keys, selector := []string{appsv1.ControllerRevisionHashLabelKey}, set.Spec.Selector
		set.Spec.Template.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			PreferredDuringSchedulingIgnoredDuringExecution: []corev1.WeightedPodAffinityTerm{{
				Weight: 1, PodAffinityTerm: corev1.PodAffinityTerm{LabelSelector: selector, MatchLabelKeys: keys, TopologyKey: corev1.LabelHostname},
			}},
		}}
		set.Spec.Template.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: corev1.ScheduleAnyway, LabelSelector: selector, MatchLabelKeys: keys,
		}}
	}
	for name, test := range map[string]struct {
		before   func(*site)
		set      func(*appsv1.StatefulSet)
		after    func(*site)
		requires string
	}{
		"matchLabelKeys": {set: avoidRevision, requires: never},
		"matchLabelKeys of an earlier revision": {set: avoidRevision, requires: never, after: func(s *site) {
			s.patchStatefulSet(`{"spec": {"updateStrategy": {"rollingUpdate": {"partition": 1}}, "template": {"metadata": {"labels": {"v": "2"}}}}}`)
		}},
		"an injected container": {before: func(s *site) { s.addOtherWebhook(patchingNewPods(inject)) }, requires: never},
		"a volume from a claim template": {requires: "!object.spec.volumes.exists(v, v.name == 'data')", set: func(set *appsv1.StatefulSet) {
			claim := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
			claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
			claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
			set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{claim}
			set.Spec.Template.Spec.Containers[1].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
		}},
		"a label that only the running pod has": {requires: "'approved' in object.metadata.labels", after: func(s *site) {
			patch := []byte(`{"metadata": {"labels": {"approved": "true"}}}`)
			_, err := s.Client.CoreV1().Pods(s.namespace).Patch(s.t.Context(), "db-0", types.MergePatchType, patch, metav1.PatchOptions{})
			require.NoError(s.t, err)
		}},
		"its name":     {requires: "object.metadata.name != 'db-0'"},
		"who requests": {requires: "!request.userInfo.username.startsWith('system:serviceaccount:tidemark:')"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			if test.before != nil {
				test.before(s)
			}
			s.addStatefulSet(1, test.set)
			if test.after != nil {
				test.after(s)
			}
			s.requireOfNewPods(test.requires)
			killed := s.rescueOnFullNode()

			s.awaitExplanation("the API server refuses the agent's own dry run of its successor")
			s.awaitExplanation("against the rules")
			require.Equal(t, killed, s.pods()[0].UID)
		})
	}
}

func TestOnlyAPodThatIsDownIsEvictedIfNoPolicyHasSeenItsSuccessor(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) *site {
		t.Parallel()
		s := newLab(t).newSite().withWebhook().start()
		s.addStatefulSet(1, nil)
		makeInvalid := patchingNewPods(`[{"op": "add", "path": "/spec/hostname", "value": "-"}]`)
		s.addOtherWebhook(func(request *admissionv1.AdmissionRequest, response *admissionv1.AdmissionResponse) {
			if *request.DryRun {
				makeInvalid(request, response)
			}
		})
		return s
	}
	t.Run("it serves", func(t *testing.T) {
		s := start(t)
		killed := s.rescueWhileServing()
		s.awaitExplanation("has not reached the admission policies")
		require.Equal(t, killed, s.pods()[0].UID)
	})
	t.Run("it is down", func(t *testing.T) {
		s := start(t)
		killed := s.rescueOnFullNode()
		s.awaitPods(1)
		require.NotEqual(t, killed, s.pods()[0].UID)
	})
}

func TestPodThatServesIsNotEvictedForANodeAtItsLimitOfVolumes(t *testing.T) {
	t.Parallel()
	for limit, moves := range []bool{false, true} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			other := s.Namespace(t)
			s.RunPodsAlone(t, other)
			s.postClusterWide("/apis/storage.k8s.io/v1/csinodes", fmt.Sprintf(
				`{metadata: {name: %s}, spec: {drivers: [{name: disk.example.com, nodeID: a, allocatable: {count: %d}}]}}`, other, limit))
			s.postClusterWide("/api/v1/persistentvolumes", fmt.Sprintf(`{metadata: {name: %s}, spec: {
  accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: disk.example.com, volumeHandle: a},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[1]s, %s]}]}]}}}}`, s.namespace, other))
			s.post("/api/v1", "persistentvolumeclaims", `{metadata: {name: data},
  spec: {accessModes: [ReadWriteOnce], volumeName: `+s.namespace+`, resources: {requests: {storage: 1Gi}}}}`)
			s.addStatefulSet(1, func(set *appsv1.StatefulSet) {
				claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
				set.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: claim}}
			})
			killed := s.rescueWhileServing()

			if moves {
				require.Eventually(t, func() bool { return len(s.eventsFor("Moved")) > 0 }, patience, 50*time.Millisecond)
				return
			}
			s.awaitExplanation("no other node is known to have room, and it still serves")
			require.Equal(t, killed, s.pods()[0].UID)
		})
	}
}
