package policyimport_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/cmd/internal/policyimport"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/rules/threshold"
)

const manifests = `
kind: TidbCluster
metadata: {name: orders}
spec: {version: v8.5.0}
---
apiVersion: pingcap.com/v1alpha1
kind: TidbClusterAutoScaler
metadata: {name: orders, namespace: prod}
spec:
  cluster: {name: orders}
  tikv:
    scaleInIntervalSeconds: 900
    resources:
      store_big: {cpu: 8, memory: 32G, storage: 1Ti}
      store_small: {cpu: 1500m, memory: 4Gi, storage: 200Gi, count: 3}
      unused: {cpu: 1, memory: 1Gi, storage: 1Gi}
    rules:
      cpu: {max_threshold: 0.7, resource_types: [store_small, store_big]}
  tidb:
    external:
      maxReplicas: 4
      endpoint: {host: advisor.prod, port: 8443, path: /replicas, tlsSecret: {name: advisor, namespace: prod}}
---
{"kind": "List", "items": [{"kind": "TidbClusterAutoScaler", "spec": {"cluster": {"name": "users"}, "tidb": {"rules": {"cpu": {"max_threshold": 0.8}}}}}]}
`

func convert(text string) (*policy.Set, []string, error) {
	importer := policyimport.Importer{Namespace: "test"}
	if err := importer.Add([]byte(text)); err != nil {
		return nil, nil, err
	}
	file, err := importer.PolicyFile()
	if err != nil {
		return nil, nil, err
	}
	set, err := policy.Parse("imported", []byte(file), "")
	return set, importer.Notes(), err
}

func TestImportKeepsTheMeaning(t *testing.T) {
	for _, text := range []string{manifests, "\ufeff" + strings.ReplaceAll(manifests, "\n", "\r\n")} {
		set, notes, err := convert(text)
		require.NoError(t, err)

		tikv := set.ForMain("prod/orders-tikv", "", nil)
		require.Equal(t, threshold.Rule{CPU: threshold.Thresholds{Max: 0.7, Min: 0.1}, Duration: 10 * time.Minute}, tikv.Rule)
		require.Equal(t, recommender.Groups{
			Templates: []recommender.Template{
				{Name: "store-small", CPUMillis: 1500, MemoryBytes: 4 << 30, StorageBytes: 200 << 30, MaxReplicas: 3},
				{Name: "store-big", CPUMillis: 8000, MemoryBytes: 32e9, StorageBytes: 1 << 40},
			},
			Interval: recommender.Directions[time.Duration]{Up: 300 * time.Second, Down: 900 * time.Second},
		}, tikv.Groups)

		tidb := set.ForMain("prod/orders-tidb", "", nil)
		require.IsType(t, external.Rule{}, tidb.Rule)
		require.Equal(t, []recommender.Template{{Name: "external", MaxReplicas: 4}}, tidb.Groups.Templates)
		require.Len(t, notes, 1)
		require.Contains(t, notes[0], "tidemark source external prod/orders-tidb --tidb --url https://advisor.prod:8443/replicas --external-http-config")

		require.Equal(t, []recommender.Template{{Name: "default"}}, set.ForMain("test/users-tidb", "", nil).Groups.Templates)
		require.Empty(t, set.ForMain("prod/orders-pd", "", nil).Groups.Templates)
	}
}

func TestErrorsNameTheField(t *testing.T) {
	for change, wrong := range map[[2]string]string{
		{"max_threshold: 0.7", "max_threshold: 70"}:         `document 2: TidbClusterAutoScaler "orders": spec.tikv.rules.cpu: write a max_threshold up to 1`,
		{"cpu: {max_threshold", "storage: {max_threshold"}:  `spec.tikv.rules has "storage"`,
		{"[store_small,", "[store_tiny,"}:                   `resource_types has "store_tiny"`,
		{"memory: 4Gi", "memory: 4 gigs"}:                   "spec.tikv.resources.store_small.memory: ",
		{"scaleInIntervalSeconds", "maxReplicas"}:           `unknown field "tikv.maxReplicas": write the fields of the operator's releases 1.2 to 1.6.1`,
		{"maxReplicas: 4", "maxReplicas: 0"}:                "spec.tidb.external.maxReplicas is 0",
		{"cluster: {name: orders}", "cluster: {name: '*'}"}: `spec.cluster is "prod/*"`,
		{"TidbClusterAutoScaler", "Other"}:                  "there is no TidbClusterAutoScaler",
	} {
		_, _, err := convert(strings.ReplaceAll(manifests, change[0], change[1]))
		require.ErrorContains(t, err, wrong)
	}
	_, _, err := convert(manifests + "---" + manifests)
	require.ErrorContains(t, err, "another autoscaler is for prod/orders-tikv too")
}

func FuzzImportedPoliciesHaveGroups(f *testing.F) {
	f.Add(manifests)
	f.Fuzz(func(t *testing.T, text string) {
		importer := policyimport.Importer{Namespace: "test"}
		if importer.Add([]byte(text)) != nil {
			return
		}
		if file, err := importer.PolicyFile(); err == nil {
			require.Equal(t, strings.Count(file, "\n  - name: "), strings.Count(file, "\n      templates:\n        - {name: "))
		}
	})
}
