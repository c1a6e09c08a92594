package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Tests against the real server are in internal/e2e/access. These need a fake clock or a backend that fails.

// backend fails on the second page of a search, and sends only heartbeats to a watch.
type backend struct{ watches atomic.Int32 }

func (*backend) Invoke(_ context.Context, _ string, request, response any, _ ...grpc.CallOption) error {
	if page, ok := response.(*tidemarkv1.SearchServicesResponse); ok {
		if request.(*tidemarkv1.SearchServicesRequest).GetPageToken() != "" {
			return status.Error(codes.Unavailable, "no leader")
		}
		page.NextPageToken = "next"
		for i := range 1000 {
			page.Services = append(page.Services, &tidemarkv1.ServiceSummary{Recommendation: &tidemarkv1.Recommendation{Service: fmt.Sprint("a/", i)}})
		}
	}
	_, err := proto.Marshal(request.(proto.Message))
	return err
}

func (b *backend) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	b.watches.Add(1)
	context.AfterFunc(ctx, func() { b.watches.Add(-1) })
	return heartbeats{ctx: ctx}, nil
}

type heartbeats struct {
	grpc.ClientStream
	ctx context.Context
}

func (heartbeats) Header() (metadata.MD, error) { return metadata.MD{}, nil }
func (heartbeats) SendMsg(any) error            { return nil }
func (heartbeats) CloseSend() error             { return nil }

func (h heartbeats) RecvMsg(any) error {
	select {
	case <-time.After(10 * time.Second):
	case <-h.ctx.Done():
	}
	return h.ctx.Err()
}

// pipes is a listener in memory.
type pipes chan net.Conn

func (pipes) Addr() net.Addr { return &net.UnixAddr{} }
func (p pipes) Close() error { close(p); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if conn, ok := <-p; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// send opens a connection and writes the text to it.
func (p pipes) send(text string) net.Conn {
	client, server := net.Pipe()
	p <- server
	if text != "" {
		go func() { _, _ = io.WriteString(client, text) }()
	}
	return client
}

func serve(t *testing.T, config Config) pipes {
	listener, done := make(pipes), make(chan error)
	config.Log = slog.New(slog.DiscardHandler)
	go func() { done <- Serve(t.Context(), listener, config) }()
	t.Cleanup(func() {
		assert.NoError(t, <-done)
		time.Sleep(time.Minute) // connections linger after an error
	})
	return listener
}

func TestSlowAndOversizedRequestsAreCutOff(t *testing.T) {
	const post = "POST /v1/samples HTTP/1.1\r\nHost: localhost\r\n"
	synctest.Test(t, func(t *testing.T) {
		plain := serve(t, Config{Backend: &backend{}})
		for _, test := range []struct {
			listener      pipes
			request, want string
		}{
			{plain, "", "^$"},
			{plain, post, "^$"},
			{serve(t, Config{TLS: &tls.Config{}}), "\x16", "^$"},
			{plain, post + "Content-Length: 2\r\n\r\n{", "^HTTP/1.1 408"},
			{plain, post + "Content-Length: 20000000\r\n\r\n", "^HTTP/1.1 413"},
			{plain, post + "Transfer-Encoding: chunked\r\n\r\n2000000\r\n" + strings.Repeat(" ", 17<<20), "^HTTP/1.1 413"},
		} {
			began := time.Now()
			response, err := io.ReadAll(test.listener.send(test.request))
			require.NoError(t, err)
			require.Regexp(t, test.want, string(response))
			require.Less(t, time.Since(began), 2*time.Minute)
		}
	})
}

func TestWatchLastsAsLongAsItsClientReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &backend{}
		conn := serve(t, Config{Backend: b}).send("GET /v1/recommendations:watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		defer response.Body.Close()
		defer conn.Close()
		lines := bufio.NewScanner(response.Body)
		for began := time.Now(); time.Since(began) < time.Hour; {
			require.True(t, lines.Scan())
			require.JSONEq(t, `{"result": {}}`, lines.Text())
		}
		require.EqualValues(t, 1, b.watches.Load())
		time.Sleep(2 * time.Minute)
		require.Zero(t, b.watches.Load())
	})
}

func TestFailedExportDoesNotLookComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, encoding := range []string{"identity", "gzip"} {
			conn := serve(t, Config{Backend: &backend{}}).send(
				"GET /v1/services.csv HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: " + encoding + "\r\n\r\n")
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err == nil {
				_, err = io.ReadAll(response.Body)
				_ = response.Body.Close()
			}
			require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		}
	})
}

func FuzzRequestIsServedOrRefusedInJSON(f *testing.F) {
	f.Add("a/b", "period=1h&end_time=2026-01-01T00:00:00Z", `{"allocations": [{"labels": {"a": "b"}}]}`)
	f.Add("\xff", "filter.states=1&filter.services[a]=b", "{\"\xff")
	handler, err := newAPI(f.Context(), &backend{})
	require.NoError(f, err)
	f.Fuzz(func(t *testing.T, service, query, body string) {
		history, list := httptest.NewRequest(http.MethodGet, "/v1/history/", nil), httptest.NewRequest(http.MethodGet, "/v1/savings", nil)
		history.URL.Path += service
		history.URL.RawQuery, list.URL.RawQuery = query, query
		for _, request := range []*http.Request{history, list, httptest.NewRequest(http.MethodPost, "/v1/sizes", strings.NewReader(body))} {
			response := httptest.NewRecorder()
			handler.ServeHTTP(response, request)
			require.Contains(t, []int{200, 400}, response.Code, response.Body)
			require.True(t, json.Valid(response.Body.Bytes()), response.Body)
		}
	})
}
