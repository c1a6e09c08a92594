package gateway

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/grpc-ecosystem/grpc-gateway/v2/utilities"
	"github.com/klauspost/compress/gzhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	generated "github.com/tidemark-project/tidemark/server/internal/gateway/generated"
)

const (
	searchPath = "/v1/services"
	csvPath    = "/v1/services.csv"
)

// jsonAPI serves the paths under /v1/.
type jsonAPI struct {
	backend grpc.ClientConnInterface
	mux     *runtime.ServeMux
	queries map[string]protoreflect.MethodDescriptor // the RPCs that take their fields from the URL, by "METHOD pattern"
}

func newAPI(ctx context.Context, conn grpc.ClientConnInterface) (*jsonAPI, error) {
	queries, err := queryRoutes()
	if err != nil {
		return nil, err
	}
	conn = earlyErrorConn{conn}
	a := &jsonAPI{backend: conn, queries: queries}
	// No other header passes between HTTP and gRPC, so that a caller cannot set the server's internal metadata.
	none := func(string) (string, bool) { return "", false }
	a.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, &codec{}),
		runtime.WithIncomingHeaderMatcher(none), // Authorization is always passed on
		runtime.WithOutgoingHeaderMatcher(none),
		runtime.WithOutgoingTrailerMatcher(none),
		runtime.WithDisablePathLengthFallback(), // also disables X-HTTP-Method-Override
		runtime.WithUnescapingMode(runtime.UnescapingModeAllCharacters),
		runtime.WithMiddlewares(a.wrapRoute),
		runtime.WithErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, err error) {
			writeError(w, err)
		}),
		runtime.WithRoutingErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, code int) {
			writeError(w, noRoute(r, code))
		}),
	)
	return a, errors.Join(
		generated.RegisterCallerServiceHandlerClient(ctx, a.mux, tidemarkv1.NewCallerServiceClient(conn)),
		generated.RegisterFleetServiceHandlerClient(ctx, a.mux, tidemarkv1.NewFleetServiceClient(conn)),
		generated.RegisterAlertServiceHandlerClient(ctx, a.mux, tidemarkv1.NewAlertServiceClient(conn)),
		generated.RegisterHistoryServiceHandlerClient(ctx, a.mux, tidemarkv1.NewHistoryServiceClient(conn)),
		generated.RegisterResizeServiceHandlerClient(ctx, a.mux, tidemarkv1.NewResizeServiceClient(conn)),
		generated.RegisterIngestServiceHandlerClient(ctx, a.mux, tidemarkv1.NewIngestServiceClient(conn)),
		generated.RegisterPolicyServiceHandlerClient(ctx, a.mux, tidemarkv1.NewPolicyServiceClient(conn)),
		generated.RegisterQueueServiceHandlerClient(ctx, a.mux, tidemarkv1.NewQueueServiceClient(conn)),
		generated.RegisterRecommendationServiceHandlerClient(ctx, a.mux, tidemarkv1.NewRecommendationServiceClient(conn)),
		generated.RegisterRunServiceHandlerClient(ctx, a.mux, tidemarkv1.NewRunServiceClient(conn)),
		generated.RegisterSignalServiceHandlerClient(ctx, a.mux, tidemarkv1.NewSignalServiceClient(conn)),
		generated.RegisterOverviewServiceHandlerClient(ctx, a.mux, tidemarkv1.NewOverviewServiceClient(conn)),
		generated.RegisterOverrideServiceHandlerClient(ctx, a.mux, tidemarkv1.NewOverrideServiceClient(conn)),
		generated.RegisterPoolServiceHandlerClient(ctx, a.mux, tidemarkv1.NewPoolServiceClient(conn)),
		a.mux.HandlePath(http.MethodGet, csvPath, a.exportCSV),
		a.mux.HandlePath(http.MethodGet, alertMetricsPath, a.alertMetrics),
		a.mux.HandlePath(http.MethodGet, sizeMetricsPath, a.sizeMetrics),
	)
}

// ServeHTTP implements http.Handler.
func (a *jsonAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	r = r.Clone(ctx)
	// The mux would copy these to the metadata, whatever the header matcher says.
	r.Header.Del("X-Forwarded-For")
	r.Header.Del("X-Forwarded-Host")
	// grpc-gateway takes a trailing ":watch" in a path for a custom verb. Escape the colon after a slash, so that a service named
	// "a/:watch" can still be addressed.
	r.URL.RawPath = strings.ReplaceAll((&url.URL{Path: r.URL.Path}).EscapedPath(), "/:", "/%3A")
	controller := http.NewResponseController(w)
	_ = controller.SetWriteDeadline(time.Time{}) // a call may take as long as its client waits
	a.mux.ServeHTTP(&deadlineWriter{w, controller, cancel}, r)
}

// wrapRoute checks a request before the generated handler parses it, and compresses all responses but streams.
func (a *jsonAPI) wrapRoute(next runtime.HandlerFunc) runtime.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request, params map[string]string) {
		pattern, _ := runtime.HTTPPattern(r.Context())
		method := a.queries[r.Method+" "+pattern.String()]
		err := checkToken(r)
		if err == nil && method != nil {
			err = checkQuery(r, method.Input(), params)
		} else if err == nil { // The route takes its fields from the body.
			err = a.readBody(r)
		}
		switch {
		case err != nil:
			writeError(w, err)
		case method != nil && method.IsStreamingServer():
			w.Header().Set("X-Accel-Buffering", "no") // Otherwise nginx would buffer the stream.
			next(w, r, params)
		default:
			gzhttp.GzipHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next(w, r, params) }))(w, r)
		}
	}
}

// withToken returns the context for a call on behalf of a request.
func withToken(r *http.Request) context.Context {
	return metadata.AppendToOutgoingContext(r.Context(), "authorization", r.Header.Get("Authorization"))
}

func (a *jsonAPI) exportCSV(w http.ResponseWriter, r *http.Request, _ map[string]string) {
	request := &tidemarkv1.SearchServicesRequest{}
	if err := runtime.PopulateQueryParameters(request, r.URL.Query(), utilities.NewDoubleArray(nil)); err != nil {
		writeError(w, invalid("%v", err))
		return
	}
	file := &download{response: w}
	if err := fleetcsv.Export(withToken(r), file, tidemarkv1.NewFleetServiceClient(a.backend), request); err != nil {
		if file.started {
			panic(http.ErrAbortHandler) // breaks the connection, so that a partial file does not look complete
		}
		writeError(w, err)
	}
}

// download sets the headers of the CSV file at the first write. Until then, the response can still be an error.
type download struct {
	response http.ResponseWriter
	started  bool
}

func (d *download) Write(p []byte) (int, error) {
	if !d.started {
		d.started = true
		d.response.Header().Set("Content-Type", fleetcsv.ContentType)
		d.response.Header().Set("Content-Disposition", `attachment; filename="tidemark-services.csv"`)
	}
	return d.response.Write(p)
}

// deadlineWriter gives each write its own deadline, so that a response lasts as long as its client reads. A failed write
// cancels the call and is not reported, as grpc-gateway would print it to stderr for every client that leaves.
type deadlineWriter struct {
	http.ResponseWriter
	controller *http.ResponseController
	cancel     context.CancelFunc
}

func (w *deadlineWriter) Write(p []byte) (int, error) {
	_ = w.controller.SetWriteDeadline(time.Now().Add(transferTimeout))
	if _, err := w.ResponseWriter.Write(p); err != nil {
		w.cancel()
	}
	return len(p), nil
}

// Flush implements http.Flusher.
func (w *deadlineWriter) Flush() {
	if err := w.controller.Flush(); err != nil {
		w.cancel()
	}
}

// earlyErrorConn makes a stream that the server refuses return the same error response as any other call. Without it, grpc-gateway would
// wrap the status in {"error": …}.
type earlyErrorConn struct{ grpc.ClientConnInterface }

// NewStream implements grpc.ClientConnInterface.
func (c earlyErrorConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := c.ClientConnInterface.NewStream(ctx, desc, method, options...)
	return earlyErrorStream{stream}, err
}

type earlyErrorStream struct{ grpc.ClientStream }

// Header implements grpc.ClientStream. If the stream has ended without a header, gRPC reveals its error only to RecvMsg, so Header fetches
// and returns that error.
func (s earlyErrorStream) Header() (metadata.MD, error) {
	header, err := s.ClientStream.Header()
	if header == nil && err == nil {
		err = s.RecvMsg(&emptypb.Empty{})
	}
	return header, err
}
