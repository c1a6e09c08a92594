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

	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

// settings are those of promtool, and sigv4 as in Prometheus' remote_write.
type settings struct {
	HTTP  config.HTTPClientConfig `yaml:",inline"`
	SigV4 *sigv4.SigV4Config      `yaml:"sigv4"`
}

// NewClient returns a client with the credentials, TLS and proxy settings in a file. Without a file it has Prometheus' defaults.
func NewClient(path string, options ...config.HTTPClientOption) (*http.Client, error) {
	if path == "" {
		return config.NewClientFromConfig(config.DefaultHTTPClientConfig, "tidemark", options...)
	}
	content, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	s := settings{HTTP: config.DefaultHTTPClientConfig}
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

func (s *settings) newClient(options []config.HTTPClientOption) (*http.Client, error) {
	if err := s.HTTP.Validate(); err != nil {
		return nil, err
	}
	client, err := config.NewClientFromConfig(s.HTTP, "tidemark", options...)
	if err != nil || s.SigV4 == nil {
		return client, err
	}
	if s.HTTP.BasicAuth != nil || s.HTTP.Authorization != nil || s.HTTP.OAuth2 != nil {
		return nil, errors.New("at most one of basic_auth, authorization, oauth2 and sigv4 must be configured")
	}
	client.Transport, err = sigv4.NewSigV4RoundTripper(s.SigV4, client.Transport)
	return client, err
}
