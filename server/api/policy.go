package api

import (
	"context"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Policy implements PolicyService.
type Policy struct {
	tidemarkv1.UnimplementedPolicyServiceServer

	File func() *[]byte // returns nil for the built-in policy
}

// GetPolicy returns the policy file in force.
func (p *Policy) GetPolicy(context.Context, *tidemarkv1.GetPolicyRequest) (*tidemarkv1.GetPolicyResponse, error) {
	response := &tidemarkv1.GetPolicyResponse{}
	if content := p.File(); content != nil {
		response.Content = *content
	}
	return response, nil
}
