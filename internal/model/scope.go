package model

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// A source reports workloads to the server, and an agent resizes them. Each container of a workload is reported as a service, which has
// nothing to do with a Kubernetes Service. A service is named tenant/name. If the source names no workload for it, agents take the tenant
// for the namespace.
//
// The API token of a source may be limited to some namespaces or clusters, which are its scope. Such a source must not be able to make an
// agent resize a workload elsewhere, as by reporting false usage for it. So the server labels the services that reach beyond the token's
// scope, and hides their workloads from agents.

// LabelOutOfScope is the label that the server gives a service if a Kubernetes agent would look for its workload outside the scope of the
// token that has reported it. Its value is OtherNamespace or OtherCluster.
const LabelOutOfScope = "tidemark.dev/out-of-scope"

const (
	// OtherNamespace says that the service has no workload, and that its tenant is none of the token's namespaces.
	OtherNamespace = "namespace"
	// OtherCluster says that the token does not name the workload's cluster.
	OtherCluster = "cluster"

	// hiddenKind begins the kind of a hidden workload. No kind in Kubernetes has a slash.
	hiddenKind = "OutOfScope/"
)

// HideWorkload returns a copy of a recommendation whose workload has an impossible kind, so that no Kubernetes agent finds it. Removing the
// workload would not be enough, as agents would then derive one from the service's name.
func HideWorkload(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	r = proto.CloneOf(r)
	r.Workload = cmp.Or(r.GetWorkload(), &tidemarkv1.Workload{})
	r.Workload.Kind, r.Workload.Name = hiddenKind+r.GetWorkload().GetKind(), cmp.Or(r.GetWorkload().GetName(), r.GetService())
	return r
}

// IsHiddenKind reports whether a kind is one that HideWorkload has made.
func IsHiddenKind(kind string) bool { return strings.HasPrefix(kind, hiddenKind) }
