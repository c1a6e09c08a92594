package kube

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
)

// This file has the annotations with which people control what Tidemark may do to a workload, and the names under which Tidemark writes.
// Sources read them as well as agents. A source reports workloads to the Tidemark server, and an agent applies the server's sizes.

// AgentFieldManager is the name under which the Kubernetes agent writes. Sources use it to tell its changes from those of people.
const AgentFieldManager = "tidemark-agent"

// EventSource is the source of all of Tidemark's Events, so that one field selector lists them.
const EventSource = "tidemark"

// OptOutAnnotation on a workload forbids the agent to change that workload, unless its value is "false". A label of this name has the same
// effect.
const OptOutAnnotation = "tidemark.dev/opt-out"

// OptsOut reports whether any of some annotations or labels forbid changes.
func OptsOut(metadata ...map[string]string) bool {
	for _, values := range metadata {
		if value, ok := values[OptOutAnnotation]; ok && value != "false" {
			return true
		}
	}
	return false
}

// VPAWorkloadAnnotation on a VerticalPodAutoscaler names the workload as KIND/NAME, where targetRef is a custom resource that owns it.
const VPAWorkloadAnnotation = "tidemark.dev/workload"

// volumesAnnotation with the value "true" allows removing replicas whose volumes are deleted with them.
const volumesAnnotation = "tidemark.dev/delete-volumes"

// MayDeleteVolumes reports whether the annotations of an object allow removing replicas whose volumes are deleted with them.
func MayDeleteVolumes(annotations map[string]string) bool {
	return annotations[volumesAnnotation] == "true"
}

// DeletesVolumes reports whether a StatefulSet deletes the volumes of the replicas that it removes.
func DeletesVolumes(set *appsv1.StatefulSet) bool {
	retention := set.Spec.PersistentVolumeClaimRetentionPolicy
	return retention != nil && retention.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType && len(set.Spec.VolumeClaimTemplates) > 0
}

// DescribeKeptVolumes returns the message for a workload that is not scaled down to target replicas, because that would delete volumes.
func DescribeKeptVolumes(replicas, target int32) string {
	return fmt.Sprintf(`it keeps %d replicas instead of %d, as the volumes of the others would be deleted: allow that with the annotation %s: "true", `+
		"or leave replicas out of its policy", replicas, target, volumesAnnotation)
}
