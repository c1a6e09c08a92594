package karpenter

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the seed of the first sequence")
	sequences = flag.Uint64("sequences", 4, "how many sequences to play")
)

// newSequencePools returns a pool for each sequence, and adds their namespaces to the values.
func newSequencePools(t *testing.T, cluster *karpentertest.Cluster, prefix string, values *karpentertest.Values) (pools []*karpentertest.Pool) {
	for i := range *sequences {
		pool := cluster.NewPool(t, fmt.Sprint(prefix, "-", *firstSeed+i))
		pools, values.Namespaces = append(pools, pool), append(values.Namespaces, pool.Name)
	}
	return pools
}

// playSequences plays each sequence twice at once: under an agent that keeps running, and under one whose pods are replaced all the time.
func playSequences(t *testing.T, steady *karpentertest.Release, steadyPools []*karpentertest.Pool) {
	values := karpentertest.Values{Policy: policies}
	restartedPools := newSequencePools(t, steady.Cluster, "restarted", &values)
	restarted := steady.Install(t, "tidemark-restarted", values)
	karpentertest.Repeat(t, 47*time.Second, func(ctx context.Context) error {
		pods := restarted.AgentPods()
		if !areServing(pods) {
			return nil
		}
		return restarted.Client.CoreV1().Pods(restarted.Name).Delete(ctx, pods[0].Name, metav1.DeleteOptions{})
	})

	for i := range *sequences {
		seed := *firstSeed + i
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			t.Parallel()
			var playing sync.WaitGroup
			playing.Go(func() {
				t.Run("steady", func(t *testing.T) { play(newSite(t, steadyPools[i], steady), seed) })
			})
			t.Run("restarted", func(t *testing.T) { play(newSite(t, restartedPools[i], restarted), seed) })
			playing.Wait()
		})
	}
}

// trial is one run of a sequence. How often it draws never depends on the cluster, so two trials of a seed have the same events.
type trial struct {
	*site

	dice     *rand.Rand
	services []*service
	// isCapped says that a quota or an admission policy may refuse a larger pod.
	isCapped bool
}

// service is a workload of a sequence, with what its team has done to it.
type service struct {
	*workload

	allowsNoDisruption, hasDataInEmptyDir bool

	mode     string
	declared []sim.Size // all that its template has had
}

func (s *service) mayChange() bool { return !s.isHeld && s.mode != "off" && s.mode != "observe-only" }

func pick[T any](r *trial, choices ...T) T { return choices[r.dice.IntN(len(choices))] }

// play runs the sequence of a seed. Two runs need not end alike, because timing decides who gets scarce room.
func play(s *site, seed uint64) {
	r := &trial{site: s, dice: rand.New(rand.NewPCG(seed, 0))}
	r.addServices()
	// Any four seeds in a row have each of these once.
	[]func(){r.addQuota, r.addPriority, r.addOtherWebhook, r.addAdmissionPolicy}[seed%4]()
	r.start()

	j := newJudge(r)
	r.observe = j.look
	for _, happen := range r.drawEvents() {
		happen(pick(r, r.services...))
		r.run(pick(r, time.Second, 5*time.Second, 20*time.Second, 45*time.Second, 70*time.Second))
	}
	for _, s := range r.services {
		s.endHold()
		r.setMode(s, "enforce")
	}
	j.checkSettles()
	end := j.describeEnd()
	r.measured("%d kills, %d evictions by the agent and %d by Karpenter; %s",
		len(r.records(sim.Killed, time.Time{})), len(r.evictionsBy(karpentertest.Agent)), len(r.evictionsBy(karpentertest.Karpenter)), end)
	r.observe = func() {}
	j.checkLeaves()
}

// addServices adds two that may be moved, and one that has to stay.
func (r *trial) addServices() {
	guaranteed, burstable := sim.Guaranteed(300, gi), sim.Size{CPURequest: 300, CPULimit: 600, MemoryRequest: 768 * mi, MemoryLimit: gi}
	db := &service{workload: r.addDatabase("db", pick[int32](r, 1, 2, 3), guaranteed)}
	web := &service{workload: r.addDeployment("web", pick[int32](r, 1, 2), pick(r, guaranteed, burstable))}
	if pick(r, true, false) {
		db.spec().Affinity = sim.OnePerNode(db.name)
	}
	budget := sim.NewBudget(r.Name, pick(r, db, web).name, 1)
	budget.Spec.UnhealthyPodEvictionPolicy = new(policyv1.AlwaysAllow)
	_, err := r.Client.PolicyV1().PodDisruptionBudgets(r.Name).Create(r.t.Context(), budget, metav1.CreateOptions{})
	require.NoError(r.t, err)

	var stays *service
	if pick(r, true, false) {
		stays = &service{workload: r.addDatabase("fixed-db", 1, guaranteed), allowsNoDisruption: true}
	} else {
		stays = &service{workload: r.addDeployment("store", 1, guaranteed), hasDataInEmptyDir: true}
		stays.spec().Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		stays.spec().Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}
	r.services = []*service{db, web, stays}
	for _, s := range r.services {
		s.declared = []sim.Size{sizeOf(s.spec())}
	}
}

func (r *trial) addQuota() {
	r.isCapped = true
	r.kubectl("create", "quota", "team", "--hard=requests.memory=12Gi")
}

func (r *trial) addPriority() {
	r.kubectl("create", "priorityclass", r.Name, "--value=1000")
	r.services[0].spec().PriorityClassName = r.Name
}

const sizePolicy = `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: %[1]s}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[1]s}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
    - {expression: '!quantity(object.spec.containers[0].resources.limits.memory).isGreaterThan(quantity("2Gi"))', message: it breaks rule 7}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: %[1]s}
spec: {policyName: %[1]s, validationActions: [Deny]}
`

func (r *trial) addAdmissionPolicy() {
	r.isCapped = true
	r.Apply(r.t, fmt.Sprintf(sizePolicy, r.Name))
}

const otherWebhook = `
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: %[1]s}
webhooks:
  - name: limits.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {url: %[2]q, caBundle: %[3]q}
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[1]s}}
    objectSelector: {matchLabels: {app: web}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
`

// addOtherWebhook removes the CPU limit from the new pods of web.
func (r *trial) addOtherWebhook() {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		var review admissionv1.AdmissionReview
		if err := json.NewDecoder(request.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		review.Response = &admissionv1.AdmissionResponse{
			UID: review.Request.UID, Allowed: true, PatchType: new(admissionv1.PatchTypeJSONPatch),
			Patch: []byte(`[{"op": "remove", "path": "/spec/containers/0/resources/limits/cpu"}]`),
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(review)
	}))
	r.t.Cleanup(server.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	r.Apply(r.t, fmt.Sprintf(otherWebhook, r.Name, server.URL, base64.StdEncoding.EncodeToString(authority)))
}

// drawEvents returns each kind of event once, in any order. Early on, each service comes to need more memory.
func (r *trial) drawEvents() []func(*service) {
	events := []func(*service){
		r.release, r.rollBack, r.editCPU, r.editMemory, r.scaleOut, (*service).hold,
		func(s *service) { r.setMode(s, pick(r, "up-only", "observe-only", "off")) },
		func(s *service) { s.wantCPU(1000) },
		r.onItsNode(r.Drain), r.onItsNode(r.Cordon), r.onItsNode(r.Lose),
	}
	r.dice.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for _, s := range r.services {
		events = slices.Insert(events, r.dice.IntN(6), func(*service) { s.needMemory(pick[int64](r, 1100*mi, 1500*mi, 2200*mi)) })
	}
	return events
}

func (r *trial) onItsNode(happen func(testing.TB, string)) func(*service) {
	return func(s *service) {
		if pods := s.pods(); len(pods) > 0 && pods[0].Spec.NodeName != "" {
			happen(r.t, pods[0].Spec.NodeName)
		}
	}
}

func (s *service) change(edit func(sim.Object)) {
	s.manifest = s.manifest.DeepCopyObject().(sim.Object)
	edit(s.manifest)
	s.declared = append(s.declared, sizeOf(s.spec()))
	s.deploy()
}

func (*trial) release(s *service) {
	s.change(func(manifest sim.Object) { sim.SetImage(manifest, "image:2") })
}

// rollBack takes a release back in the middle of its rollout.
func (r *trial) rollBack(s *service) {
	previous := s.manifest
	s.change(func(manifest sim.Object) { sim.SetImage(manifest, "image:3") })
	r.run(15 * time.Second)
	s.manifest = previous
	r.kubectl("rollout", "undo", s.reference())
}

func (r *trial) editCPU(s *service) {
	size, more := sizeOf(s.spec()), pick[int64](r, -100, 200)
	size.CPURequest += more
	size.CPULimit += more
	s.change(func(manifest sim.Object) { sim.SetResources(manifest, size.Resources()) })
}

func (r *trial) editMemory(s *service) {
	size, more := sizeOf(s.spec()), pick[int64](r, -128*mi, 128*mi, 512*mi)
	size.MemoryRequest += more
	size.MemoryLimit += more
	s.change(func(manifest sim.Object) { sim.SetResources(manifest, size.Resources()) })
}

func (*trial) scaleOut(s *service) {
	s.change(func(manifest sim.Object) { sim.SetReplicas(manifest, min(mostReplicas, sim.ReplicasOf(manifest)+2)) })
}

func (r *trial) setMode(s *service, mode string) {
	s.mode = mode
	r.kubectl("annotate", "--overwrite", s.reference(), "tidemark.dev/mode="+mode)
}

// reference names the workload for kubectl.
func (s *service) reference() string {
	return s.manifest.GetObjectKind().GroupVersionKind().Kind + "/" + s.name
}
