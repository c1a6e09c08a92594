package npmconfig

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
)

const (
	defaultRegistry = "https://registry.npmjs.org/"
	connectTimeout  = 10 * time.Second

	// These limits are generous for the package that Tidemark downloads, the embedded ClickHouse. It has less than 200 MiB, which arrive
	// within the timeout even at 256 kbit/s.
	maxTarballBytes = 1 << 30
	downloadTimeout = 2 * time.Hour
)

// Tarball is the archive of a package in a registry.
type Tarball struct {
	url           *url.URL
	authorization string
	client        *http.Client
}

// Tarball locates a package. It makes no request.
func (c Config) Tarball(name, version string) (*Tarball, error) {
	if c["offline"] == "true" {
		return nil, errors.New(`npm's setting "offline" is on`)
	}
	// A package such as @scope/name can have a registry of its own, in the setting @scope:registry.
	key := path.Dir(name) + ":registry"
	if c[key] == "" {
		key = "registry"
	}
	// Load has replaced each ${NAME} whose environment variable is set, so any that remains is not set.
	if unset := reference.FindString(c[key]); unset != "" {
		return nil, fmt.Errorf("npm's setting %q uses %s, which is not set", key, unset)
	}
	registry, err := url.Parse(cmp.Or(c[key], defaultRegistry))
	if err != nil || registry.Host == "" || registry.Scheme != "https" && registry.Scheme != "http" {
		return nil, fmt.Errorf("npm's setting %q must be a URL such as https://npm.example.com/", key) // the value may hold a password
	}
	registry.Path = cmp.Or(registry.Path, "/")
	t := &Tarball{url: registry.JoinPath(name, "-", path.Base(name)+"-"+version+".tgz")}
	scope := c.credentialScope(t.url)
	if t.authorization, err = c.authorization(scope); err != nil {
		return nil, err
	}
	tlsConfig, err := c.tlsConfig(scope)
	if err != nil {
		return nil, err
	}
	// Registries redirect to a CDN, which must get neither the token nor the client certificate. httpguard uses the anonymous transport for
	// such a host.
	anonymousTLS := tlsConfig.Clone()
	anonymousTLS.Certificates = nil
	limits := httpguard.Limits{Bytes: maxTarballBytes, Time: downloadTimeout}
	t.client = &http.Client{Transport: httpguard.NewWithAnonymous(c.newTransport(tlsConfig), c.newTransport(anonymousTLS), limits)}
	return t, nil
}

func (c Config) newTransport(tlsConfig *tls.Config) *http.Transport {
	return &http.Transport{
		Proxy: c.proxy, DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSClientConfig: tlsConfig,
		DisableKeepAlives: true, DisableCompression: true, // the checksum is that of the compressed file
	}
}

// String returns the URL without credentials.
func (t *Tarball) String() string { return t.url.Scheme + "://" + t.url.Host + t.url.EscapedPath() }

// Get requests the tarball.
func (t *Tarball) Get(ctx context.Context) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, t.url.String(), nil)
	if err != nil {
		return nil, err
	}
	if t.authorization != "" {
		request.Header.Set("Authorization", t.authorization)
	}
	response, err := t.client.Do(request)
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return nil, errors.New("its certificate is signed by an unknown authority (set cafile in ~/.npmrc)")
	}
	return response, errors.Unwrap(err) // Drop the wrapping url.Error, because the URL of a redirect may contain a secret.
}

// credentialScope returns the longest prefix of a URL that has credentials, in the form "//host/path/:". npm's settings for credentials
// begin with such a prefix, as in //npm.example.com/:_authToken. If no prefix has any, it returns that of the host alone.
func (c Config) credentialScope(address *url.URL) string {
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[address.Scheme]
	prefix := "//" + strings.ToLower(strings.TrimSuffix(address.Host, defaultPort)) + address.EscapedPath()
	for strings.Count(prefix, "/") > 2 { // Remove one element of the path at a time, until only //host is left.
		prefix = prefix[:strings.LastIndex(prefix, "/")]
		for _, scope := range []string{prefix + "/:", prefix + ":"} {
			if cmp.Or(c[scope+"_authToken"], c[scope+"_auth"], c[scope+"_password"], c[scope+"certfile"]) != "" {
				return scope
			}
		}
	}
	return prefix + "/:"
}

// authorization returns the value of the Authorization header for a result of credentialScope, or "" without credentials.
func (c Config) authorization(scope string) (string, error) {
	switch {
	case c[scope+"_authToken"] != "":
		return "Bearer " + c[scope+"_authToken"], nil
	case c[scope+"_auth"] != "":
		return "Basic " + c[scope+"_auth"], nil
	case c[scope+"_password"] == "":
		return "", nil
	}
	password, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(c[scope+"_password"], "="))
	if err != nil {
		return "", fmt.Errorf("npm's setting %q must be in base64", scope+"_password")
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(c[scope+"username"]+":"+string(password))), nil
}

func (c Config) tlsConfig(scope string) (*tls.Config, error) {
	config := &tls.Config{InsecureSkipVerify: c["strict-ssl"] == "false"}
	if file := c[scope+"certfile"]; file != "" {
		pair, err := tls.LoadX509KeyPair(expandHome(file), expandHome(c[scope+"keyfile"]))
		if err != nil {
			return nil, fmt.Errorf(`npm's settings "certfile" and "keyfile": %w`, err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	// As in npm, missing files are ignored, and cafile or ca replaces the usual authorities.
	file, _ := os.ReadFile(expandHome(c["cafile"]))
	config.RootCAs = x509.NewCertPool()
	if authorities := cmp.Or(string(file), c["ca"]); authorities != "" {
		if !config.RootCAs.AppendCertsFromPEM([]byte(authorities)) {
			return nil, errors.New(`npm's setting "cafile" or "ca" has no certificate in PEM format`)
		}
		return config, nil
	}
	if system, err := x509.SystemCertPool(); err == nil {
		config.RootCAs = system
	}
	extra, _ := os.ReadFile(os.Getenv("NODE_EXTRA_CA_CERTS"))
	config.RootCAs.AppendCertsFromPEM(extra)
	return config, nil
}

// proxy returns the proxy for a request, or nil for a direct connection. npm's settings take precedence over the environment. A domain in
// noproxy also covers its subdomains.
func (c Config) proxy(request *http.Request) (*url.URL, error) {
	for domain := range strings.FieldsSeq(strings.ReplaceAll(cmp.Or(c["noproxy"], getenv("no_proxy")), ",", " ")) {
		if domain == "*" || strings.HasSuffix("."+request.URL.Hostname(), "."+strings.TrimLeft(domain, "*.")) {
			return nil, nil
		}
	}
	candidates := []string{c["https-proxy"], c["proxy"], getenv("https_proxy")}
	if request.URL.Scheme == "http" {
		candidates = append(candidates, getenv("http_proxy"))
	}
	for _, address := range candidates {
		if address == "" || address == "false" {
			continue
		}
		if !strings.Contains(address, "://") {
			address = "http://" + address
		}
		proxy, err := url.Parse(address)
		if err != nil {
			return nil, errors.New("the proxy in npm's settings or the environment must be a URL such as http://proxy.example.com:3128")
		}
		return proxy, nil
	}
	return nil, nil
}

// getenv reads a variable in lower or upper case.
func getenv(name string) string { return cmp.Or(os.Getenv(name), os.Getenv(strings.ToUpper(name))) }
