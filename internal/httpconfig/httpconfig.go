// Package httpconfig makes HTTP clients from files in the format of promtool's --http.config.file.
package httpconfig

import (
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/prometheus/common/config"

	"github.com/tidemark-project/tidemark/internal/textfile"
)

// NewClient returns a client with the credentials, TLS and proxy settings in a file. Without a file it has Prometheus' defaults.
func NewClient(path string, options ...config.HTTPClientOption) (*http.Client, error) {
	if path == "" {
		return config.NewClientFromConfig(config.DefaultHTTPClientConfig, "tidemark", options...)
	}
	content, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	settings, err := config.LoadHTTPConfig(string(content))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	settings.SetDirectory(filepath.Dir(path))
	client, err := config.NewClientFromConfig(*settings, "tidemark", options...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return client, nil
}
