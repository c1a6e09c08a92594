package compat

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// call returns the status and the body of a response of the HTTP port. Of a watch it reads the first line.
func (s *site) call(method, path, body string) (status int, answer string) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.http+path, strings.NewReader(body))
	require.NoError(s.t, err)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	require.NoError(s.t, err)
	defer response.Body.Close()
	var content json.RawMessage
	if strings.HasSuffix(path, ":watch") {
		err = json.NewDecoder(response.Body).Decode(&content)
	} else {
		content, err = io.ReadAll(response.Body)
	}
	require.NoError(s.t, err)
	return response.StatusCode, string(content)
}

// mustCall returns the body of a successful response in one line.
func (s *site) mustCall(method, path, body string) string {
	s.t.Helper()
	status, answer := s.call(method, path, body)
	require.Equal(s.t, http.StatusOK, status, answer)
	require.NotContains(s.t, answer, `"index"`, "an item was rejected")
	return strings.Join(strings.Fields(answer), " ")
}

type route struct{ method, path string }

// routes returns the RPC behind each route in the OpenAPI description of a build.
func (b build) routes(t *testing.T) map[route]string {
	content, err := os.ReadFile(filepath.Join(b.sources, "server/internal/gateway/generated/api.swagger.json"))
	require.NoError(t, err)
	var description struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	require.NoError(t, json.Unmarshal(content, &description))
	routes := map[route]string{}
	for path, methods := range description.Paths {
		for method, operation := range methods {
			routes[route{strings.ToUpper(method), path}] = operation.OperationID
		}
	}
	return routes
}

// shape returns a fact with the path and the type of each value in a decoded JSON document. A field is named by its own key.
func shape(path, key string, value any) []string {
	facts := []string{fmt.Sprintf("`%s` is a %T, at %s", key, value, path)}
	switch value := value.(type) {
	case nil:
		return nil
	case map[string]any:
		for key, child := range value {
			facts = append(facts, shape(path+"."+key, key, child)...)
		}
	case []any:
		for _, child := range value {
			facts = append(facts, shape(path+"[]", key, child)...)
		}
	}
	return facts
}

// Both servers get the same requests. An empty body makes most writes fail, which shows that errors keep their status and form too.
func TestHTTPRoutesAnswerAsBefore(t *testing.T) {
	released, current := builds(t)
	routes := released.routes(t)
	require.Contains(t, routes, route{http.MethodGet, "/v1/status"})
	now := current.routes(t)
	var breaks []string
	for r, rpc := range routes {
		if now[r] != rpc {
			breaks = append(breaks, fmt.Sprintf("%s `%s` calls %s", r.method, r.path, rpc))
			delete(routes, r)
		}
	}
	assertAnnounced(t, breaks)
	for _, path := range []string{"/", "/healthz", "/readyz", "/metrics"} {
		routes[route{http.MethodGet, path}] = ""
	}

	answers := func(b build) (facts []string) {
		s := newSite(t)
		defer s.up(b).Stop()
		s.addService("prod/db")
		s.addSignal("prod/db", "memory_kill_bytes")
		s.await(raised, b, "get", "prod/db", "-o", "json")
		for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodDelete} {
			for r := range routes {
				if r.method != method {
					continue
				}
				status, answer := s.call(method, pathParameter.ReplaceAllString(r.path, "prod/db"), map[string]string{http.MethodPost: "{}"}[method])
				name := fmt.Sprintf("%s `%s` answers %d", method, r.path, status)
				facts = append(facts, name)
				// The rest of an answer depends on timing. `buf breaking` checks all fields.
				var document any
				if json.Unmarshal([]byte(answer), &document) == nil && (status != http.StatusOK || strings.HasPrefix(r.path, "/v1/recommendations/")) {
					facts = append(facts, shape(name+": ", r.path, document)...)
				}
			}
		}
		return facts
	}
	before := answers(released)
	require.Contains(t, strings.Join(before, "\n"), ".target.memoryBytes")
	assertKept(t, before, answers(current))
}

var pathParameter = regexp.MustCompile(`\{[^}]+\}`)

// These commands print JSON that is not a message of the API.
func TestJSONOfCommandsKeepsItsFields(t *testing.T) {
	released, current := builds(t)
	fields := func(b build) (facts []string) {
		usage := "service,ts_unix,cpu_cores,mem_bytes\n"
		for slot := range 10 * 24 * 6 {
			usage += fmt.Sprintf("prod/db,%d,0.5,500000000\n", 1_790_000_400+600*slot)
		}
		directory := t.TempDir()
		file := func(name, content string) string {
			require.NoError(t, os.WriteFile(filepath.Join(directory, name), []byte(content), 0o600))
			return filepath.Join(directory, name)
		}
		commands := [][]string{
			{
				"backtest", "-o", "json", "--usage", file("usage.csv", usage),
				"--services", file("services.csv", "service,prov_cpu_cores,prov_mem_bytes\nprod/db,4,4000000000\n"),
			},
			{"demo", "--once", "--json", "--fleet=50"},
		}
		for _, command := range commands {
			var document any
			require.NoError(t, json.Unmarshal([]byte(b.tool(t, b.binary, command...)), &document))
			found := shape(command[0], "tidemark "+command[0], document)
			require.Greater(t, len(found), 3)
			facts = append(facts, found...)
		}
		return facts
	}
	assertKept(t, fields(released), fields(current))
}
