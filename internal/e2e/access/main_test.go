//go:debug x509usefallbackroots=1

package access

import (
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

const timeout, tick = time.Minute, 20 * time.Millisecond

// publicCA stands for the CAs that the system trusts.
var publicCA = issue(nil)

func TestMain(m *testing.M) {
	roots := x509.NewCertPool()
	roots.AddCert(publicCA.Leaf)
	x509.SetFallbackRoots(roots)
	clickhousetest.Main(m, goleak.IgnoreTopFunction("internal/poll.runtime_pollWait")) // the API server ends with this process
}

// lab is a server whose tokens are the names of their callers.
type lab struct {
	*stacktest.Stack
	t      *testing.T
	tokens string
	admin  *tidemark.Client
}

func start(t *testing.T, callers ...string) *lab {
	t.Helper()
	l := &lab{t: t, tokens: filepath.Join(t.TempDir(), "tokens")}
	writeTokens(t, l.tokens, callers...)
	l.Stack = stacktest.Start(t, server.Config{Tokens: l.tokens})
	l.admin = l.as("admin")
	return l
}

// writeTokens takes the lines of a tokens file without their hashes, and adds the operator admin.
func writeTokens(t *testing.T, path string, callers ...string) {
	t.Helper()
	var content []byte
	for _, caller := range append(callers, "admin operator") {
		words := strings.Fields(caller)
		content = fmt.Appendf(content, "%s %s %x %s\n", words[0], words[1], sha256.Sum256([]byte(words[0])), strings.Join(words[2:], " "))
	}
	replaceFile(t, path, content)
}

func replaceFile(t *testing.T, path string, content []byte) {
	t.Helper()
	require.NoError(t, os.WriteFile(path+".new", content, 0o600))
	require.NoError(t, os.Rename(path+".new", path))
}

func (l *lab) as(caller string) *tidemark.Client {
	return tidemark.FromConn(l.Dial(l.t, tidemark.WithToken(caller)))
}

// add creates services and evaluates them.
func (l *lab) add(services ...string) {
	l.t.Helper()
	for _, service := range services {
		require.Empty(l.t, l.write(l.admin, allocation(service)))
		l.evaluate(service)
	}
}

func (l *lab) write(client *tidemark.Client, allocations ...*tidemarkv1.Allocation) []*tidemarkv1.Rejection {
	l.t.Helper()
	response, err := client.WriteSizes(l.t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: allocations})
	require.NoError(l.t, err)
	return response.GetRejections()
}

func (l *lab) evaluate(service string) *tidemarkv1.Recommendation {
	l.t.Helper()
	response, err := l.admin.Evaluate(l.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(l.t, err)
	return response.GetRecommendation()
}

// sizes reads all pages of sizes.
func (l *lab) sizes(client *tidemark.Client) (all []*tidemarkv1.Allocation) {
	l.t.Helper()
	request := &tidemarkv1.ListSizesRequest{}
	for {
		page, err := client.ListSizes(l.t.Context(), request)
		require.NoError(l.t, err)
		all = append(all, page.GetAllocations()...)
		request.PageToken = page.GetNextPageToken()
		if request.PageToken == "" {
			return all
		}
		require.Equal(l.t, all[len(all)-1].GetService(), request.PageToken, "a token names nothing new")
	}
}

func allocation(service string) *tidemarkv1.Allocation {
	return &tidemarkv1.Allocation{Service: service, Size: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}
}

func newRun(schedule, source string, slot time.Time) *tidemarkv1.Run {
	at := timestamppb.New(slot.Truncate(time.Second))
	return &tidemarkv1.Run{Schedule: schedule, Source: source, State: tidemarkv1.RunState_RUN_STATE_RUNNING, Slots: 1, SlotTime: at, LastSlotTime: at}
}

func names[T interface{ GetService() string }](items []T) (services []string) {
	for _, item := range items {
		services = append(services, item.GetService())
	}
	return services
}

func requireError(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	require.Equal(t, code, status.Code(err), err)
	require.ErrorContains(t, err, text)
}

// allMethods returns every RPC of the API by its path, including those of files that are added later.
func allMethods() map[string]protoreflect.MethodDescriptor {
	methods := map[string]protoreflect.MethodDescriptor{}
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if !strings.HasPrefix(string(file.Package()), "tidemark.") {
			continue
		}
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				methods[fmt.Sprintf("/%s/%s", service.FullName(), method.Name())] = method
			}
		}
	}
	return methods
}
