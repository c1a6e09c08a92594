package access

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/stretchr/testify/require"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
)

// web is a client of the HTTP port.
type web struct {
	t           *testing.T
	base, token string
	transport   *http.Transport
}

func newWeb(t *testing.T, base, token string) *web {
	w := &web{t: t, base: base, token: token, transport: &http.Transport{}}
	t.Cleanup(w.transport.CloseIdleConnections)
	return w
}

func (l *lab) web(caller string) *web { return newWeb(l.t, "http://"+l.HTTPAddr, caller) }

type reply struct {
	code   int
	header http.Header
	body   *bufio.Reader
}

// open sends a request such as "GET /v1/status", with headers such as "Host: localhost".
func (w *web) open(route, body string, headers ...string) (reply, error) {
	method, path, _ := strings.Cut(route, " ")
	request := must(http.NewRequestWithContext(w.t.Context(), method, w.base+path, strings.NewReader(body)))
	if w.token != "" {
		request.Header.Set("Authorization", "Bearer "+w.token)
	}
	if body != "" {
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded") // as curl -d does
	}
	for _, header := range headers {
		if name, value, ok := strings.Cut(header, ": "); ok {
			request.Header.Set(name, value)
		}
	}
	request.Host = cmp.Or(request.Header.Get("Host"), request.Host)
	response, err := w.transport.RoundTrip(request)
	if err != nil {
		return reply{}, err
	}
	w.t.Cleanup(func() { _ = response.Body.Close() })
	return reply{response.StatusCode, response.Header, bufio.NewReader(response.Body)}, nil
}

// expect checks the status of a response and returns its body.
func (w *web) expect(code int, route, body string, headers ...string) string {
	w.t.Helper()
	response, err := w.open(route, body, headers...)
	require.NoError(w.t, err, route)
	text := response.readUntil(w.t, `"synced"`)
	require.Equal(w.t, code, response.code, "%s %v: %s", route, headers, text)
	return text
}

// readUntil reads up to the first line that contains the mark, or to the end.
func (r reply) readUntil(t *testing.T, mark string) (text string) {
	t.Helper()
	if r.header.Get("Content-Type") != "application/x-ndjson" {
		return string(must(io.ReadAll(r.body)))
	}
	for !strings.Contains(text, mark) {
		line, err := r.body.ReadString('\n')
		require.NoError(t, err, text)
		text += line
	}
	return text
}

func TestEveryRPCHasARouteThatAnswersAsGRPCDoes(t *testing.T) {
	l := start(t, "viewer viewer", "source source", "agent agent", "shop operator tenants=shop", "bank operator tenants=bank")
	l.add("shop/db", "bank/db")
	var document struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	require.NoError(t, json.Unmarshal([]byte(l.web("").expect(200, "GET /openapi.json", "")), &document))
	routes := map[string]string{}
	for path, operations := range document.Paths {
		for method, operation := range operations {
			routes[operation.OperationID] = strings.ToUpper(method) + " " + path
		}
	}
	changing := []string{"GetStatus", "ListQueueItems", "GetHistory", "ListResizes", "GetSavings", "Simulate", "WatchRecommendations"} // with the time

	for _, caller := range []string{"unknown", "viewer", "source", "agent", "shop", "bank", "admin"} {
		conn, client := l.Dial(t, tidemark.WithToken(caller)), l.web(caller)
		for _, path := range slices.Sorted(maps.Keys(allMethods())) {
			method := allMethods()[path]
			name := string(method.Name())
			require.Contains(t, routes, name, "add it to routes.yaml")
			reads := method.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
			require.Equal(t, reads, strings.HasPrefix(routes[name], "GET "), "%s: GET is for calls without side effects", name)
			service, request, body := "shop/none", "{}", ""
			if reads {
				service = "shop/db"
			}
			if method.Input().Fields().ByName("service") != nil {
				request = fmt.Sprintf(`{"service": %q}`, service)
			}
			if strings.HasPrefix(routes[name], "POST ") {
				body = request
			}
			route := strings.Replace(routes[name], "{service}", service, 1)

			before, err := call(t, conn, path, request)
			got := client.expect(runtime.HTTPStatusFromCode(status.Code(err)), route, body)
			if err != nil {
				refusal := &statuspb.Status{}
				require.NoError(t, protojson.Unmarshal([]byte(got), refusal), got)
				require.Equal(t, status.Convert(err).Proto().String(), refusal.String(), "%s: %s", caller, route)
			} else if !slices.Contains(changing, name) {
				got = strings.Join(strings.Fields(got), "")
				// The server may evaluate in between, and the change_time of a size moves during its first second.
				for deadline := time.Now().Add(time.Minute); got != before && time.Now().Before(deadline); {
					before = must(call(t, conn, path, request))
					got = strings.Join(strings.Fields(client.expect(200, route, body)), "")
				}
				require.Equal(t, before, got, "%s: %s", caller, route)
			}
			if caller == "shop" {
				require.NotContains(t, got, "bank", route)
			}
		}
	}
	require.JSONEq(t, `{"name": "shop", "role": "operator", "scopes": ["shop"]}`, l.web("shop").expect(200, "GET /v1/caller", ""))

	export := routes["ExportServices"]
	l.web("").expect(401, export, "")
	require.Regexp(t, `^.*\nshop/db,.*\n$`, l.web("shop").expect(200, export, ""))
	require.Regexp(t, `^.*\nbank/db,.*\n$`, l.web("admin").expect(200, export+"?query=bank", ""))
}

func TestServicesOfAnyNameAreWrittenAndReadOverHTTP(t *testing.T) {
	client := start(t).web("admin")
	for _, name := range []string{"db", "a/b/c", "a/b:watch", "a/:watch", "a//b/", "../../metrics", "é/50% ?#+", "a%2Fb"} {
		service := fmt.Sprintf(`"service":%q`, name)
		require.Equal(t, "{}\n", client.expect(200, "POST /v1/sizes",
			`{"allocations": [{`+service+`, "size": {"cpu_millis": 500, "memoryBytes": 1073741824, "replicas": 1}}]}`))
		require.Equal(t, "{}\n", client.expect(200, "POST /v1/samples",
			"\uFEFF"+`{"samples": [{`+service+`, "metric": "cpu_usage_cores", "value": 1}]}`))
		for _, escaped := range []string{(&url.URL{Path: name}).EscapedPath(), strings.ReplaceAll(url.PathEscape(name), ":", "%3A")} {
			require.Contains(t, client.expect(200, "GET /v1/recommendations/"+escaped, ""), service)
		}
		client.expect(200, "DELETE /v1/services/"+url.PathEscape(name), "")
	}
}

func TestMistakenRequestsSayWhatIsWrong(t *testing.T) {
	client := start(t).web("admin")
	for _, test := range []struct {
		route, body, header string
		code                int
		want                string
	}{
		{"GET /v1/services?filter.label_selector=a&pageSize=1&order=2&direction=DIRECTION_UP&period=48h", "", "", 200, "{"},
		{"GET /v1/recommendations?filter.service=a", "", "", 400, "takes filter.services, "},
		{"GET /v1/recommendations:watch?filter.labelSelector=(", "", "", 400, "label_selector"},
		{"GET /v1/services.csv?q=a", "", "", 400, "unknown query parameter"},
		{"GET /v1/services.csv?reverse=maybe", "", "", 400, "reverse"},
		{"GET /v1/status?a", "", "", 400, "takes none"},
		{"GET /v1/services?direction=up", "", "", 400, "DIRECTION_UP"},
		{"GET /v1/services?pageSize=many", "", "", 400, "INVALID_ARGUMENT"},
		{"GET /v1/services?pageSize=1&page_size=2", "", "", 400, "also given"},
		{"GET /v1/services?query=%ff", "", "", 400, "UTF-8"},
		{"GET /v1/services?query=50%", "", "", 400, "escape"},
		{"GET /v1/recommendations/%ff", "", "", 400, "UTF-8"},
		{"GET /v1/services", "{}", "", 400, "takes no body"},
		{"DELETE /v1/services/a?service=b", "", "", 400, "unknown query parameter"},
		{"GET /v1/nothing", "", "", 404, "/openapi.json"},
		{"POST /v1/status", "{}", "", 405, "no route POST"},
		{"POST /v1/services/a", "{}", "X-HTTP-Method-Override: DELETE", 405, "no route POST"},
		{"POST /v1/evaluations?preview=true", `{"service": "a"}`, "", 400, "JSON body"},
		{"POST /v1/samples", `{"sample": []}`, "", 400, `unknown field \"sample\"`},
		{"POST /v1/samples", "{}\n{}", "", 400, "line 2"},
		{"POST /v1/samples", "", "", 400, "JSON object"},
		{"POST /v1/samples", "service=a", "", 400, "JSON object"},
		{"POST /v1/samples", "{}", "Content-Encoding: gzip", 415, "plain JSON"},
		{"POST /v1/samples", `{"samples": [` + strings.Repeat("{},", 500_001) + "{}]}", "", 413, "smaller batches"},
		{"POST /v1/samples", "not JSON", "Authorization: Bearer unknown", 401, "unknown token"},
		{"GET /v1/status", "", "Authorization: Bearer “admin”", 401, "ASCII"},
		{"GET /v1/status", "", "X-Forwarded-Host: bücher.example", 200, "{"},
		{"GET /v1/status", "", "Grpc-Metadata-Tidemark-Scope: other", 200, "{"},
	} {
		require.Contains(t, client.expect(test.code, test.route, test.body, test.header), test.want, test.route)
	}
}

func TestWatchOverHTTPSendsChangesAndEndsCleanly(t *testing.T) {
	const route = "GET /v1/recommendations:watch?changes_only=true"
	l := start(t, "ann viewer")
	l.add("shop/old")
	revoked, stopped := must(l.web("ann").open(route, "")), must(l.web("admin").open(route+"&resume_token=invalid", ""))
	for name, want := range map[string]string{"X-Accel-Buffering": "no", "Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"} {
		require.Equal(t, want, revoked.header.Get(name))
	}
	var first struct {
		Result struct{ Synced struct{ ResumeToken string } }
	}
	require.NoError(t, json.Unmarshal([]byte(stopped.readUntil(t, "synced")), &first), "no snapshot comes first")
	l.add("shop/new")
	require.Regexp(t, `^{"result":{"synced"`, revoked.readUntil(t, "shop/new"))
	require.Contains(t, l.web("ann").expect(200, route+"&resume_token="+url.QueryEscape(first.Result.Synced.ResumeToken), ""), "shop/new")

	writeTokens(t, l.tokens)
	require.Eventually(t, func() bool { return must(l.web("ann").open("GET /v1/caller", "")).code == 401 }, timeout, tick)
	l.add("shop/secret")
	rest := string(must(io.ReadAll(revoked.body)))
	require.Contains(t, rest, `{"error":{"code":16,`)
	require.NotContains(t, rest, "secret")

	l.Stop()
	require.Contains(t, string(must(io.ReadAll(stopped.body))), `{"error":{"code":14,"message":"the server is stopping`)
}
