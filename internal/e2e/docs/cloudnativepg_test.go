package docs_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

const installClusterKind = `kubectl create namespace shop
kubectl apply -f - <<EOF
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusters.postgresql.cnpg.io}
spec:
  group: postgresql.cnpg.io
  names: {kind: Cluster, plural: clusters}
  scope: Namespaced
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
EOF
kubectl wait --for condition=Established crd/clusters.postgresql.cnpg.io`

// replaceInstances does the operator's work: it gives the Cluster new pods with the size in its spec.
const replaceInstances = `field() { kubectl -n shop get cluster orders -o jsonpath="{$1}"; }
uid=$(field .metadata.uid) resources=$(field .spec.resources)
for pod in orders-3 orders-2 orders-1; do
kubectl replace --force --grace-period 0 -f - <<EOF
apiVersion: v1
kind: Pod
metadata:
  name: $pod
  namespace: shop
  labels: {cnpg.io/cluster: orders}
  ownerReferences: [{apiVersion: postgresql.cnpg.io/v1, kind: Cluster, name: orders, uid: $uid, controller: true}]
spec:
  containers: [{name: postgres, image: postgresql, resources: $resources}]
EOF
done
kubectl -n shop patch cluster orders --type merge -p '{"status": {"phase": "Cluster in healthy state"}}'`

// The test plays the operator and Helm. The suites cnpg and chart run the real ones.
func TestGuideToCloudNativePG(t *testing.T) {
	const page, gib = "docs/guides/cloudnative-pg.md", 1 << 30
	r := install(t).inNewRepository(t)
	cluster := kubetest.Start(t)
	r.Env = append(r.Env, "KUBECONFIG="+cluster.Kubeconfig)
	r.run(t, doctest.Block{Script: installClusterKind})
	kubelet := cluster.RunPods(t, "shop")

	policy := filepath.Join(t.TempDir(), "policy")
	require.NoError(t, os.WriteFile(policy, []byte("defaults: {mode: observe-only}"), 0o600))
	r.replacements = append(r.replacements, "helm upgrade", "cp policy.yaml next && mv next "+policy+" && true")

	r.followSections(t, page, "1. Prepare the Cluster")
	r.run(t, doctest.Block{Script: replaceInstances})
	defer r.run(t, doctest.Block{Script: "kubectl -n shop delete pods --all --force"}) // Other tests share the API server.
	prometheus := prometheustest.Start(t, prometheustest.NewCluster(prometheustest.Workload{
		Namespace: "shop", Kind: "Cluster", Name: "orders", Container: "postgres", Replicas: 3,
		Started: time.Now().AddDate(0, 0, -30), CPU: 2, Memory: 8 * gib, UsedCPU: 0.4995, UsedMemory: 2 * gib,
		// The played cluster would report these for a container of another name.
		Without: []string{"kube_pod_container_status_running", "kube_pod_container_status_restarts_total"},
	}), prometheustest.Config{History: 9 * 24 * time.Hour}).URL.String()
	r.run(t, doctest.Block{Script: "tidemark up --period 5s --kubernetes --policy " + policy + " --prometheus-url " + prometheus + " # keeps running"})
	awaitReady(t, r.httpAddr)
	r.followSections(t, page, "2. Read the recommendation", "If the Cluster is in Git")

	r.run(t, doctest.Block{Script: "tidemark agent kubernetes --namespace shop --operator cloudnative-pg # keeps running"})
	r.followSections(t, page, "3. Allow scale-ups", "4. Allow scale-downs")
	r.run(t, doctest.Block{Script: replaceInstances})
	r.run(t, doctest.Block{Script: "tidemark get shop/orders", Output: "shop/orders 600m 5.75Gi 3"})
	r.run(t, doctest.Block{Script: "tidemark export shop/orders --all --write . && cat cluster.yaml", Output: "memory: 5888Mi}"})

	kubelet.Need("orders-2/postgres", 9*gib, time.Second)
	r.followSections(t, page, "When an instance runs out of memory")
}
