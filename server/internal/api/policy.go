package api

import (
	"context"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/whatif"
)

// Policy implements PolicyService, which shows the policy file and the settings that apply to one service.
type Policy struct {
	tidemarkv1.UnsafePolicyServiceServer

	File     func() *[]byte // returns nil for the built-in policy
	Policies func() *policy.Set
	State    *state.State
}

// GetPolicy returns the policy file in force.
func (p *Policy) GetPolicy(context.Context, *tidemarkv1.GetPolicyRequest) (*tidemarkv1.GetPolicyResponse, error) {
	response := &tidemarkv1.GetPolicyResponse{DefaultMode: string(p.Policies().DefaultMode)}
	if content := p.File(); content != nil {
		response.Content = *content
	}
	return response, nil
}

// GetServicePolicy returns the settings that apply to one service. It leaves out the selectors of the policies, because they may name the
// services of other teams, which the caller may not see.
func (p *Policy) GetServicePolicy(ctx context.Context, request *tidemarkv1.GetServicePolicyRequest) (*tidemarkv1.GetServicePolicyResponse, error) {
	service := request.GetService()
	if err := scope.FromContext(ctx).Check(service); err != nil {
		return nil, err
	}
	r, err := p.State.Get(service)
	if err != nil {
		return nil, err
	}
	// Policies select a DaemonSet's pods in one node pool ("shop/logs@batch") by the name of the DaemonSet ("shop/logs"), and a
	// sidecar ("shop/web:proxy") by the name of its main container's service ("shop/web").
	set, service := p.Policies(), model.WholeService(service, r.GetLabels())
	found := evaluation.PolicyFor(set, r.GetService(), r.GetWorkload(), r.GetLabels())
	values := set.ExplainMain(service, r.GetWorkload().GetContainer(), r.GetLabels())
	if main, isSidecar := model.MainService(service, r.GetWorkload()); isSidecar {
		values = set.ExplainSidecar(main, r.GetWorkload().GetContainer(), r.GetLabels())
	}
	response := &tidemarkv1.GetServicePolicyResponse{Name: found.Name, Profile: policy.ProfileOf(found.Rule), Profiles: whatif.Profiles()}
	response.TeamSettings = teamSettings(set, r)
	if set.Hold { // All changes are stopped.
		response.Settings = append(response.Settings, &tidemarkv1.PolicySetting{Name: "hold", Value: "true"})
	}
	response.Settings = append(response.Settings, SettingsToAPI(values)...)
	return response, nil
}

// SettingsToAPI returns the messages for the values of a policy.
func SettingsToAPI(values []policy.Value) (settings []*tidemarkv1.PolicySetting) {
	for _, value := range values {
		settings = append(settings, &tidemarkv1.PolicySetting{Name: value.Field, Value: value.Value, IsDefault: value.IsBuiltIn()})
	}
	return settings
}

// ParsePolicy reads the policy file in a field of a request.
func ParsePolicy(field string, content []byte, defaultMode recommender.Mode) (*policy.Set, error) {
	set, err := policy.Parse("policy.yaml", content, defaultMode)
	if err != nil {
		return nil, FieldError(field, phrase.Shorten(err.Error(), 1500))
	}
	return set, nil
}

var teamOutcomes = map[policy.TeamOutcome]tidemarkv1.TeamSettingOutcome{
	policy.TeamApplied:    tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_APPLIED,
	policy.TeamCut:        tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_CUT,
	policy.TeamOverridden: tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_OVERRIDDEN,
	policy.TeamIgnored:    tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_IGNORED,
	policy.TeamInvalid:    tidemarkv1.TeamSettingOutcome_TEAM_SETTING_OUTCOME_INVALID,
}

// teamSettings returns the settings that the owners of a service have made with annotations or labels, such as tidemark.dev/min-memory. The
// outcome of each says whether the policy file has allowed, limited or overruled it.
func teamSettings(set *policy.Set, r *tidemarkv1.Recommendation) (all []*tidemarkv1.TeamSetting) {
	service := model.WholeService(r.GetService(), r.GetLabels())
	settings := set.TeamSettings(service, r.GetWorkload().GetContainer(), r.GetLabels())
	if main, isSidecar := model.MainService(service, r.GetWorkload()); isSidecar {
		settings = set.SidecarTeamSettings(main, r.GetLabels())
	}
	for _, s := range settings {
		all = append(all, &tidemarkv1.TeamSetting{Name: s.Name, Origin: s.Origin, Value: s.Value, Outcome: teamOutcomes[s.Outcome], Message: s.Message})
	}
	return all
}
