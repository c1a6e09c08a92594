package agent

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/wait"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// checkRole waits for the server, and returns an error if the server would refuse the agent's reports. It finds out by sending an empty
// report. The server authorizes a call before it validates it, so InvalidArgument means that the token may report.
func (a *Agent) checkRole(ctx context.Context) error {
	return wait.PollUntilContextCancel(ctx, minRetry, true, func(ctx context.Context) (bool, error) {
		calling, cancel := context.WithTimeout(ctx, reportTimeout)
		_, err := a.Client.ReportScaling(calling, &tidemarkv1.ReportScalingRequest{})
		cancel()
		switch status.Code(err) {
		case codes.OK, codes.InvalidArgument:
			return true, nil
		case codes.PermissionDenied:
			return false, errors.New("the token may not report changes: create one with `tidemark token NAME agent`, which has the role agent")
		case codes.Unauthenticated, codes.Unimplemented:
			return false, fmt.Errorf("check the token's role: %w", err)
		}
		a.setUnreachable(ctx, err)
		return false, nil
	})
}
