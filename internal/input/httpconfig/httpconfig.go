// Package httpconfig makes HTTP clients from files in the format of promtool's --http.config.file.
package httpconfig

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/prometheus/common/config"
	"github.com/prometheus/sigv4"
	"go.yaml.in/yaml/v2"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

// settings are those of promtool, and sigv4 as in Prometheus' remote_write.
type settings struct {
	HTTP  config.HTTPClientConfig `yaml:",inline"`
	SigV4 *sigv4.SigV4Config      `yaml:"sigv4"`
}

// NewClient returns a client with the credentials, TLS and proxy settings in a file. Without a file it has Prometheus' defaults. Its
// transport limits the size and the time of a response to the defaults of the package httpguard. For other limits, wrap the transport with
// httpguard.New.
func NewClient(path string, options ...config.HTTPClientOption) (*http.Client, error) {
	s := settings{HTTP: config.DefaultHTTPClientConfig}
	if path == "" {
		return s.newClient(options)
	}
	content, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	if err := yaml.UnmarshalStrict(content, &s); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	s.HTTP.SetDirectory(filepath.Dir(path))
	client, err := s.newClient(options)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return client, nil
}

// newClient builds two transports. One sends the login, which is any kind of credentials, and is used for the server that the caller
// addresses. The other has no credentials, and is used after a redirect to another server.
func (s *settings) newClient(options []config.HTTPClientOption) (*http.Client, error) {
	if err := s.HTTP.Validate(); err != nil {
		return nil, err
	}
	withLogin, err := s.newLoginTransport(options)
	if err != nil {
		return nil, err
	}
	anonymous, err := newTransport(s.withoutLogin(), options)
	if err != nil {
		return nil, err
	}
	var limits httpguard.Limits
	if !s.HTTP.FollowRedirects {
		limits.Redirects = httpguard.None
	}
	return &http.Client{Transport: httpguard.NewWithAnonymous(withLogin, anonymous, limits)}, nil
}

func (s *settings) newLoginTransport(options []config.HTTPClientOption) (http.RoundTripper, error) {
	// OAuth 2 is added below by a transport of our own. The one of Prometheus' library waits forever for a token, and posts the secret to
	// wherever the token URL redirects.
	withoutOAuth2 := s.HTTP
	withoutOAuth2.OAuth2 = nil
	transport, err := newTransport(withoutOAuth2, options)
	if err != nil {
		return nil, err
	}
	if s.SigV4 != nil {
		if s.HTTP.BasicAuth != nil || s.HTTP.Authorization != nil || s.HTTP.OAuth2 != nil {
			return nil, errors.New("at most one of basic_auth, authorization, oauth2 and sigv4 must be configured")
		}
		return sigv4.NewSigV4RoundTripper(s.SigV4, transport)
	}
	if s.HTTP.OAuth2 != nil {
		return newOAuth2Transport(transport, s.HTTP.OAuth2, options)
	}
	return transport, nil
}

// withoutLogin returns the settings for a server to which a request is redirected: the proxy and the trusted certificates, but no header
// and no client certificate.
func (s *settings) withoutLogin() config.HTTPClientConfig {
	tls := s.HTTP.TLSConfig
	return config.HTTPClientConfig{
		EnableHTTP2: s.HTTP.EnableHTTP2,
		ProxyConfig: s.HTTP.ProxyConfig,
		TLSConfig: config.TLSConfig{
			CA: tls.CA, CAFile: tls.CAFile, ServerName: tls.ServerName, InsecureSkipVerify: tls.InsecureSkipVerify,
			MinVersion: tls.MinVersion, MaxVersion: tls.MaxVersion,
		},
	}
}

func newTransport(settings config.HTTPClientConfig, options []config.HTTPClientOption) (http.RoundTripper, error) {
	return config.NewRoundTripperFromConfig(settings, "tidemark", options...)
}
