package chart

import (
	"flag"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

var cloudNativePG = flag.String("cloudnative-pg", "", "the directory of CloudNativePG's module")

const manifests = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: "no", namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      initContainers: [{name: certs, image: certs}, {name: logs, image: logs, restartPolicy: Always, resources: &before {requests: {cpu: 4, memory: 8Gi}, limits: {cpu: 4, memory: 8Gi}}}]
      containers: [{name: other, image: other}, {name: main, image: web, resources: *before}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: default}
spec:
  schedule: "@daily"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: job}]}}}}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: orders, namespace: default}
spec: {instances: 2, storage: {size: 1Gi}, resources: {requests: {cpu: "4", memory: 8Gi}, limits: {cpu: "4", memory: 8Gi}}}
`

func TestExportedPatchesApplyAndThenNoneIsDue(t *testing.T) {
	r := newRelease(t)
	r.createCRDs(filepath.Join(*cloudNativePG, "config/crd/bases/postgresql.cnpg.io_clusters.yaml"))
	server := servertest.Listen(t)
	var services []storage.Service
	for name, w := range map[string][3]string{
		"default/no": {"Deployment", "no", "main"}, "default/no:logs": {"Deployment", "no", "logs"}, "default/no:istio-proxy": {"Deployment", "no", "istio-proxy"},
		"default/nightly\u2028kind: x": {"CronJob", "nightly", "main"}, "default/orders": {"Cluster", "orders", "postgres"},
	} {
		service := storage.Service{
			Name: name, Time: time.Now().AddDate(0, 0, -30),
			Size: size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}, Limits: size.Limits{Known: true, CPUMillis: 4000, MemoryBytes: 8 << 30},
			Workload: &tidemarkv1.Workload{Namespace: "default", Kind: w[0], Name: w[1], Container: w[2]},
		}
		if w[2] == "logs" {
			service.Labels = map[string]string{labelname.InitContainer: "true"}
		}
		services = append(services, service)
	}
	require.NoError(t, server.SaveSizes(t.Context(), services))
	for i, service := range services {
		server.SetUsage(service.Name, 2000, 7<<30)
		server.Kill(service.Name)
		recommendation := server.Evaluate(t, service.Name)
		services[i].Time, services[i].Size.CPUMillis, services[i].Size.MemoryBytes = time.Time{}, int64(recommendation.GetTarget().GetCpuMillis()), recommendation.GetTarget().GetMemoryBytes()
		services[i].Limits.CPUMillis, services[i].Limits.MemoryBytes = services[i].Size.CPUMillis, services[i].Size.MemoryBytes
	}

	patches, err := r.try("tidemark", "export", "--server", server.Target, "--check")
	require.ErrorContains(t, err, "a change is due for 5")
	require.ErrorContains(t, err, "default/no:istio-proxy is left out")
	require.ErrorContains(t, err, "default/no:logs is left out")
	directory := t.TempDir()
	for name, content := range map[string]string{
		"kustomization.yaml": "resources: [manifests.yaml]\npatches: [{path: tidemark.yaml}]\n", "manifests.yaml": manifests, "tidemark.yaml": patches,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(directory, name), []byte(content), 0o600))
	}
	r.run("kubectl", "apply", "-f", r.file(r.run("kubectl", "kustomize", directory)))
	for object, path := range map[string]string{
		"deployment/no":   `.spec.template.spec.containers[?(@.name=="main")]`,
		"cronjob/nightly": ".spec.jobTemplate.spec.template.spec.containers[0]",
		"clusters/orders": ".spec",
	} {
		got := r.run("kubectl", "get", "--namespace=default", object, "-o=jsonpath={"+path+".resources.requests.memory} {"+path+".resources.limits.memory}")
		assert.Equal(t, "9856Mi 9856Mi", got, object)
	}
	order := r.run("kubectl", "get", "--namespace=default", "deployment/no", "-o=jsonpath={.spec.template.spec.initContainers[*].name}")
	assert.Equal(t, "certs logs", order)

	require.NoError(t, server.SaveSizes(t.Context(), services))
	for _, service := range services {
		server.Evaluate(t, service.Name)
	}
	require.Empty(t, r.run("tidemark", "export", "--server", server.Target, "--check"))
}
