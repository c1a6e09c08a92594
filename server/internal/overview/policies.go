package overview

import (
	"cmp"
	"context"

	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/whatif"
)

// A policy selects services, which are containers of workloads, and says how they are sized. The server reads its policies from one file.

// ListPolicies returns the policies in force, each with the number of the caller's services that it sizes.
//
// The caller's token may be limited to some tenants, which are usually namespaces. Such a caller sees only the policies of its own
// services, and no selectors, because those may name other tenants.
func (s *Service) ListPolicies(ctx context.Context, _ *tidemarkv1.ListPoliciesRequest) (*tidemarkv1.ListPoliciesResponse, error) {
	visible, counts := scope.FromContext(ctx), map[string]int32{}
	for _, one := range s.state.Summaries() {
		if visible.Contains(one.Service) {
			counts[one.Policy()]++
		}
	}
	set := s.policies()
	response := &tidemarkv1.ListPoliciesResponse{Hold: set.Hold} // Hold says that all changes are stopped.
	for _, listed := range set.List() {
		summary := &tidemarkv1.PolicySummary{
			Name: listed.Policy.Name, Profile: policy.ProfileOf(listed.Policy.Rule), Settings: api.SettingsToAPI(listed.Values), Services: counts[listed.Policy.Name],
		}
		if visible == nil { // The caller may see all tenants.
			summary.Selectors = api.SettingsToAPI(listed.Selectors)
		}
		if visible == nil || summary.GetServices() > 0 {
			response.Policies = append(response.Policies, summary)
		}
	}
	return response, nil
}

// DiffPolicy computes the sizes of a page of services under two policy files, so that a person sees what a new file would change. The token
// of a page is the last service on the page before.
func (s *Service) DiffPolicy(ctx context.Context, request *tidemarkv1.DiffPolicyRequest) (*tidemarkv1.DiffPolicyResponse, error) {
	before := s.policies()
	defaultMode := cmp.Or(recommender.Mode(request.GetDefaultMode()), before.DefaultMode)
	after, err := api.ParsePolicy("policy_file", request.GetPolicyFile(), defaultMode)
	if err != nil {
		return nil, err
	}
	// Without a baseline file, the new file is compared with the policies in force. One that is present but empty stands for the built-in
	// policy, which Load returns for an empty path.
	if len(request.GetBaselineFile()) > 0 {
		before, err = api.ParsePolicy("baseline_file", request.GetBaselineFile(), defaultMode)
	} else if request.BaselineFile != nil {
		before, err = policy.Load("", defaultMode)
	}
	if err != nil {
		return nil, err
	}
	// Compare one page at a time, which leaves ClickHouse connections for the regular evaluations.
	if err := s.comparing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.comparing.Release(1)
	// No filter by tenant is needed: only tokens for all tenants may make this call.
	services, more := s.state.List(&state.Filter{}, request.GetPageToken(), evaluation.MaxBatchSize)
	response := &tidemarkv1.DiffPolicyResponse{Services: int32(len(services)), Total: int32(s.state.Len())}
	if more {
		response.NextPageToken = services[len(services)-1].GetService()
	}
	comparison := whatif.Comparison{Before: before, After: after, AddAgentFacts: s.AddAgentFacts}
	var affected []string
	for _, r := range services {
		if comparison.Affects(r.GetService(), r.GetWorkload(), r.GetLabels()) {
			affected = append(affected, r.GetService())
		}
	}
	response.Changes, err = comparison.Decide(ctx, s.tables, affected)
	return response, err
}
