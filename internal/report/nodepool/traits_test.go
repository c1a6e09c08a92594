package nodepool

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPoolsAreRecognised(t *testing.T) {
	type labels = map[string]string
	for want, traits := range map[string]Traits{
		"karpenter": {Labels: labels{"karpenter.sh/nodepool": "karpenter", "agentpool": "aks"}},
		"eks":       {Labels: labels{"eks_amazonaws_com_nodegroup": "eks"}},
		"gke":       {Labels: labels{"cloud_google_com_gke_nodepool": "gke"}},
		"aks":       {Labels: labels{"kubernetes.azure.com/agentpool": "aks"}},
		"own":       {Labels: labels{"example_com_node_group": "own", "karpenter_sh_nodepool": "karpenter"}},
		"8cpu-31gi": {Taints: []Taint{{Key: "node.kubernetes.io/unschedulable"}, {"ToBeDeletedByClusterAutoscaler", "17"}, {Key: "karpenter.sh/disrupted"}}},

		"8cpu-31gi,dedicated=db,spot": {Taints: []Taint{{Key: "spot"}, {"dedicated", "db"}, {Key: "spot"}}},
	} {
		traits.Capacity = Resources{8000, 31*gi - 12345}
		require.Equal(t, want, traits.Pool("example.com/nodeGroup"))
	}
}

func TestSpecialNodesAreLeftOut(t *testing.T) {
	for want, all := range map[Exclusion][]Traits{
		"":           {{Resources: []string{"cpu", "hugepages_2Mi", "vpc.amazonaws.com/pod-eni"}}, {Labels: map[string]string{"eks.amazonaws.com/compute-type": "auto"}}},
		ControlPlane: {{Labels: map[string]string{"node-role.kubernetes.io/control-plane": ""}}, {Taints: []Taint{{Key: "node-role.kubernetes.io/master"}}}},
		Autopilot:    {{Name: "gk3-shop-pool-2-1a2b3c4d-x7kq"}},
		GPU:          {{Resources: []string{"nvidia_com_gpu"}}, {Resources: []string{"nvidia.com/mig-1g.5gb"}}, {Resources: []string{"amd.com/gpu"}}},
		Serverless:   {{Name: "fargate-ip-10-0-0-1"}, {Taints: []Taint{{"eks.amazonaws.com/compute-type", "fargate"}}}, {Taints: []Taint{{Key: "virtual-kubelet.io/provider"}}}},
	} {
		for _, traits := range all {
			require.Equal(t, want, traits.Exclusion(), "%+v", traits)
		}
	}
}

func TestZoneIsFoundWithoutItsLabel(t *testing.T) {
	for id, want := range map[string]string{"aws:///us-west-2a/i-12": "us-west-2a", "gce://shop/us-central1-c/node": "us-central1-c", "azure:///subscriptions/1/x": ""} {
		require.Equal(t, want, Traits{ProviderID: id}.Zone())
	}
}

func TestClassHasWhatMayKeepAPodOffANode(t *testing.T) {
	for want, traits := range map[string]Traits{
		"":                      {Taints: []Taint{{Key: "karpenter.sh/disrupted"}}},
		"arm64,spot":            {Labels: map[string]string{"kubernetes_io_arch": "arm64", "karpenter.sh/capacity-type": "spot"}},
		"cordoned,dedicated=db": {Taints: []Taint{{"dedicated", "db"}, {Key: "node.kubernetes.io/unschedulable"}}},
	} {
		require.Equal(t, want, traits.Class())
	}
}
