package groups_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Loads in millicores, for a base of 3 cores: one that needs a small replica, one that needs both groups, and one below 10 %.
const (
	oneMore   = 2500
	threeMore = 3600
	idle      = 60
)

func yamlAt(t *testing.T, object *unstructured.Unstructured, path ...string) string {
	value, _, _ := unstructured.NestedFieldNoCopy(object.Object, path...)
	text, err := yaml.Marshal(value)
	require.NoError(t, err)
	return string(text)
}

func TestGroupsFollowTheLoadWhoeverIsKilled(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		kind kind
		kill func(*site)
	}{
		"Deployment, agent":  {deployment, func(s *site) { s.agent.Current().Kill() }},
		"Deployment, server": {deployment, func(s *site) { s.server.Current().Kill() }},
		"TiKV, agent":        {tidbCluster("tikv", &operator{}), func(s *site) { s.agent.Current().Kill() }},
		"TiKV, server":       {tidbCluster("tikv", &operator{}), func(s *site) { s.server.Current().Kill() }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, test.kind)
			s.mu.Lock()
			s.afterWrite = func() { test.kill(s) }
			s.mu.Unlock()

			s.load.Store(threeMore)
			out := []string{"POST small 2", "POST large 1"}
			s.awaitWrites(out...)
			group := s.await(s.service+".large", "IS_GROUP")
			assert.Equal(t, group.GetCurrent().String(), group.GetTarget().String())
			assert.True(t, metav1.IsControlledBy(s.group("large"), s.base))

			s.load.Store(idle)
			require.EventuallyWithT(t, func(t *assert.CollectT) {
				left, err := s.objects.List(s.t.Context(), metav1.ListOptions{})
				require.NoError(t, err)
				assert.Len(t, left.Items, 1, s.written())
			}, 2*patience, 100*time.Millisecond)
			assert.Equal(t, s.base.Object["spec"], s.get(s.base.GetName()).Object["spec"])

			s.mu.Lock()
			defer s.mu.Unlock()
			// An empty group may be deleted after the next step.
			steps := slices.DeleteFunc(slices.Clone(s.writes), func(w write) bool { return strings.HasPrefix(w.text, "DELETE") })
			require.Len(t, steps, 5)
			for i, want := range append(out, "PUT large 0", "PUT small 1", "PUT small 0") {
				assert.Equal(t, want, steps[i].text)
				if i > 0 {
					assert.GreaterOrEqual(t, steps[i].answered.Sub(steps[i-1].sent), map[bool]time.Duration{true: scaleOut, false: scaleIn}[i < len(out)], want)
				}
			}
		})
	}
}

func TestDeploymentGroupServesWithItsBaseAndFollowsIt(t *testing.T) {
	t.Parallel()
	s := newSite(t, deployment)
	s.silentGroups.Store(true)
	s.load.Store(oneMore)
	s.awaitWrites("POST small 1")
	group := s.group("small")
	assert.YAMLEq(t, `{app: web, tidemark.dev/group: small}`, yamlAt(t, group, "spec", "template", "metadata", "labels"))
	assert.Contains(t, yamlAt(t, group, "spec", "template", "spec"), "limits:\n      memory: 2Gi\n    requests:\n      cpu: 500m\n      memory: 1Gi")
	assert.NotContains(t, group.GetAnnotations(), "meta.helm.sh/release-name")
	s.await(s.service+".small:log", "IS_GROUP")

	release := `[{"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": "web:2"}]`
	_, err := s.objects.Patch(t.Context(), "web", types.JSONPatchType, []byte(release), metav1.PatchOptions{})
	require.NoError(t, err)
	s.load.Store(idle)
	held := s.await(s.service, "MISSING_DATA")
	assert.EqualValues(t, 1, held.GetGroups()[0].GetTarget().GetReplicas(), "the group has sent no usage")
	s.awaitWrites("POST small 1", "PUT small 1")
	assert.Contains(t, yamlAt(t, s.group("small"), "spec", "template"), "image: web:2")

	require.NoError(t, os.WriteFile(s.policyFile, []byte("defaults: {mode: observe-only}"), 0o600))
	require.Eventually(t, func() bool {
		response, err := s.api.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: s.service})
		return err == nil && len(response.GetRecommendation().GetGroups()) == 0
	}, patience, 100*time.Millisecond)
	assert.EqualValues(t, 1, s.kind.replicas(s.group("small")), "no plan is not an empty plan")
}

func TestForeignObjectOfTheSameNameIsLeftAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t, deployment)
	s.add(fmt.Sprintf(deploymentManifest, "web-tmgroup-small"))
	s.load.Store(idle)
	s.awaitReport("is not a group of this service")
	assert.Empty(t, s.written())
}

func TestTiKVGroupIsDeletedOnlyWithoutStores(t *testing.T) {
	t.Parallel()
	o := &operator{}
	o.keepStores.Store(true)
	s := newSite(t, tidbCluster("tikv", o))
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.namespace)
	claim, err := claims.Create(t.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "left-over", Labels: map[string]string{"app.kubernetes.io/instance": "orders-tikv-tmgroup-small"}},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{"storage": resource.MustParse("10Gi")}},
		},
	}, metav1.CreateOptions{})
	require.NoError(t, err)

	s.load.Store(oneMore)
	s.awaitWrites("POST small 0", "PUT small 1") // so that the operator replaces the volume
	group := s.group("small")
	assert.YAMLEq(t, fmt.Sprintf(`{version: v8.5.0, cluster: {name: orders, namespace: %s}, tikv: {
		replicas: 1, baseImage: tikv, config: {}, recoverFailover: true, labels: {tidemark.dev/group: small},
		requests: {cpu: 500m, memory: 1Gi, storage: 10Gi}, limits: {memory: 2Gi}}}`, s.namespace), withoutDefaults(yamlAt(t, group, "spec")))
	assert.Equal(t, map[string]string{"team": "shop", "tidemark.dev/group": "small"}, group.GetLabels())
	require.Eventually(t, func() bool { return strings.Contains(yamlAt(t, s.group("small"), "status"), "state: Up") }, patience, 100*time.Millisecond)

	s.load.Store(idle)
	s.awaitReport("while its status shows 1 stores")
	assert.Equal(t, []string{"POST small 0", "PUT small 1", "PUT small 0"}, s.written())
	o.keepStores.Store(false)
	s.awaitWrites("POST small 0", "PUT small 1", "PUT small 0", "DELETE small")
	kept, err := claims.Get(t.Context(), claim.Name, metav1.GetOptions{})
	require.NoError(t, err)
	assert.Equal(t, claim, kept)
}

func TestTiDBGroupHasNoServiceOrVolume(t *testing.T) {
	t.Parallel()
	s := newSite(t, tidbCluster("tidb", &operator{}))
	s.load.Store(oneMore)
	s.awaitWrites("POST small 1")
	assert.YAMLEq(t, fmt.Sprintf(`{version: v8.5.0, cluster: {name: orders, namespace: %s}, tidb: {
		replicas: 1, baseImage: tidb, labels: {tidemark.dev/group: small}, requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 2Gi}}}`,
		s.namespace), withoutDefaults(yamlAt(t, s.group("small"), "spec")))
	s.await(s.service+".small", "IS_GROUP")
	s.load.Store(idle)
	s.awaitWrites("POST small 1", "PUT small 0", "DELETE small")
}

// withoutDefaults removes what the project's own CRD adds.
func withoutDefaults(spec string) string {
	return strings.NewReplacer("imagePullPolicy: IfNotPresent\n", "", "pvReclaimPolicy: Retain\n", "").Replace(spec)
}

func TestMissingPermissionsAreNamed(t *testing.T) {
	t.Parallel()
	withoutRights := deployment
	withoutRights.rights = nil
	s := newSite(t, withoutRights)
	s.load.Store(oneMore)
	s.awaitReport("the chart's value agent.groups")
}
