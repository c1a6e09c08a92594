package prometheus

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

// fixedSeries is an exporter without a history.
type fixedSeries string

func (s fixedSeries) ServeHTTP(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, s) }

func (fixedSeries) WriteHistory(io.Writer, time.Time, time.Time) error { return nil }

func nodeSeries(name string) string {
	return fmt.Sprintf(`
kube_node_status_capacity{node=%[1]q,resource="cpu"} 8
kube_node_status_capacity{node=%[1]q,resource="memory"} 34359738368
kube_node_status_capacity{node=%[1]q,resource="ephemeral_storage"} 1e+11
kube_node_status_capacity{node=%[1]q,resource="amd_com_gpu"} 0
kube_node_status_allocatable{node=%[1]q,resource="cpu"} 7.91
kube_node_status_allocatable{node=%[1]q,resource="memory"} 32212254720
kube_node_status_allocatable{node=%[1]q,resource="pods"} 58
`, name)
}

func podSeries(namespace, name, node, ownerKind, owner string) string {
	return fmt.Sprintf(`
kube_pod_info{namespace=%[1]q,pod=%[2]q,node=%[3]q} 1
kube_pod_owner{namespace=%[1]q,pod=%[2]q,owner_kind=%[4]q,owner_name=%[5]q} 1
kube_pod_container_resource_requests{namespace=%[1]q,pod=%[2]q,container="main",resource="cpu"} 0.5
`, namespace, name, node, ownerKind, owner)
}

const otherSeries = `
kube_node_info{node="a",provider_id="aws:///eu-west-1a/i-1"} 1
kube_node_labels{node="a",label_eks_amazonaws_com_nodegroup="general"} 1
node_total_hourly_cost{node="b",exported_node="a",instance_type="large"} 0.4
node_total_hourly_cost{node="b",exported_node="a",instance_type="huge"} 30
node_total_hourly_cost{node="b",exported_node="a"} 0.01
kube_node_status_allocatable{node="b",resource="ephemeral_storage"} 1e+11
kube_pod_container_resource_requests{namespace="lab",pod="train-x",container="main",resource="ephemeral_storage"} 3e+10
node_total_hourly_cost{node="b",exported_node="b"} NaN
kube_node_spec_taint{node="b",key="dedicated",value="db",effect="NoSchedule"} 1
kube_node_annotations{node="b",annotation_karpenter_sh_do_not_disrupt="true"} 1
kube_node_role{node="control",role="control-plane"} 1
kube_node_status_capacity{node="gpu",resource="nvidia_com_gpu"} 1
kubelet_running_pods{instance="a"} 7
kube_statefulset_replicas{namespace="shop",statefulset="db"} 2
kube_pod_container_info{namespace="shop",pod="db-0",container="exporter"} 1
kube_pod_container_info{namespace="shop",pod="db-1",container="exporter"} 1
kube_pod_container_resource_requests{namespace="shop",pod="db-0",container="main",resource="memory"} 1024
kube_pod_container_resource_requests{namespace="shop",pod="db-1",container="main",resource="memory"} 1024
kube_pod_spec_volumes_persistentvolumeclaims_info{namespace="shop",pod="db-0",persistentvolumeclaim="data-0"} 1
kube_pod_spec_volumes_persistentvolumeclaims_info{namespace="shop",pod="db-1",persistentvolumeclaim="data-1"} 1
kube_persistentvolumeclaim_info{namespace="shop",persistentvolumeclaim="data-0",volumename="network"} 1
kube_persistentvolumeclaim_info{namespace="shop",persistentvolumeclaim="data-1",volumename="disk"} 1
kube_persistentvolume_info{persistentvolume="network",local_path=""} 1
kube_persistentvolume_info{persistentvolume="disk",local_path="/mnt/disk"} 1
kube_pod_init_container_resource_requests{namespace="lab",pod="web-5d-x",container="migrate",resource="cpu"} 2
kube_pod_init_container_resource_requests{namespace="lab",pod="web-5d-x",container="proxy",resource="cpu"} 0.1
kube_pod_init_container_info{namespace="lab",pod="web-5d-x",container="proxy",restart_policy="Always"} 1
kube_pod_overhead_cpu_cores{namespace="lab",pod="web-5d-x"} 0.25
kube_pod_annotations{namespace="lab",pod="train-x",annotation_karpenter_sh_do_not_disrupt="true"} 1
kube_pod_status_phase{namespace="lab",pod="train-x",phase="Succeeded"} 0
kube_pod_status_phase{namespace="lab",pod="finished",phase="Succeeded"} 1
kube_pod_deletion_timestamp{namespace="lab",pod="deleted"} 1.7e+09
kube_poddisruptionbudget_status_expected_pods{namespace="lab",poddisruptionbudget="web-pdb"} 1
kube_poddisruptionbudget_status_desired_healthy{namespace="lab",poddisruptionbudget="web-pdb"} 1
kube_poddisruptionbudget_status_expected_pods{namespace="shop",poddisruptionbudget="db"} 2
kube_poddisruptionbudget_status_desired_healthy{namespace="shop",poddisruptionbudget="db"} 1
kube_poddisruptionbudget_status_expected_pods{namespace="shop",poddisruptionbudget="db-primary"} 1
kube_poddisruptionbudget_status_desired_healthy{namespace="shop",poddisruptionbudget="db-primary"} 1
`

func TestNodesHaveThePodsOfAllNamespacesOnce(t *testing.T) {
	t.Parallel()
	inCluster := func(name string, series ...string) string {
		return strings.ReplaceAll(strings.Join(series, ""), "{", `{site="`+name+`",`)
	}
	series := inCluster("east", otherSeries, nodeSeries("a"), nodeSeries("b"), nodeSeries("control"), nodeSeries("gpu"),
		podSeries("shop", "db-0", "a", "StatefulSet", "db"), podSeries("shop", "db-1", "b", "StatefulSet", "db"),
		podSeries("lab", "web-5d-x", "a", "ReplicaSet", "web-5d"), podSeries("lab", "logs-x", "a", "DaemonSet", "logs"),
		podSeries("lab", "debug", "b", "", ""), podSeries("lab", "train-x", "b", "Job", "train"),
		podSeries("lab", "finished", "a", "Job", "old"), podSeries("lab", "deleted", "a", "Job", "old"), podSeries("lab", "pending", "", "Job", "new"),
	) + inCluster("west", nodeSeries("a"), podSeries("lab", "debug", "a", "<none>", "<none>"), `kubelet_running_pods{instance="a"} 30`) +
		inCluster("without-pods", nodeSeries("a")) +
		// Here the exporter's target has a label node, and a second job scrapes the kubelets.
		strings.ReplaceAll(inCluster("k3s", nodeSeries("a"), nodeSeries("b"), podSeries("kube-system", "dns", "b", "ReplicaSet", "dns"),
			podSeries("lab", "pending", "", "Job", "new"), `kubelet_running_pods{job="kubelet",instance="b:10250"} 1`+"\n",
			`kubelet_running_pods{job="apiserver",instance="b:6443"} 1`+"\n"), "node=", `node="a",exported_node=`)
	server := prometheustest.Start(t, fixedSeries(series), prometheustest.Config{Twice: true})
	server.AwaitScrape()
	server.AwaitScrape()

	api, err := NewAPI(server.URL, "")
	require.NoError(t, err)
	name, err := kube.ParseServiceName("{{.Namespace}}/{{.Name}}")
	require.NoError(t, err)
	p := &Prometheus{API: api, ServiceName: name, ClusterLabel: "site", Namespaces: []string{"shop"}, Interval: time.Second, Logger: slog.Default(), Monitor: monitor.New("test")}
	p.PoolLabel = "eks.amazonaws.com/nodegroup"
	p.newReaders()
	f, err := p.readFleet(t.Context(), time.Now(), time.Now())
	require.NoError(t, err)
	p.catalog.assign(f)
	nodes, notes, err := p.readNodes(t.Context(), f)
	require.NoError(t, err)

	cpu := func(millis int64) nodepool.Resources { return nodepool.Resources{CPUMillis: millis} }
	plain := []nodepool.Container{{Requests: cpu(500)}}
	db := []nodepool.Container{{Service: "shop/db:exporter"}, {Service: "shop/db", Requests: nodepool.Resources{CPUMillis: 500, MemoryBytes: 1024}}}
	debug := nodepool.Pod{Namespace: "lab", Name: "debug", Pin: nodepool.NoOwner, Containers: plain}
	want := []nodepool.Node{
		{Cluster: "east", Name: "a", Pool: "general", Zone: "eu-west-1a", HourlyCost: 0.4, Pods: []nodepool.Pod{
			{Namespace: "lab", Name: "logs-x", Workload: "DaemonSet/logs", IsDaemon: true, Containers: plain},
			{Namespace: "lab", Name: "web-5d-x", Workload: "Deployment/web", Pin: nodepool.Budget, Overhead: cpu(250), Containers: []nodepool.Container{
				{Kind: nodepool.Sidecar, Requests: cpu(100)}, {Kind: nodepool.Init, Requests: cpu(2000)}, plain[0],
			}},
			{Namespace: "shop", Name: "db-0", Workload: "StatefulSet/db", StaysApart: true, StaysInZone: true, OtherPermille: 40, Containers: db},
		}},
		{Cluster: "east", Name: "b", Pool: "8cpu-32gi,dedicated=db", Class: "dedicated=db", Pin: nodepool.DoNotDisrupt, Pods: []nodepool.Pod{
			debug,
			{Namespace: "lab", Name: "train-x", Workload: "Job/train", Pin: nodepool.DoNotDisrupt, OtherPermille: 300, Containers: plain},
			{Namespace: "shop", Name: "db-1", Workload: "StatefulSet/db", StaysApart: true, StaysInZone: true, Pin: nodepool.LocalVolume, OtherPermille: 40, Containers: db},
		}},
		{Cluster: "east", Name: "control", Pool: "8cpu-32gi", LeftOut: nodepool.ControlPlane},
		{Cluster: "east", Name: "gpu", Pool: "8cpu-32gi", LeftOut: nodepool.GPU},
		{Cluster: "k3s", Name: "a", Pool: "8cpu-32gi"},
		{Cluster: "k3s", Name: "b", Pool: "8cpu-32gi", Pods: []nodepool.Pod{{Namespace: "kube-system", Name: "dns", Workload: "ReplicaSet/dns", Containers: plain}}},
		{Cluster: "west", Name: "a", Pool: "8cpu-32gi", LeftOut: nodepool.Unknown, Pods: []nodepool.Pod{debug}},
		{Cluster: "without-pods", Name: "a", Pool: "8cpu-32gi", LeftOut: nodepool.Unknown},
	}
	for i := range want {
		want[i].Capacity = nodepool.Resources{CPUMillis: 8000, MemoryBytes: 32 << 30}
		want[i].Allocatable, want[i].MaxPods = nodepool.Resources{CPUMillis: 7910, MemoryBytes: 30 << 30}, 58
	}
	require.Equal(t, want, nodes)
	for cluster, want := range map[string]string{
		"east":         `^Nodes have several prices.*1, such as a, which counts with 0.4 .*\nNodes without.*labels-allowlist.*\n.* 1 of .* shop/db-primary.$`,
		"k3s":          `^No node has the label.*\nFewer nodes may go.*1 seen.*\nNodes without.*\nAnnotations that pin.*$`,
		"west":         `^No node has the label.*\nNodes without.*\nKubelets run 30 pods, but kube-state-metrics shows 1.*\nAnnotations that pin.*$`,
		"without-pods": `^No node has the label.*\nThe nodes are left out.*$`,
	} {
		require.Regexp(t, want, strings.Join(notes[cluster], "\n"))
	}
}
