package httpguard_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

// transportFunc stands in for the network, where a test needs names of hosts or a fake clock.
type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(request *http.Request) (*http.Response, error) { return f(request) }

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(buffer []byte) (int, error) { return f(buffer) }

func get(ctx context.Context, transport http.RoundTripper, address string) (bytes int64, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return 0, err
	}
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	return io.Copy(io.Discard, response.Body)
}

func TestLoginFollowsRedirectsOnlyOnItsServer(t *testing.T) {
	const (
		home  = "https://prom.test/query"
		proxy = "https://api.test/k8s/api/v1/namespaces/team/services/prom:9090/proxy"

		withLogin, anonymous, refused = "with the login", "anonymous", "refused"
	)
	for _, test := range []struct {
		from string
		via  []string
		want string // of the last request
	}{
		{home, []string{"/other"}, withLogin},
		{home, []string{"https://PROM.test:443/other", "/third"}, withLogin},
		{"http://prom.test/query", []string{home}, withLogin},
		{"http://prom.test:9090/query", []string{"https://prom.test:8443/"}, anonymous},
		{home, []string{"http://prom.test/query"}, anonymous},
		{home, []string{"http://prom.test:443/query"}, anonymous},
		{home, []string{"https://prom.test:8443/"}, anonymous},
		{home, []string{"https://sub.prom.test/"}, anonymous},
		{home, []string{"//other.test/"}, anonymous},
		{home, []string{"https://prom.test@other.test/"}, anonymous},
		{home, []string{"https://other.test/", "/second"}, anonymous},
		{home, []string{"https://other.test/", "https://prom.test/admin", "/again"}, anonymous},
		{home, []string{"https://other.test/%zz"}, refused},

		{proxy + "/query", []string{proxy + "/prefix/query"}, withLogin},
		{proxy + "/query", []string{proxy, proxy + "/"}, withLogin},
		{proxy + "/query", []string{"https://other.test/"}, refused},
		{proxy + "/query", []string{"/k8s/api/v1/secrets"}, refused},
		{proxy + "/query", []string{"../../../secrets"}, refused},
		{proxy + "/query", []string{proxy + "/%2e%2e/%2E%2E/other"}, refused},
		{proxy + "/query", []string{proxy + "/%252e%252e/other"}, refused},
		{proxy + "/query", []string{proxy + "/..%2f..%2fother"}, refused},
		{proxy + "/query", []string{proxy + "2/query"}, refused},
		{proxy + "/query", []string{"/k8s/api/v1/namespaces/prod/services/prom:9090/proxy/query"}, refused},
		{proxy + "/query", []string{proxy, "/k8s/api/v1/secrets"}, refused},
	} {
		for _, code := range []int{301, 302, 303, 307, 308} {
			var sent []string
			network := func(name string) transportFunc {
				return func(*http.Request) (*http.Response, error) {
					sent = append(sent, name)
					if len(sent) > len(test.via) {
						return &http.Response{StatusCode: http.StatusOK}, nil
					}
					return &http.Response{StatusCode: code, Header: http.Header{"Location": {test.via[len(sent)-1]}}}, nil
				}
			}
			_, err := get(t.Context(), httpguard.NewWithAnonymous(network(withLogin), network(anonymous), httpguard.Limits{}), test.from)
			if test.want == refused {
				require.ErrorContains(t, err, "redirects to", test)
				require.Len(t, sent, len(test.via), test)
				continue
			}
			require.NoError(t, err, test)
			require.Equal(t, test.want, sent[len(test.via)], test)
		}
	}
}

// pause waits as a slow server does.
func pause(request *http.Request, length time.Duration) error {
	select {
	case <-time.After(length):
		return nil
	case <-request.Context().Done():
		return request.Context().Err()
	}
}

// dripping answers with a text each second, for a day.
func dripping(code int, text string) transportFunc {
	return func(request *http.Request) (*http.Response, error) {
		end := time.Now().Add(24 * time.Hour)
		body := readerFunc(func(buffer []byte) (int, error) {
			if time.Now().After(end) {
				return 0, io.EOF
			}
			return copy(buffer, text), pause(request, time.Second)
		})
		return &http.Response{StatusCode: code, Body: io.NopCloser(body)}, nil
	}
}

func TestSlowAnswersEnd(t *testing.T) {
	const list, watch = "https://api.test/api/v1/pods", "https://api.test/api/v1/pods?watch=true"
	silent := func(request *http.Request) (*http.Response, error) { return nil, pause(request, 24*time.Hour) }
	slowRedirects := func(request *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusFound, Header: http.Header{"Location": {"/next"}}}, pause(request, 50*time.Second)
	}
	for name, test := range map[string]struct {
		server  transportFunc
		address string
		after   time.Duration // on the fake clock
	}{
		"no headers":            {silent, list, 2 * time.Minute},
		"no headers of a watch": {silent, watch, 2 * time.Minute},
		"a dripping body":       {dripping(http.StatusOK, " "), list, 2 * time.Minute},
		"a dripping error":      {dripping(http.StatusForbidden, " "), watch, 2 * time.Minute},
		"slow redirects":        {slowRedirects, list, 2 * time.Minute},
		"a watch past its end":  {dripping(http.StatusOK, " "), watch + "&timeoutSeconds=600", 12 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := get(t.Context(), httpguard.Kubernetes(test.server), test.address)
			require.ErrorContains(t, err, "did not answer in full within 2m0s", name)
			require.ErrorIs(t, err, context.DeadlineExceeded, name)
			require.Equal(t, test.after, time.Since(start), name)
		})
	}
}

func TestWatchIsBoundedOnlyByTheSizeOfAnEvent(t *testing.T) {
	const watch = "https://api.test/api/v1/pods?watch=true"
	synctest.Test(t, func(t *testing.T) {
		text := strings.Repeat(" ", 4000)
		bytes, err := get(t.Context(), httpguard.Kubernetes(dripping(http.StatusOK, text+"\n")), watch)
		require.NoError(t, err)
		require.Greater(t, bytes, int64(256<<20))

		_, err = get(t.Context(), httpguard.Kubernetes(dripping(http.StatusOK, text)), watch)
		require.ErrorContains(t, err, "larger than the limit of 256 MiB")

		_, err = get(t.Context(), httpguard.New(dripping(http.StatusOK, "\n"), httpguard.Limits{}), watch)
		require.ErrorIs(t, err, context.DeadlineExceeded, "only the API server has watches")
	})
}

func TestAnswersThatAreKeptShareOneLimitOfMemory(t *testing.T) {
	server := transportFunc(func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(strings.Repeat("{},", 3000)))}, nil
	})
	transport := httpguard.New(server, httpguard.Limits{Memory: 1 << 20})
	ask := func(ctx context.Context) error {
		_, err := get(ctx, transport, "https://prom.test/")
		return err
	}
	for range 10 {
		require.NoError(t, ask(t.Context()))
	}
	kept, release := httpguard.Keep(t.Context())
	require.NoError(t, ask(kept))
	require.ErrorContains(t, ask(t.Context()), "more memory than the limit of 1 MiB")
	require.ErrorIs(t, ask(kept), httpguard.ErrTooMuchMemory)
	release()
	require.NoError(t, ask(t.Context()))
}
