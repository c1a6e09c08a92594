// Package httpguard has the transport that all HTTP clients use. It sends a login, which is any kind of credentials, only to the server
// that it is meant for, and it bounds the size and the time of an answer.
//
// The checks of http.Client do not protect a login well enough. On a redirect, it keeps the header Authorization for other ports, for
// subdomains and for plain HTTP. And it knows nothing of other headers, of client certificates, or of transports that add a login to each
// request.
package httpguard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	defaultBytes = 1 << 20
	defaultTime  = 30 * time.Second

	// maxErrorBytes is how much is read of the body of an answer whose status is not 2xx.
	maxErrorBytes = 1 << 20
	// maxErrorLength bounds the errors of net/http, which quote a malformed header in full.
	maxErrorLength = 1000
)

// Limits say what a client accepts from a server. Headers are bounded by the transport below, by default at 10 MiB.
type Limits struct {
	// Bytes bounds the body of an answer after decompression. By default it is 1 MiB.
	Bytes int64
	// Memory bounds the estimated memory that the transport's answers take together once they are decoded as JSON. An answer counts until
	// its body is closed, or longer if its request has a context from Keep. By default there is no bound.
	Memory int64
	// Time bounds a request from its start to the end of the answer, with all its redirects. By default it is 30 seconds.
	Time time.Duration

	Redirects Redirects // which redirects are followed; by default those to any server, without the login

	allowsWatches bool // Kubernetes watches may outlast Time, and Bytes applies to each of their events
}

// Transport sends requests within limits. It leaves following redirects to an http.Client, and fails for those that are not allowed.
type Transport struct {
	base      http.RoundTripper
	anonymous http.RoundTripper // nil if there is no way to send a request without the login
	limits    Limits

	memory atomic.Int64 // the current total that Limits.Memory bounds
}

// New returns a transport that sends requests with base, or with http.DefaultTransport if that is nil. A base of the caller may add a login
// to every request, so with such a base, redirects to other servers fail. If base is a Transport itself, the new limits replace its limits,
// except that the stricter rule for redirects stays.
func New(base http.RoundTripper, limits Limits) *Transport {
	if base == nil {
		return NewWithAnonymous(http.DefaultTransport, http.DefaultTransport, limits)
	}
	if guarded, ok := base.(*Transport); ok {
		limits.Redirects = max(limits.Redirects, guarded.limits.Redirects)
		return NewWithAnonymous(guarded.base, guarded.anonymous, limits)
	}
	return NewWithAnonymous(base, nil, limits)
}

// NewWithAnonymous is like New, and follows redirects to other servers with a second transport, which must have no login.
func NewWithAnonymous(base, anonymous http.RoundTripper, limits Limits) *Transport {
	limits.Bytes = cmp.Or(limits.Bytes, defaultBytes)
	limits.Time = cmp.Or(limits.Time, defaultTime)
	return &Transport{base: base, anonymous: anonymous, limits: limits}
}

// Kubernetes guards the transport to an API server. Pass it to the method Wrap of a rest.Config.
//
// The API server itself ends a request after a minute. The largest list that is read in one piece is that of all nodes, which has
// about 50 MiB for the 5,000 nodes that Kubernetes supports. In a watch, the size applies to each event.
func Kubernetes(base http.RoundTripper) http.RoundTripper {
	return New(base, Limits{Bytes: 256 << 20, Time: 2 * time.Minute, Redirects: SameServer, allowsWatches: true})
}

// exchange is the state that all requests in a chain of redirects share.
type exchange struct {
	deadline time.Time
	// hasLeft says that a redirect has led to another server. That server chooses where the next one leads, so the login is not
	// sent again even if that is the first server.
	hasLeft bool
}

type exchangeKey struct{}

// exchangeOf returns the state of the chain that a request continues, or a new state. When http.Client follows a redirect, it sets
// request.Response to the redirecting response. RoundTrip has stored the state in the context of that response's request.
func (t *Transport) exchangeOf(request *http.Request) exchange {
	if request.Response != nil && request.Response.Request != nil {
		if previous, ok := request.Response.Request.Context().Value(exchangeKey{}).(exchange); ok {
			return previous
		}
	}
	return exchange{deadline: time.Now().Add(t.limits.Time)}
}

// RoundTrip implements http.RoundTripper. It sends one request. If the answer is a redirect, http.Client calls RoundTrip again for the new
// address, and those calls share an exchange. Each call takes these steps:
//  1. It starts a timer that cancels the request at the deadline of the exchange. The timer runs until the answer's body is closed.
//  2. It sends the request: with the login through t.base, or without it through t.anonymous after a redirect to another server.
//  3. It wraps the answer's body in the type body, which enforces Limits.Bytes and Limits.Memory while the caller reads.
//  4. It fails for a redirect that is not allowed. Otherwise it stores the exchange in the response, for the next call.
//  5. For a Kubernetes watch, it stops or extends the timer, because a watch is meant to stay open.
func (t *Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	state := t.exchangeOf(request)
	ctx, cancel := context.WithCancelCause(request.Context())
	timer := time.AfterFunc(time.Until(state.deadline), func() { cancel(timeoutError{t.limits.Time}) })
	finish := func() {
		timer.Stop()
		cancel(nil)
	}

	response, err := t.send(request.WithContext(ctx), state)
	if err != nil {
		err = explain(ctx, err)
		finish()
		return nil, err
	}
	// A server can put any text of any length after the status code, and callers quote Status in errors. So use the standard text.
	response.Status = strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", http.StatusText(response.StatusCode)))
	answer := &body{source: response.Body, transport: t, ctx: ctx, finish: finish, isError: response.StatusCode/100 != 2}
	if response.Body == nil { // http.Client tolerates a nil body, which fake transports in tests return.
		answer.source = http.NoBody
	}
	response.Body = answer

	state, err = t.checkRedirect(request, response, state)
	if err != nil {
		_ = answer.Close()
		return nil, err
	}
	response.Request = request.WithContext(context.WithValue(request.Context(), exchangeKey{}, state))

	if t.isWatch(request) && !answer.isError {
		answer.isWatch = true
		timer.Stop()
		// Informers ask the server to end a watch after some minutes. A watch that lasts much longer than that has stalled, and the cache
		// would go stale.
		if seconds, err := strconv.ParseUint(request.URL.Query().Get("timeoutSeconds"), 10, 31); err == nil && seconds > 0 {
			timer.Reset(time.Duration(seconds)*time.Second + t.limits.Time)
		}
	}
	if !answer.isWatch {
		// With the announced length, a body that is too large fails before it is read.
		answer.announced = response.ContentLength
	}
	return response, nil
}

func (t *Transport) isWatch(request *http.Request) bool {
	return t.limits.allowsWatches && request.URL.Query().Get("watch") == "true"
}

func (t *Transport) send(request *http.Request, state exchange) (*http.Response, error) {
	if state.hasLeft {
		return t.anonymous.RoundTrip(withoutLogin(request))
	}
	return t.base.RoundTrip(request)
}

// CloseIdleConnections closes the idle connections of both wrapped transports.
func (t *Transport) CloseIdleConnections() {
	closeIdleConnections(t.base)
	closeIdleConnections(t.anonymous)
}

func closeIdleConnections(transport http.RoundTripper) {
	switch transport := transport.(type) {
	case interface{ CloseIdleConnections() }:
		transport.CloseIdleConnections()
	case interface{ WrappedRoundTripper() http.RoundTripper }: // as in client-go
		closeIdleConnections(transport.WrappedRoundTripper())
	}
}

// timeoutError says that Limits.Time has passed. It matches context.DeadlineExceeded and also has the method Timeout of network errors,
// because callers check for either.
type timeoutError struct{ limit time.Duration }

func (e timeoutError) Error() string {
	return fmt.Sprintf("the server did not answer in full within %v", e.limit)
}

func (timeoutError) Timeout() bool { return true }

func (timeoutError) Unwrap() error { return context.DeadlineExceeded }

// explain returns the error of a failed request or read as people should see it.
func explain(ctx context.Context, err error) error {
	if timeout, ok := errors.AsType[timeoutError](context.Cause(ctx)); ok {
		return timeout
	}
	if len(err.Error()) > maxErrorLength {
		return shortError{err}
	}
	return err
}

// shortError cuts the message of an error to maxErrorLength.
type shortError struct{ err error }

func (e shortError) Error() string { return fmt.Sprintf("%.*s…", maxErrorLength, e.err) }

func (e shortError) Unwrap() error { return e.err }
