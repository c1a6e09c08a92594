// Package auth says who may call what.
package auth

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/auth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/tokens"
)

// right says who may call a method.
type right struct {
	roles  []tokens.Role
	scopes scopes
}

// scopes says whether a method may be called with a token that is limited to some tenants. A tenant is the first part of a service's name,
// as in "shop/web", and the tenants of a token are its scope.
type scopes int

const (
	unscopedOnly scopes = iota // tokens with tenants are refused
	anyScope                   // the handler itself hides other tenants, or has no data of tenants
)

// rights lists who may call what. A method that is missing may be called by nobody. Health needs no token. A source reports usage and
// sizes, an agent applies recommendations, and an operator is a person who may change anything. tokens.Roles stands for all roles.
var rights = map[string]right{
	tidemarkv1.RecommendationService_Enqueue_FullMethodName:              {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.RecommendationService_BatchEnqueue_FullMethodName:         {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.RecommendationService_Evaluate_FullMethodName:             {tokens.Roles, anyScope}, // the result does not depend on the caller
	tidemarkv1.RecommendationService_GetRecommendation_FullMethodName:    {tokens.Roles, anyScope},
	tidemarkv1.RecommendationService_ListRecommendations_FullMethodName:  {tokens.Roles, anyScope},
	tidemarkv1.RecommendationService_WatchRecommendations_FullMethodName: {tokens.Roles, anyScope},
	tidemarkv1.RecommendationService_GetSavings_FullMethodName:           {tokens.Roles, anyScope},
	tidemarkv1.RecommendationService_ReportScaling_FullMethodName:        {[]tokens.Role{tokens.Agent, tokens.Operator}, anyScope},
	tidemarkv1.RecommendationService_DeleteService_FullMethodName:        {[]tokens.Role{tokens.Operator}, anyScope},
	tidemarkv1.QueueService_GetStatus_FullMethodName:                     {tokens.Roles, anyScope},
	tidemarkv1.QueueService_ListQueueItems_FullMethodName:                {tokens.Roles, anyScope},
	tidemarkv1.RunService_ReportRun_FullMethodName:                       {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.RunService_ListRuns_FullMethodName:                        {tokens.Roles, anyScope},
	tidemarkv1.IngestService_WriteSamples_FullMethodName:                 {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.IngestService_WriteUsage_FullMethodName:                   {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.IngestService_WriteSizes_FullMethodName:                   {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.IngestService_ListSizes_FullMethodName:                    {tokens.Roles, anyScope},
	tidemarkv1.IngestService_FindNodeLabels_FullMethodName:               {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.IngestService_ReportComponent_FullMethodName:              {[]tokens.Role{tokens.Source, tokens.Agent, tokens.Operator}, anyScope},
	tidemarkv1.SignalService_DiscardSignals_FullMethodName:               {[]tokens.Role{tokens.Operator}, anyScope},
	tidemarkv1.OverrideService_Hold_FullMethodName:                       {[]tokens.Role{tokens.Operator}, anyScope},
	tidemarkv1.OverrideService_Pin_FullMethodName:                        {[]tokens.Role{tokens.Operator}, anyScope},
	tidemarkv1.OverrideService_Undo_FullMethodName:                       {[]tokens.Role{tokens.Operator}, anyScope},
	tidemarkv1.OverrideService_Release_FullMethodName:                    {[]tokens.Role{tokens.Operator}, anyScope},
	tidemarkv1.OverrideService_ListOverrides_FullMethodName:              {tokens.Roles, anyScope},
	tidemarkv1.PolicyService_GetPolicy_FullMethodName:                    {tokens.Roles, unscopedOnly},
	tidemarkv1.PolicyService_GetServicePolicy_FullMethodName:             {tokens.Roles, anyScope},
	tidemarkv1.FleetService_SearchServices_FullMethodName:                {tokens.Roles, anyScope},
	tidemarkv1.FleetService_ListTenants_FullMethodName:                   {tokens.Roles, anyScope},
	tidemarkv1.AlertService_ListAlerts_FullMethodName:                    {tokens.Roles, anyScope},
	tidemarkv1.HistoryService_GetHistory_FullMethodName:                  {tokens.Roles, anyScope},
	tidemarkv1.HistoryService_ListChanges_FullMethodName:                 {tokens.Roles, anyScope},
	tidemarkv1.ResizeService_ListResizes_FullMethodName:                  {tokens.Roles, anyScope},
	tidemarkv1.HistoryService_Simulate_FullMethodName:                    {tokens.Roles, anyScope},
	tidemarkv1.OverviewService_ListTotals_FullMethodName:                 {tokens.Roles, anyScope},
	tidemarkv1.OverviewService_ListPolicies_FullMethodName:               {tokens.Roles, anyScope},
	tidemarkv1.OverviewService_DiffPolicy_FullMethodName:                 {tokens.Roles, unscopedOnly},
	tidemarkv1.PoolService_WriteNodes_FullMethodName:                     {[]tokens.Role{tokens.Source, tokens.Operator}, anyScope},
	tidemarkv1.PoolService_ListPools_FullMethodName:                      {tokens.Roles, unscopedOnly},
	tidemarkv1.PoolService_ListPoolHours_FullMethodName:                  {tokens.Roles, unscopedOnly},
	tidemarkv1.CallerService_GetCaller_FullMethodName:                    {tokens.Roles, anyScope},
	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":          {tokens.Roles, anyScope},
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo":     {tokens.Roles, anyScope},
}

const healthPrefix = "/grpc.health.v1.Health/"

// changes are the methods whose calls are logged with the caller's name, because they change something.
var changes = []string{
	tidemarkv1.RecommendationService_ReportScaling_FullMethodName,
	tidemarkv1.RecommendationService_DeleteService_FullMethodName,
	tidemarkv1.SignalService_DiscardSignals_FullMethodName,
	tidemarkv1.OverrideService_Hold_FullMethodName,
	tidemarkv1.OverrideService_Pin_FullMethodName,
	tidemarkv1.OverrideService_Undo_FullMethodName,
	tidemarkv1.OverrideService_Release_FullMethodName,
}

// scopeHeader records the scope, which is the token's set of tenants, with which a call began. It is forwarded to the leader. A caller
// gains nothing by setting it, as it can only make a call fail.
const scopeHeader = "tidemark-scope"

type callerKey struct{}

// CallerService tells callers who they are.
type CallerService struct {
	tidemarkv1.UnimplementedCallerServiceServer
}

// GetCaller returns the name, role and tenants with which the call was authorized.
func (CallerService) GetCaller(ctx context.Context, _ *tidemarkv1.GetCallerRequest) (*tidemarkv1.GetCallerResponse, error) {
	who, _ := ctx.Value(callerKey{}).(tokens.Caller)
	return &tidemarkv1.GetCallerResponse{Name: who.Name, Role: string(who.Role), Scopes: who.Scope.Tenants()}, nil
}

// ByToken returns an auth.AuthFunc of go-grpc-middleware that checks the bearer token of each call.
func ByToken(callers *tokens.Callers) auth.AuthFunc {
	return func(ctx context.Context) (context.Context, error) {
		method, _ := grpc.Method(ctx)
		if strings.HasPrefix(method, healthPrefix) {
			return ctx, nil
		}
		token, err := auth.AuthFromMD(ctx, "bearer")
		if err != nil {
			return nil, api.Error(codes.Unauthenticated, tidemarkv1.ErrorReason_ERROR_REASON_UNAUTHENTICATED,
				"send a token in the metadata or HTTP header: authorization: Bearer TOKEN")
		}
		who, known := callers.Find(token)
		if !known {
			return nil, api.Error(codes.Unauthenticated, tidemarkv1.ErrorReason_ERROR_REASON_UNAUTHENTICATED,
				"unknown token: it has no valid line in the server's --tokens file")
		}
		return authorize(scope.WithToken(ctx, who.Name), who)
	}
}

// As returns an auth.AuthFunc that gives a role to every call, without a token.
func As(name string, role tokens.Role) auth.AuthFunc {
	return func(ctx context.Context) (context.Context, error) {
		return authorize(ctx, tokens.Caller{Name: name, Role: role})
	}
}

// authorize checks the caller's rights for the method of the call, and returns a context with the caller and its scope.
func authorize(ctx context.Context, who tokens.Caller) (context.Context, error) {
	method, _ := grpc.Method(ctx)
	switch right := rights[method]; {
	case strings.HasPrefix(method, healthPrefix):
		return ctx, nil
	case !slices.Contains(right.roles, who.Role):
		return nil, api.Error(codes.PermissionDenied, tidemarkv1.ErrorReason_ERROR_REASON_PERMISSION_DENIED,
			fmt.Sprintf("%s has the role %s, which may not call %s", who.Name, who.Role, method))
	case who.Scope != nil && right.scopes != anyScope:
		return nil, api.Error(codes.PermissionDenied, tidemarkv1.ErrorReason_ERROR_REASON_PERMISSION_DENIED,
			fmt.Sprintf("%s is scoped to tenants, and %s needs a token for all tenants", who.Name, method))
	}
	ctx, err := pinScope(ctx, who.Scope)
	if err != nil {
		return nil, err
	}
	return context.WithValue(scope.NewContext(ctx, who.Scope), callerKey{}, who), nil
}

// pinScope records the scope in the call's metadata, and fails if another scope is recorded there already. That happens when the tokens
// were reloaded during a stream, or when the server that forwarded the call has other tenants for the token.
func pinScope(ctx context.Context, current *scope.Scope) (context.Context, error) {
	id := cmp.Or(current.ID(), "all")
	pinned := metadata.ValueFromIncomingContext(ctx, scopeHeader)
	if len(pinned) == 0 {
		header, _ := metadata.FromIncomingContext(ctx)
		return metadata.NewIncomingContext(ctx, metadata.Join(header, metadata.Pairs(scopeHeader, id))), nil
	}
	if pinned[0] != id {
		return nil, api.Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY,
			"the token's tenants have changed, or differ between the servers' --tokens files; try again")
	}
	return ctx, nil
}

// CheckStreams is the interceptor that authorizes a stream at its start, and again before each message that the server sends. A stream may
// stay open after its token was revoked.
func CheckStreams(authorize auth.AuthFunc) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		ctx, err := authorize(stream.Context())
		if err != nil {
			return err
		}
		return handler(server, &checkedStream{stream, ctx, authorize})
	}
}

type checkedStream struct {
	grpc.ServerStream
	ctx       context.Context
	authorize auth.AuthFunc
}

// Context implements grpc.ServerStream.
func (s *checkedStream) Context() context.Context { return s.ctx }

// SendMsg implements grpc.ServerStream.
func (s *checkedStream) SendMsg(message any) error {
	if _, err := s.authorize(s.Context()); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(message)
}

// LogChanges is the interceptor that writes a line for each call that changes something.
func LogChanges(log *slog.Logger) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		response, err := handler(ctx, request)
		// Agents send an invalid request to find out whether their role allows the call. That is not logged.
		if slices.Contains(changes, info.FullMethod) && status.Code(err) != codes.InvalidArgument {
			who, _ := ctx.Value(callerKey{}).(tokens.Caller)
			log.Info("write request", slices.Concat([]any{"method", info.FullMethod, "caller", who.Name}, subjectOf(request), []any{"code", status.Code(err)})...)
		}
		return response, err
	}
}

// subjectOf returns the attributes that say in the log what a request changes.
func subjectOf(request any) []any {
	switch r := request.(type) {
	case *tidemarkv1.DiscardSignalsRequest:
		end := cmp.Or(r.GetEndTime(), timestamppb.Now())
		return []any{"services", strings.Join(r.GetServices(), " "), "start", r.GetStartTime().AsTime(), "end", end.AsTime(), "dry_run", r.GetDryRun(), "usage", r.GetUsage()}
	case *tidemarkv1.ReleaseRequest:
		return []any{"services", r.GetServices(), "author", r.GetAuthor(), "dry_run", r.GetDryRun()}
	case interface {
		GetTerms() *tidemarkv1.OverrideTerms
	}:
		return []any{"services", r.GetTerms().GetServices(), "author", r.GetTerms().GetAuthor(), "dry_run", r.GetTerms().GetDryRun()}
	case interface{ GetService() string }:
		return []any{"service", r.GetService()}
	default:
		return nil
	}
}
