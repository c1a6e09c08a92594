package model

import (
	"cmp"
	"fmt"
	"strings"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file says who has reported a size or a conflict. A component is a source, which reports workloads and their usage to the server, or
// an agent, which resizes them. Each container of a workload is reported under a name, its service.
//
// A conflict arises when two workloads map to the same service. If they come from two different sources, the conflict has a reporter, which
// is whoever has found it: the server, or the second source.
//
// Two fields may be empty: Service.ConflictReporter in some stored rows, and Component.Kind, which a component need not state. The
// functions then fall back on parsing the conflict's text or the component's name. No other file may depend on the wording of those texts.

// The text of a conflict has one of two forms. The server writes the first. The rival source writes the second, and so names itself last:
//
//	two sources report it: WORKLOAD (OWNER) and WORKLOAD (RIVAL)
//	WORKLOAD (reported by OWNER) and WORKLOAD (reported by RIVAL)
const (
	serverConflictPrefix = "two sources report it: "
	reportedByPrefix     = " (reported by " // The closing bracket follows the name of the source.
)

const namespacesSeparator = " in "

// ServerReporter is the ConflictReporter of the conflicts that the server finds.
const ServerReporter = "server"

// IsSource reports whether a component is a source rather than an agent.
func IsSource(c *tidemarkv1.Component) bool {
	if c.GetKind() == tidemarkv1.ComponentKind_COMPONENT_KIND_UNSPECIFIED {
		return strings.HasPrefix(c.GetName(), "source ")
	}
	return c.GetKind() == tidemarkv1.ComponentKind_COMPONENT_KIND_SOURCE
}

// PublicName returns the name of a component for texts that other teams may read, which must not reveal the component's namespaces. So it
// lacks the " in NAMESPACES" that NameInNamespaces appends. report is the component's latest status report, or nil if it has not sent one.
func PublicName(name string, report *tidemarkv1.Component) string {
	if report.GetKind() == tidemarkv1.ComponentKind_COMPONENT_KIND_UNSPECIFIED {
		name, _, _ = strings.Cut(name, namespacesSeparator)
	}
	return cmp.Or(report.GetPublicName(), name)
}

// NameInNamespaces returns the name of a component that is limited to some namespaces.
func NameInNamespaces(publicName, namespaces string) string {
	return publicName + namespacesSeparator + namespaces
}

// HasPublicName reports whether a name belongs to a component with the given public name, in whatever namespaces. It has to work from the
// name alone: a stored size records only the name of its source, and the status reports of that source may have expired long ago.
func HasPublicName(name, publicName string) bool {
	return name == publicName || strings.HasPrefix(name, NameInNamespaces(publicName, ""))
}

// Reporter returns who has found a conflict between two sources, or "" if the service has no such conflict.
func (s *Service) Reporter() string {
	switch i := strings.LastIndex(s.Conflict, reportedByPrefix); {
	case s.Conflict == "":
		return ""
	case s.ConflictReporter != "":
		return s.ConflictReporter
	case strings.HasPrefix(s.Conflict, serverConflictPrefix):
		return ServerReporter
	case i >= 0:
		return strings.TrimSuffix(s.Conflict[i+len(reportedByPrefix):], ")")
	default:
		return ""
	}
}

// DescribeConflict returns the text of a conflict between the source that owns a service and a rival source that reports it too. reporter
// is who has found the conflict: the server or the rival. owned is the workload that the owner reports, and claimed the one that the rival
// reports.
func DescribeConflict(reporter string, owned *tidemarkv1.Workload, owner string, claimed *tidemarkv1.Workload, rival string) string {
	if reporter == ServerReporter {
		return fmt.Sprintf("%s%s (%s) and %s (%s)", serverConflictPrefix, DescribeWorkload(owned), owner, DescribeWorkload(claimed), rival)
	}
	reportedBy := func(source string) string { return reportedByPrefix + source + ")" }
	return DescribeWorkload(owned) + reportedBy(owner) + " and " + DescribeWorkload(claimed) + reportedBy(rival)
}
