package console_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/server/internal/console"
)

func call(method, path string, header http.Header) *httptest.ResponseRecorder {
	request, response := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	request.Header = header
	console.Handler().ServeHTTP(response, request)
	return response
}

func TestEverythingThatThePageLoadsIsEmbeddedAndCached(t *testing.T) {
	page := call(http.MethodGet, "/", nil)
	require.Contains(t, page.Header().Get("Content-Security-Policy"), "script-src 'self';")
	links := regexp.MustCompile(`(?:src|href)="([^"]+)"`).FindAllStringSubmatch(page.Body.String(), -1)
	require.NotEmpty(t, links)
	for _, link := range links {
		require.Regexp(t, `^\./`, link[1])
		file := call(http.MethodGet, link[1][1:], nil)
		require.Equal(t, http.StatusOK, file.Code, link[1])
		again := call(http.MethodGet, link[1][1:], http.Header{"If-None-Match": {file.Header().Get("ETag")}})
		require.Equal(t, http.StatusNotModified, again.Code, link[1])
	}
}

func TestMistakenCallsDoNotLookSuccessful(t *testing.T) {
	require.Equal(t, http.StatusNotFound, call(http.MethodGet, "/health", nil).Code)
	require.Equal(t, http.StatusNotFound, call(http.MethodGet, "/assets/", nil).Code)
	require.Equal(t, http.StatusMethodNotAllowed, call(http.MethodPost, "/", nil).Code)
}
