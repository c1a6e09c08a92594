// Package dryrun asks the API server whether it would admit a new pod with a given size, and how much of a change it would admit.
//
// Most admission policies match pods and not their subresource resize, so a resize in place would bypass them. The team that owns a
// workload can also edit everything that Tidemark's agent reads about that workload, and so could make the agent resize a pod beyond what a
// policy allows. The agent therefore gives a pod a size only if a new pod would be admitted with that size.
//
// A probe is the pod that the agent sends in a dry run (probe.go). Begin with Prober.Ask, which chooses the probes for a question
// (prober.go). If the wanted size is refused, a search finds how much of the change is admitted (search.go). The results of dry runs are
// cached for a while, and serve all pods that lead to an equal probe (results.go). refusal.go interprets the API server's messages.
package dryrun
