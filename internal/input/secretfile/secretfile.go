// Package secretfile reads tokens, certificates and keys. Its errors name the file, and never quote it.
package secretfile

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

// maxToken is the size of the longest token, in bytes.
const maxToken = 16 << 10

// ErrNoToken is in the error for an empty token file.
var ErrNoToken = errors.New("contains no token")

var (
	comment = regexp.MustCompile(`(?m)(^|[ \t])#.*`)
	// serverLine matches a line of the server's list of accepted tokens: two words and then a token's hash. People may mistake that file
	// for the one with the token itself.
	serverLine = regexp.MustCompile(`(?m)^\s*\S+[ \t]+\S+[ \t]+[[:xdigit:]]{64}\b`)
)

// Token returns the bearer token in a file, which may also have comments and blank lines.
func Token(path string) (string, error) {
	content, err := textfile.Read(path)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(content))
	if len(token) > maxToken {
		return "", fmt.Errorf("%s is larger than the limit of %d KiB for a token", path, maxToken>>10)
	}
	if strings.ContainsAny(token, " \t\n") { // a single word is the token, even if it begins with #
		token = strings.TrimSpace(comment.ReplaceAllString(token, ""))
	}
	switch {
	case token == "":
		return "", fmt.Errorf("%s %w", path, ErrNoToken)
	case serverLine.MatchString(token):
		return "", fmt.Errorf("%s has a line for the server's --tokens file: keep only the token itself, as `tidemark token --write-secret` does", path)
	case strings.Contains(token, "\n"):
		return "", fmt.Errorf("%s has several lines: it must contain only one token", path)
	case strings.HasPrefix(token, "Bearer "):
		return "", fmt.Errorf(`%s begins with "Bearer": it must contain only the token itself`, path)
	case strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }):
		return "", fmt.Errorf("%s has characters other than printable ASCII: if it is UTF-16, save it as UTF-8", path)
	}
	return token, nil
}

// CertPool returns the certificates in a PEM file, without those of the system.
func CertPool(path string) (*x509.CertPool, error) {
	content, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(content) {
		return nil, fmt.Errorf("%s contains no certificate in PEM format (-----BEGIN CERTIFICATE-----)", path)
	}
	return pool, nil
}

// KeyPair returns the certificate and the private key in two PEM files.
func KeyPair(certFile, keyFile string) (*tls.Certificate, error) {
	if certFile == "" || keyFile == "" {
		return nil, errors.New("both a certificate and its private key are required")
	}
	cert, err := textfile.Read(certFile)
	if err != nil {
		return nil, err
	}
	key, err := textfile.Read(keyFile)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
	}
	return &pair, nil
}
