package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/whatif"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Simulate replays the past usage of a service under a requested policy. The response scores three outcomes: that policy (Simulated), the
// policy in force (Baseline), and what really happened (Actual). One simulation runs at a time, on one core.
func (s *Service) Simulate(ctx context.Context, request *tidemarkv1.SimulateRequest) (*tidemarkv1.SimulateResponse, error) {
	if err := scope.FromContext(ctx).Check(request.GetService()); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	response, err := s.simulate(limited, request)
	tookTooLong := errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil
	switch {
	case errors.Is(err, whatif.ErrCannotSimulate):
		return nil, api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_INVALID_ARGUMENT, err.Error())
	case tookTooLong && !clickhouse.IsOutage(err):
		return nil, api.Error(codes.ResourceExhausted, tidemarkv1.ErrorReason_ERROR_REASON_LIMIT_EXCEEDED,
			fmt.Sprintf("the simulation did not finish within %s: try again later, or with a shorter period", callTimeout))
	}
	return response, err
}

func (s *Service) simulate(ctx context.Context, request *tidemarkv1.SimulateRequest) (*tidemarkv1.SimulateResponse, error) {
	if err := s.simulating.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.simulating.Release(1)
	service := request.GetService()
	h, err := s.readSizes(ctx, service, time.Now())
	if err != nil {
		return nil, err
	}
	inForce := evaluation.PolicyFor(s.policies(), service, h.Workload, h.Labels)
	requested, err := requestedPolicy(request, h, *inForce, s.policies().DefaultMode)
	if err != nil {
		return nil, err
	}
	// Add what the recommender needs and the tables do not store: how the pods can be resized, and what the service's agent can do.
	model.AddFacts(h)
	if s.AddAgentFacts != nil {
		s.AddAgentFacts(service, h)
	}
	window := max(recommender.Window, requested.Traits().MemoryWindow, inForce.Traits().MemoryWindow)
	// The fork is the point in the past from which the simulated sizes may differ from the real ones, with the usage around it. window is
	// how far before that point the policies look back.
	fork, err := whatif.ReadFork(ctx, s.tables, service, h.History, cmp.Or(request.GetPeriod().AsDuration(), recommender.Window), window)
	if err != nil {
		return nil, err
	}
	simulated, err := whatif.Simulate(ctx, fork, *requested)
	if err != nil {
		return nil, err
	}
	q := query{start: fork.At, end: h.Now, points: maxPoints}
	response := &tidemarkv1.SimulateResponse{
		Sizes: thinSizes(q, sizePoints(q, simulated.Track.Changes, nil)), StartTime: timestamppb.New(q.start), EndTime: timestamppb.New(q.end),
		Simulated: scoreToAPI(simulated), Actual: scoreToAPI(fork.Actual()),
	}
	// The first size is the one in force at the start, and may be dated earlier.
	response.Sizes[0].ChangeTime = response.GetStartTime()
	if baseline, err := whatif.Simulate(ctx, fork, *inForce); err == nil {
		response.Baseline = scoreToAPI(baseline)
	} else if !errors.Is(err, whatif.ErrCannotSimulate) {
		return nil, err
	}
	return response, nil
}

// requestedPolicy returns the service's policy in the request's policy file. Without a file, it returns the policy in force, with the
// requested profile, if any. A profile is a named sizing rule, such as "lean".
func requestedPolicy(request *tidemarkv1.SimulateRequest, h *model.History, inForce recommender.Policy, defaultMode recommender.Mode) (*recommender.Policy, error) {
	if file, ok := request.GetPolicy().(*tidemarkv1.SimulateRequest_PolicyFile); ok {
		set, err := api.ParsePolicy("policy_file", []byte(file.PolicyFile), defaultMode)
		if err != nil {
			return nil, err
		}
		return evaluation.PolicyFor(set, request.GetService(), h.Workload, h.Labels), nil
	}
	if profile := request.GetProfile(); slices.Contains(whatif.Profiles(), profile) {
		inForce.Rule = policy.Profile(profile)
	} else if profile != "" {
		return nil, api.FieldError("profile", fmt.Sprintf("%q is not one of %s", profile, strings.Join(whatif.Profiles(), ", ")))
	}
	return &inForce, nil
}

// scoreToAPI converts a result, and counts its resizes as the changes of the CPU or memory request.
func scoreToAPI(result backtest.ServiceResult) *tidemarkv1.Score {
	var requests []size.Size // without replicas, which an autoscaler may change all the time
	for _, change := range result.Track.Changes {
		if change.Size.Replicas > 0 { // Otherwise the service was stopped.
			change.Size.Replicas = 0
			requests = append(requests, change.Size)
		}
	}
	return &tidemarkv1.Score{
		CpuIdleShare: result.CPUSlack, MemoryIdleShare: result.MemorySlack,
		CpuShortMinutesPerDay: result.CPUShortMinutes, MemoryShortMinutesPerDay: result.MemoryShortMinutes,
		OomKills: int32(result.Kills), Resizes: int32(max(0, len(slices.Compact(requests))-1)),
	}
}
