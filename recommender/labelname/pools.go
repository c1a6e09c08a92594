package labelname

// The pods of a DaemonSet may need different sizes in different node pools. Tidemark's unit of sizing is called a service. Such a DaemonSet
// is reported as one service for all its pods, and one more for each pool. These labels of the services describe that.
const (
	// NodePool is set on the service for one pool, and names that pool.
	NodePool = OwnPrefix + "node-pool"
	// NodePools is set on the service for all pods, and lists the pools, separated by commas.
	NodePools = OwnPrefix + "node-pools"
	// NodeLabel is the node label whose value names a node's pool. It is absent for the standard labels of Karpenter, EKS, GKE and AKS.
	NodeLabel = OwnPrefix + "node-label"
	// OnePoolSince is the time since which the DaemonSet has had only one of its pools left, in the format of RFC 3339.
	OnePoolSince = OwnPrefix + "one-pool-since"
)

// OfPools lists all labels about node pools.
var OfPools = []string{NodePool, NodePools, NodeLabel, OnePoolSince}
