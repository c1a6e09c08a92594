package access

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

// call sends a request in JSON, and returns the response without spaces. It reads a watch until that is in sync.
func call(t *testing.T, conn *grpc.ClientConn, path, request string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	method := allMethods()[path]
	in, out := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
	require.NoError(t, protojson.Unmarshal([]byte(request), in))
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, path)
	require.NoError(t, err)
	require.NoError(t, stream.SendMsg(in))
	for response := ""; ; {
		if err := stream.RecvMsg(out); err != nil {
			return "", err
		}
		response += strings.Join(strings.Fields(protojson.Format(out)), "")
		if !method.IsStreamingServer() || strings.Contains(response, `"synced"`) {
			return response, nil
		}
	}
}

func TestWhoMayCallWhat(t *testing.T) {
	const all = "viewer source agent operator"
	allowed := map[string]string{
		"RecommendationService/Enqueue":              "source operator",
		"RecommendationService/BatchEnqueue":         "source operator",
		"RecommendationService/Evaluate":             all,
		"RecommendationService/GetRecommendation":    all,
		"RecommendationService/ListRecommendations":  all,
		"RecommendationService/WatchRecommendations": all,
		"RecommendationService/GetSavings":           all,
		"RecommendationService/ReportScaling":        "agent operator",
		"RecommendationService/DeleteService":        "operator",
		"SignalService/DiscardSignals":               "operator",
		"OverrideService/Hold":                       "operator",
		"OverrideService/Pin":                        "operator",
		"OverrideService/Undo":                       "operator",
		"OverrideService/Release":                    "operator",
		"OverrideService/ListOverrides":              all,
		"AlertService/ListAlerts":                    all,
		"CallerService/GetCaller":                    all,
		"FleetService/SearchServices":                all,
		"FleetService/ListTenants":                   all,
		"HistoryService/GetHistory":                  all,
		"HistoryService/ListChanges":                 all,
		"ResizeService/ListResizes":                  all,
		"HistoryService/Simulate":                    all,
		"PolicyService/GetServicePolicy":             all,
		"QueueService/GetStatus":                     all,
		"QueueService/ListQueueItems":                all,
		"RunService/ReportRun":                       "source operator",
		"RunService/ListRuns":                        all,
		"IngestService/WriteSamples":                 "source operator",
		"IngestService/WriteUsage":                   "source operator",
		"IngestService/WriteSizes":                   "source operator",
		"IngestService/ListSizes":                    all,
		"IngestService/FindNodeLabels":               "source operator",
		"IngestService/ReportComponent":              "source agent operator",
		"OverviewService/ListTotals":                 all,
		"OverviewService/ListPolicies":               all,
		"OverviewService/DiffPolicy":                 all,
		"PoolService/WriteNodes":                     "source operator",
		"PoolService/ListPools":                      all,
		"PoolService/ListPoolHours":                  all,
		"PolicyService/GetPolicy":                    all,
	}
	l := start(t, "viewer viewer", "source source", "agent agent", "operator operator")
	local, err := l.Server.DialLocal()
	require.NoError(t, err)
	defer local.Close()
	roles := map[*grpc.ClientConn]string{local: "source", l.Dial(t): "", l.Dial(t, tidemark.WithToken("unknown")): ""}
	for role := range strings.FieldsSeq(all) {
		roles[l.Dial(t, tidemark.WithToken(role))] = role
	}
	for path := range allMethods() {
		may, listed := allowed[strings.TrimPrefix(path, "/tidemark.v1.")]
		require.True(t, listed, "say here who may call %s", path)
		for conn, role := range roles {
			want := []codes.Code{codes.PermissionDenied}
			if role == "" {
				want = []codes.Code{codes.Unauthenticated}
			} else if strings.Contains(may, role) {
				want = []codes.Code{codes.OK, codes.InvalidArgument}
			}
			_, err := call(t, conn, path, "{}")
			require.Contains(t, want, status.Code(err), "%q calls %s: %v", role, path, err)
		}
	}
	require.Len(t, allMethods(), len(allowed))
}

func TestGetPolicyReturnsTheFileInForce(t *testing.T) {
	file := filepath.Join(t.TempDir(), "policies.yaml")
	replaceFile(t, file, []byte("hold: true\n"))
	s := stacktest.Start(t, server.Config{Policy: file})
	replaceFile(t, file, []byte("hold: [\n"))
	response, err := tidemarkv1.NewPolicyServiceClient(s.Dial(t)).GetPolicy(t.Context(), &tidemarkv1.GetPolicyRequest{})
	require.NoError(t, err)
	require.Equal(t, "hold: true\n", string(response.GetContent()))
}
