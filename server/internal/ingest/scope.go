package ingest

import (
	"context"
	"fmt"
	"maps"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// This file keeps a source from pointing agents at the workloads of other tenants. A source's token has a scope: its tenants, and the
// namespaces and clusters of their workloads. A source is a program that reports the sizes of services, each with its workload, and agents
// resize those workloads. A tenant is the first part of a service's name, as in "shop/web".
//
// A size is refused if its workload is clearly outside that scope. If the token neither rules the workload out nor allows it, the size is
// stored with model.LabelOutOfScope. The service is then evaluated, but agents do not change it.

// checkWorkload returns an error if a token rules a workload out.
func checkWorkload(tenants *scope.Scope, w *tidemarkv1.Workload) error {
	if w.GetNamespace() == "" && w.GetName() == "" { // No workload is named. checkImpliedWorkload checks that case later.
		return nil
	}
	if err := tenants.CheckNamespace(w.GetNamespace()); err != nil || !tenants.ListsClusters() {
		return err
	}
	return tenants.CheckCluster(w.GetCluster(), w.GetNamespace())
}

// checkImpliedWorkload does the same for a row without a workload, for which agents take the tenant as the namespace.
func checkImpliedWorkload(tenants *scope.Scope, row model.Service) error {
	if !row.Exists() || row.Workload.GetName() != "" || !tenants.ListsClusters() {
		return nil
	}
	return tenants.CheckCluster(row.Workload.GetCluster(), model.Tenant(row.Name))
}

// outOfScope returns the value of model.LabelOutOfScope for a row, or "".
func outOfScope(tenants *scope.Scope, row model.Service) string {
	namespace := row.Workload.GetNamespace()
	if row.Workload.GetName() == "" {
		namespace = model.Tenant(row.Name)
	}
	switch {
	case !row.Exists() && row.Workload.GetName() == "":
		return "" // A deletion without a workload points agents at nothing.
	case tenants.CheckNamespace(namespace) != nil:
		return model.OtherNamespace
	case tenants.CheckCluster(row.Workload.GetCluster(), namespace) != nil:
		return model.OtherCluster
	default:
		return ""
	}
}

// withScopeLabel returns a row with a value of model.LabelOutOfScope, or without the label if that is empty.
func withScopeLabel(row model.Service, value string) model.Service {
	if row.Labels[model.LabelOutOfScope] == value {
		return row
	}
	labels := make(map[string]string, len(row.Labels)+1)
	maps.Copy(labels, row.Labels)
	labels[model.LabelOutOfScope] = value
	if value == "" {
		delete(labels, model.LabelOutOfScope)
	}
	row.Labels = labels
	return row
}

// keepScopeLabel sets model.LabelOutOfScope on a row that has inherited its workload from the stored row. The label is inherited too,
// because the workload may have been reported with another token. A stored deletion may have lost its labels, so in that case the label is
// computed again.
func keepScopeLabel(tenants *scope.Scope, stored, row model.Service) model.Service {
	switch {
	case row.Workload.GetName() == "" || row.Workload != stored.Workload: // An inherited workload is the same pointer.
		return row
	case stored.Exists():
		return withScopeLabel(row, stored.Labels[model.LabelOutOfScope])
	default:
		return withScopeLabel(row, outOfScope(tenants, row))
	}
}

// tokenOf names the token of a call for the status.
func tokenOf(ctx context.Context) string {
	if name := scope.Token(ctx); name != "" {
		return fmt.Sprintf("the token %q", name)
	}
	return "a caller without a token"
}

// warnOfOtherCluster adds a warning to the status if a token does not name the cluster of a workload, so that the cluster's central agent
// leaves the service alone. The warning is not in the response, because a source would repeat it in the status as its own.
func (s *Service) warnOfOtherCluster(ctx context.Context, row model.Service) {
	if row.Labels[model.LabelOutOfScope] != model.OtherCluster || !row.Exists() {
		s.mistakes.clear(otherCluster, row.Name)
		return
	}
	s.mistakes.add(otherCluster, row.Name, fmt.Sprintf("%s does not name the cluster %.63q, so only agents whose token has just this tenant resize the workload: "+
		"add clusters= to its line", tokenOf(ctx), row.Workload.GetCluster()))
}
