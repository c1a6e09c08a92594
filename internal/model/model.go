// Package model has the types that the server, storage, sources and agents share. It converts between them and the messages of the API, and
// interprets those messages the same way for all. It does no I/O, and links no database driver.
//
// A service is not a Kubernetes Service, but one container of a workload, with all its replicas. Its name has the form tenant/name, where
// the tenant is usually a namespace. A source reports the sizes and the usage of services to the server, and an agent applies the server's
// recommendations. Both are called components.
package model

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// MaxSilence is how long a component counts as alive after its last report.
const MaxSilence = 3 * time.Minute

// SizeToAPI returns the message for a size.
func SizeToAPI(s size.Size) *tidemarkv1.Size {
	return &tidemarkv1.Size{CpuMillis: int32(s.CPUMillis), MemoryBytes: s.MemoryBytes, Replicas: int32(s.Replicas)}
}

// SizeFromAPI returns the size in a message.
func SizeFromAPI(s *tidemarkv1.Size) size.Size {
	return size.Size{CPUMillis: int64(s.GetCpuMillis()), MemoryBytes: s.GetMemoryBytes(), Replicas: int64(s.GetReplicas())}
}

// LimitsToAPI returns the message for limits, or nil if they are unknown.
func LimitsToAPI(l size.Limits) *tidemarkv1.Limits {
	if !l.Known {
		return nil
	}
	return &tidemarkv1.Limits{CpuMillis: int32(l.CPUMillis), MemoryBytes: l.MemoryBytes}
}

// LimitsFromAPI returns the limits in a message. They are unknown if it is nil.
func LimitsFromAPI(l *tidemarkv1.Limits) size.Limits {
	return size.Limits{Known: l != nil, CPUMillis: int64(l.GetCpuMillis()), MemoryBytes: l.GetMemoryBytes()}
}

// TimeToAPI returns the message for a time, or nil if that is zero.
func TimeToAPI(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// TimeFromAPI returns the time in a message, or the fallback if there is none.
func TimeFromAPI(t *timestamppb.Timestamp, fallback time.Time) time.Time {
	if t == nil {
		return fallback
	}
	return t.AsTime()
}

// MainService returns the service of a workload's main container, and whether the given service is one of its sidecars. For the sidecar
// "shop/web:proxy", it returns "shop/web". The name alone cannot tell, as services outside Kubernetes may have colons in theirs.
func MainService(service string, workload *tidemarkv1.Workload) (main string, isSidecar bool) {
	if workload.GetContainer() == "" {
		return service, false
	}
	return strings.CutSuffix(service, ":"+workload.GetContainer())
}

// Tenant returns the part of a service's name before the first slash, or "" if it has none.
func Tenant(service string) string { return service[:max(0, strings.IndexByte(service, '/'))] }

// MayApply reports whether an agent in a cluster may act on a recommendation for a workload in a namespace. cluster is empty if the agent
// does not know the name of its cluster.
//
// A source need not name the cluster of a workload, so a service without one may be from another cluster. Such a service counts only if its
// tenant is the name of this cluster or of that namespace. The tenant can be trusted, because the token of a source is limited to certain
// tenants.
func MayApply(r *tidemarkv1.Recommendation, cluster, namespace string) bool {
	switch named, tenant := r.GetWorkload().GetCluster(), Tenant(r.GetService()); {
	case r == nil || HasReason(r, reason.WorkloadTaken): // Another service already sizes that workload.
		return false
	case cluster == "":
		return true
	case named != "":
		return named == cluster
	default:
		return tenant == cluster || tenant == namespace
	}
}

// SameWorkload reports whether two sources may mean the same workload. A cluster or UID that one of them does not know matches any.
func SameWorkload(a, b *tidemarkv1.Workload) bool {
	if a.GetUid() != "" && b.GetUid() != "" {
		return a.GetUid() == b.GetUid()
	}
	sameCluster := a.GetCluster() == b.GetCluster() || a.GetCluster() == "" || b.GetCluster() == ""
	return sameCluster && a.GetNamespace() == b.GetNamespace() && KindName(a.GetKind()) == KindName(b.GetKind()) && a.GetName() == b.GetName()
}

// KindName returns the kind of a workload without the API group that it may have, as StatefulSet.apps.kruise.io does.
func KindName(kind string) string {
	name, _, _ := strings.Cut(kind, ".")
	return name
}

// APIGroup returns the API group in the kind of a workload, such as apps.kruise.io. A kind includes its group only if its name alone would
// be ambiguous, so the result is empty for the built-in kinds and for most others.
func APIGroup(kind string) string {
	_, group, _ := strings.Cut(kind, ".")
	return group
}

// MayHaveKind reports whether a workload may be of a kind. A source that knows no UID, such as Prometheus, knows no API group either.
func MayHaveKind(w *tidemarkv1.Workload, kind string) bool {
	return w.GetKind() == kind || (w.GetUid() == "" && w.GetKind() == KindName(kind))
}

// DescribeWorkload names a workload for people: "StatefulSet prod/orders in cluster eu".
func DescribeWorkload(w *tidemarkv1.Workload) string {
	text := w.GetKind() + " " + w.GetNamespace() + "/" + w.GetName()
	if w.GetCluster() != "" {
		text += " in cluster " + w.GetCluster()
	}
	return text
}

// IsAlive reports whether a component has reported recently. A component that has just shut down counts too, as it may be restarting. A
// report that is dated far in the future is not recent. Otherwise a source that has died would remain the owner of its services until that
// date, and no other source could take them over.
func IsAlive(c *tidemarkv1.Component) bool {
	return time.Since(c.GetReportTime().AsTime()).Abs() < MaxSilence
}
