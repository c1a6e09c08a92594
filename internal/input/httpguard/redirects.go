package httpguard

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// This file decides which redirects are followed. A server can redirect to any address, and the login, which is any kind of credentials,
// must not be sent there.

// Redirects says which redirects are followed. Each value is stricter than the one before it.
type Redirects int

const (
	// AnyServer follows redirects to other servers without the login, if the transport can leave that out.
	AnyServer Redirects = iota
	// SameServer follows redirects that keep the scheme, the host and the port, and those from http to https on the default ports.
	SameServer
	// None follows no redirects.
	None
)

// RedirectsFor returns which redirects are harmless for an address that a user has given. A query may hold an API key, and most redirects
// repeat the query. So an address with a query may only be redirected within its server.
func RedirectsFor(address *url.URL) Redirects {
	if address.RawQuery != "" {
		return SameServer
	}
	return AnyServer
}

var redirectCodes = []int{
	http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect,
}

// checkRedirect returns an error if a response is a redirect that must not be followed. Otherwise it returns the state for the next
// request. state.hasLeft says that a redirect has led to another server. From then on, requests go without the login, through the transport
// t.anonymous, which is nil if the login cannot be left out.
func (t *Transport) checkRedirect(request *http.Request, response *http.Response, state exchange) (exchange, error) {
	if state.hasLeft && asksForLogin(response) {
		return state, fmt.Errorf("the server redirects to %s, which asks for a login (%s): a login is not sent to other servers, "+
			"so give that address if the login is for it", describe(request.URL), response.Status)
	}
	location := response.Header.Get("Location")
	if location == "" || !slices.Contains(redirectCodes, response.StatusCode) {
		return state, nil
	}
	target, err := request.URL.Parse(location)
	if err != nil {
		return state, errors.New("the server redirects to something that is not a URL")
	}
	if t.limits.Redirects == None {
		return state, fmt.Errorf("the server redirects to %s, and no redirects are followed: give the final address", describe(target))
	}
	if leavesProxy(request.URL, target) {
		return state, fmt.Errorf("it redirects to %s, and redirects behind the proxy of the Kubernetes API server are followed only "+
			"within the same Service", describe(target))
	}
	if isSameServer(request.URL, target) {
		return state, nil
	}
	if t.limits.Redirects == SameServer || t.anonymous == nil {
		return state, fmt.Errorf("the server redirects to %s, and a login is not sent to other servers: give that address if the "+
			"login is for it", describe(target))
	}
	state.hasLeft = true
	return state, nil
}

// asksForLogin reports whether a response is a refusal or a web page. Tidemark only calls APIs, so a web page is taken for a login form.
func asksForLogin(response *http.Response) bool {
	switch response.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		return true
	case http.StatusOK:
		return strings.HasPrefix(response.Header.Get("Content-Type"), "text/html")
	default:
		return false
	}
}

func isSameServer(from, to *url.URL) bool {
	if strings.ToLower(from.Hostname()) != strings.ToLower(to.Hostname()) { //nolint:staticcheck // EqualFold takes ς for σ, and DNS does not.
		return false
	}
	if from.Scheme == "http" && to.Scheme == "https" {
		return portOf(from) == "80" && portOf(to) == "443"
	}
	return from.Scheme == to.Scheme && portOf(from) == portOf(to)
}

func portOf(address *url.URL) string {
	if address.Scheme == "https" {
		return cmp.Or(address.Port(), "443")
	}
	return cmp.Or(address.Port(), "80")
}

// proxyPath matches the path at which a Kubernetes API server passes requests on to a Service, a pod or a node.
var proxyPath = regexp.MustCompile(`^.*?/api/v1/(namespaces/[^/]+/(services|pods)|nodes)/[^/]+/proxy/`)

// leavesProxy reports whether a redirect from behind the proxy of an API server leads anywhere else than to the same Service. Whoever runs
// the pods behind that Service chooses the redirect. Without this check, they could make Tidemark call any path of the Kubernetes API with
// its own credentials.
func leavesProxy(from, to *url.URL) bool {
	prefix := proxyPath.FindString(from.Path + "/")
	if prefix == "" {
		return false
	}
	if !isSameServer(from, to) {
		return true
	}
	rest, ok := strings.CutPrefix(to.Path+"/", prefix)
	if !ok {
		return true
	}
	// Plain dot segments are resolved by now. Escaped ones are not, and a server on the way may decode and resolve them.
	return strings.Contains(rest, "..") || strings.ContainsAny(rest, `%\`)
}

// withoutLogin returns a request with only the headers that are known to hold no secret. Referer is not among them, since it has the
// query of the first URL.
func withoutLogin(request *http.Request) *http.Request {
	anonymous := request.Clone(request.Context())
	anonymous.Host = ""
	anonymous.Header = http.Header{}
	for _, name := range []string{"Accept", "Content-Type", "User-Agent"} {
		if value := request.Header.Get(name); value != "" {
			anonymous.Header.Set(name, value)
		}
	}
	return anonymous
}

// describe quotes an address that a server has chosen, without the password and the query, which may be secret.
func describe(address *url.URL) string {
	public := url.URL{Scheme: address.Scheme, Host: address.Host, Path: address.Path}
	return fmt.Sprintf("%.200q", public.String())
}
