// Package auth says who may call what.
package auth

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/auth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/api"
)

// Role says what a caller may do.
type Role string

// The roles.
const (
	Viewer   Role = "viewer"   // may read
	Source   Role = "source"   // may read, write samples and sizes, and ask for evaluations
	Agent    Role = "agent"    // may read, and report what it did
	Operator Role = "operator" // may call everything
)

// Roles lists all roles.
var Roles = []Role{Viewer, Source, Agent, Operator}

// rights lists who may call what. A method that is missing may be called by nobody. Health needs no token.
var rights = map[string][]Role{
	tidemarkv1.RecommendationService_Enqueue_FullMethodName:              {Source, Operator},
	tidemarkv1.RecommendationService_BatchEnqueue_FullMethodName:         {Source, Operator},
	tidemarkv1.RecommendationService_Evaluate_FullMethodName:             Roles, // it comes to the same answer for everybody
	tidemarkv1.RecommendationService_GetRecommendation_FullMethodName:    Roles,
	tidemarkv1.RecommendationService_ListRecommendations_FullMethodName:  Roles,
	tidemarkv1.RecommendationService_WatchRecommendations_FullMethodName: Roles,
	tidemarkv1.RecommendationService_GetSavings_FullMethodName:           Roles,
	tidemarkv1.RecommendationService_ReportScaling_FullMethodName:        {Agent, Operator},
	tidemarkv1.RecommendationService_DeleteService_FullMethodName:        {Operator},
	tidemarkv1.QueueService_GetStatus_FullMethodName:                     Roles,
	tidemarkv1.QueueService_ListQueueItems_FullMethodName:                Roles,
	tidemarkv1.RunService_ReportRun_FullMethodName:                       {Source, Operator},
	tidemarkv1.RunService_ListRuns_FullMethodName:                        Roles,
	tidemarkv1.IngestService_WriteSamples_FullMethodName:                 {Source, Operator},
	tidemarkv1.IngestService_WriteUsage_FullMethodName:                   {Source, Operator},
	tidemarkv1.IngestService_WriteSizes_FullMethodName:                   {Source, Operator},
	tidemarkv1.IngestService_ListSizes_FullMethodName:                    Roles,
	tidemarkv1.IngestService_ReportComponent_FullMethodName:              {Source, Agent, Operator},
	tidemarkv1.PolicyService_GetPolicy_FullMethodName:                    Roles,
	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":          Roles,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo":     Roles,
}

const healthPrefix = "/grpc.health.v1.Health/"

// changes are the calls that leave a line in the log, with the caller's name.
var changes = []string{
	tidemarkv1.RecommendationService_ReportScaling_FullMethodName,
	tidemarkv1.RecommendationService_DeleteService_FullMethodName,
}

// Callers holds those who may call, by the hashes of their tokens.
type Callers struct {
	path    string
	callers atomic.Pointer[map[[sha256.Size]byte]caller]
}

type caller struct {
	name string
	role Role
}

// Load reads a file of callers. Each line has a name, a role and the SHA-256 of a token in hexadecimal.
func Load(path string) (*Callers, error) {
	c := &Callers{path: path}
	return c, c.Reload()
}

// Reload reads the file again. If it has an error, the callers stay as they were.
func (c *Callers) Reload() error {
	data, err := os.ReadFile(c.path)
	if err != nil {
		return fmt.Errorf("--tokens: %w", err)
	}
	callers := map[[sha256.Size]byte]caller{}
	for i, line := range strings.Split(string(data), "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		if len(fields) != 3 {
			return fmt.Errorf("%s:%d: write a name, a role and the hash of a token, as `tidemark token` prints them", c.path, i+1)
		}
		if !slices.Contains(Roles, Role(fields[1])) {
			return fmt.Errorf("%s:%d: there is no role %q: write one of %q", c.path, i+1, fields[1], Roles)
		}
		hash, err := hex.DecodeString(fields[2])
		if err != nil || len(hash) != sha256.Size {
			return fmt.Errorf("%s:%d: %q is no SHA-256 in hexadecimal: `tidemark token` prints one", c.path, i+1, fields[2])
		}
		callers[[sha256.Size]byte(hash)] = caller{fields[0], Role(fields[1])}
	}
	if len(callers) == 0 {
		return fmt.Errorf("%s: names nobody who may call", c.path)
	}
	c.callers.Store(&callers)
	return nil
}

type callerKey struct{}

// Authorize checks the bearer token of a call. It is an auth.AuthFunc of go-grpc-middleware.
func (c *Callers) Authorize(ctx context.Context) (context.Context, error) {
	method, _ := grpc.Method(ctx)
	if strings.HasPrefix(method, healthPrefix) {
		return ctx, nil
	}
	token, err := auth.AuthFromMD(ctx, "bearer")
	if err != nil {
		return nil, api.Error(codes.Unauthenticated, tidemarkv1.ErrorReason_ERROR_REASON_UNAUTHENTICATED,
			"send a token in the metadata: authorization: Bearer TOKEN")
	}
	who, known := (*c.callers.Load())[sha256.Sum256([]byte(token))]
	if !known {
		return nil, api.Error(codes.Unauthenticated, tidemarkv1.ErrorReason_ERROR_REASON_UNAUTHENTICATED,
			"the token is not known")
	}
	return who.authorize(ctx)
}

// As returns an auth.AuthFunc that gives a role to every call, without a token.
func As(name string, role Role) auth.AuthFunc { return caller{name, role}.authorize }

func (who caller) authorize(ctx context.Context) (context.Context, error) {
	method, _ := grpc.Method(ctx)
	if !slices.Contains(rights[method], who.role) && !strings.HasPrefix(method, healthPrefix) {
		return nil, api.Error(codes.PermissionDenied, tidemarkv1.ErrorReason_ERROR_REASON_PERMISSION_DENIED,
			fmt.Sprintf("%s has the role %s, which may not call %s", who.name, who.role, method))
	}
	return context.WithValue(ctx, callerKey{}, who.name), nil
}

// CheckStreams is the interceptor that asks whether a stream is allowed, and again before each message: it may outlive its token.
func CheckStreams(authorize auth.AuthFunc) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		if _, err := authorize(stream.Context()); err != nil {
			return err
		}
		return handler(server, &checkedStream{stream, authorize})
	}
}

type checkedStream struct {
	grpc.ServerStream
	authorize auth.AuthFunc
}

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
		if slices.Contains(changes, info.FullMethod) && status.Code(err) != codes.InvalidArgument { // agents check their role that way
			name, _ := ctx.Value(callerKey{}).(string)
			service := ""
			if named, ok := request.(interface{ GetService() string }); ok {
				service = named.GetService()
			}
			log.Info("a call changed something", "method", info.FullMethod, "caller", name, "service", service, "code", status.Code(err))
		}
		return response, err
	}
}
