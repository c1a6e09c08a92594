package ingest

import (
	"context"
	"fmt"
	"maps"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// This file keeps a source from pointing agents at the workloads of other tenants. A workload that its token rules out is refused.
// One that the token only fails to allow gets model.LabelOutOfScope, so its service is evaluated, but no agent changes it.

// checkWorkload returns an error if a token rules a workload out.
func checkWorkload(tenants *scope.Scope, w *tidemarkv1.Workload) error {
	if w.GetNamespace() == "" && w.GetName() == "" { // see checkImpliedWorkload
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
		return ""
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
	if labels[model.LabelOutOfScope] = value; value == "" {
		delete(labels, model.LabelOutOfScope)
	}
	row.Labels = labels
	return row
}

// keepScopeLabel gives a row that has taken over the stored workload the stored label too, as another token may have reported it. A
// deletion may have lost its labels.
func keepScopeLabel(tenants *scope.Scope, stored, row model.Service) model.Service {
	switch {
	case row.Workload.GetName() == "" || row.Workload != stored.Workload:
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

// warnOfOtherCluster says why the central agent of a cluster leaves a service alone. Only the status has it, as sources show the
// warnings of a response as their own.
func (s *Service) warnOfOtherCluster(ctx context.Context, row model.Service) {
	if row.Labels[model.LabelOutOfScope] != model.OtherCluster || !row.Exists() {
		s.mistakes.clear(otherCluster, row.Name)
		return
	}
	s.mistakes.add(otherCluster, row.Name, fmt.Sprintf("%s does not name the cluster %.63q, so only agents whose token has just this tenant resize the workload: "+
		"add clusters= to its line", tokenOf(ctx), row.Workload.GetCluster()))
}
