package kube

// AgentFieldManager is the name under which the Kubernetes agent writes. Sources use it to tell its changes from those of people.
const AgentFieldManager = "tidemark-agent"

// OptOutAnnotation on a workload keeps the agent away from it, unless its value is "false".
const OptOutAnnotation = "tidemark.dev/opt-out"

// OptsOut reports whether the annotations of an object forbid changes.
func OptsOut(annotations map[string]string) bool {
	value, ok := annotations[OptOutAnnotation]
	return ok && value != "false"
}
