// Package dryrun asks the API server whether it would admit a new pod with a size, and how much of a change it would admit.
//
// Most admission policies match pods and not their subresource resize, and a team can write all that the agent reads about its workload. So
// the agent gives a size only if a pod would be admitted with it. A probe is the pod with which it asks (probe.go). The results of its dry
// runs are kept for a while, and serve all pods from which an equal probe is made (search.go). A Prober chooses the probes (prober.go).
package dryrun
