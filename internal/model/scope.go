package model

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The token of a source may be limited to some namespaces or clusters. Such a source must not be able to make an agent resize a workload
// elsewhere. So the server labels the services that reach beyond the token's scope, and hides their workloads from agents.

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

// HideWorkload returns a recommendation whose workload no Kubernetes agent finds. To leave the workload out would not do, as
// agents would then derive one from the service's name.
func HideWorkload(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	r = proto.CloneOf(r)
	r.Workload = cmp.Or(r.GetWorkload(), &tidemarkv1.Workload{})
	r.Workload.Kind, r.Workload.Name = hiddenKind+r.GetWorkload().GetKind(), cmp.Or(r.GetWorkload().GetName(), r.GetService())
	return r
}

// IsHiddenKind reports whether a kind is one that HideWorkload has made.
func IsHiddenKind(kind string) bool { return strings.HasPrefix(kind, hiddenKind) }
