package labelname

// The labels of a DaemonSet that has a service for each node pool, beside the one for all its pods.
const (
	// NodePool is the pool that a service is for.
	NodePool = OwnPrefix + "node-pool"
	// NodePools lists the pools on the service for all pods, separated by commas.
	NodePools = OwnPrefix + "node-pools"
	// NodeLabel is the label of nodes that names their pool, unless that is the one of Karpenter, EKS, GKE or AKS.
	NodeLabel = OwnPrefix + "node-label"
	// OnePoolSince is since when only one of the pools is left, in the format of RFC 3339.
	OnePoolSince = OwnPrefix + "one-pool-since"
)

// OfPools are all of those.
var OfPools = []string{NodePool, NodePools, NodeLabel, OnePoolSince}
