package httpconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/golang-jwt/jwt/v5"
	"github.com/prometheus/common/config"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
)

const jwtGrant = "urn:ietf:params:oauth:grant-type:jwt-bearer"

// oauth2Transport adds a token to each request. Prometheus' library can do that too, but asks for tokens with a client that cannot
// be replaced. That client waits forever, and posts the secret to wherever the token_url redirects.
type oauth2Transport struct {
	base     http.RoundTripper
	settings *config.OAuth2
	secret   config.SecretReader
	client   *http.Client // for the token_url

	lock       chan struct{} // guards the fields below, and can be waited for with a context
	lastSecret string        // the secret with which grant was made; its file may change at any time
	grant      grant
	token      *oauth2.Token
}

// grant is a way to get tokens.
type grant interface {
	TokenSource(ctx context.Context) oauth2.TokenSource
}

func newOAuth2Transport(base http.RoundTripper, settings *config.OAuth2, options []config.HTTPClientOption) (*oauth2Transport, error) {
	// The secret is the client secret, or for the JWT grant the private key that signs the JWT. Prometheus' format can give it inline, in a
	// file, or as a reference to a secret manager.
	text, file, ref := settings.ClientSecret, settings.ClientSecretFile, settings.ClientSecretRef
	if settings.GrantType == jwtGrant {
		text, file, ref = settings.ClientCertificateKey, settings.ClientCertificateKeyFile, settings.ClientCertificateKeyRef
	}
	if ref != "" {
		return nil, errors.New("oauth2: there is no secret manager to refer to: give the secret in a file")
	}
	var secret config.SecretReader = config.NewInlineSecret(string(text))
	if file != "" {
		secret = config.NewFileSecret(file)
	}
	transport, err := newTransport(config.HTTPClientConfig{TLSConfig: settings.TLSConfig, ProxyConfig: settings.ProxyConfig}, options)
	if err != nil {
		return nil, fmt.Errorf("oauth2: %w", err)
	}
	// The request for a token has the secret in it, so it must not follow a redirect to another server.
	client := &http.Client{Transport: httpguard.New(transport, httpguard.Limits{Redirects: httpguard.SameServer})}
	return &oauth2Transport{base: base, settings: settings, secret: secret, client: client, lock: make(chan struct{}, 1)}, nil
}

func (o *oauth2Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	token, err := o.validToken(request.Context())
	if err != nil {
		if request.Body != nil { // A RoundTripper must close the body, even when it fails.
			_ = request.Body.Close()
		}
		return nil, fmt.Errorf("oauth2: get a token from token_url: %w", err)
	}
	request = request.Clone(request.Context())
	token.SetAuthHeader(request)
	return o.base.RoundTrip(request)
}

// validToken returns the cached token. It fetches a new one if that has expired or the secret has changed. Its errors are printed, so they
// leave out whatever may contain a secret.
func (o *oauth2Transport) validToken(ctx context.Context) (*oauth2.Token, error) {
	select {
	case o.lock <- struct{}{}:
		defer func() { <-o.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	secret, err := o.secret.Fetch(ctx)
	if err != nil {
		return nil, err
	}
	if o.grant == nil || secret != o.lastSecret {
		o.lastSecret, o.grant, o.token = secret, o.newGrant(secret), nil
	}
	if o.token.Valid() {
		return o.token, nil
	}
	o.token, err = o.grant.TokenSource(context.WithValue(ctx, oauth2.HTTPClient, o.client)).Token()
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		if refusal.ErrorCode == "" { // The body is not an error of OAuth 2, and may repeat the request with its secret.
			return nil, fmt.Errorf("it answers %s", refusal.Response.Status)
		}
		return nil, fmt.Errorf("it answers %s: %.300q", refusal.Response.Status, refusal.ErrorCode+" "+refusal.ErrorDescription)
	}
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return nil, failure.Err // The URL may hold a key.
	}
	return o.token, err
}

func (o *oauth2Transport) newGrant(secret string) grant {
	s := o.settings
	parameters := url.Values{}
	for name, value := range s.EndpointParams {
		parameters.Set(name, value)
	}
	if s.GrantType != jwtGrant {
		return &clientcredentials.Config{ClientID: s.ClientID, ClientSecret: secret, Scopes: s.Scopes, TokenURL: s.TokenURL, EndpointParams: parameters}
	}
	algorithm, ok := jwt.GetSigningMethod(s.SignatureAlgorithm).(*jwt.SigningMethodRSA)
	if !ok {
		algorithm = jwt.SigningMethodRS256
	}
	return &config.JwtGrantTypeConfig{
		PrivateKey: []byte(secret), PrivateKeyID: s.ClientCertificateKeyID, SigningAlgorithm: algorithm,
		Iss: cmp.Or(s.Iss, s.ClientID), Subject: s.ClientID, Audience: s.Audience, PrivateClaims: s.Claims,
		Scopes: s.Scopes, TokenURL: s.TokenURL, EndpointParams: parameters,
	}
}

// CloseIdleConnections closes the idle connections to the server and to the token_url.
func (o *oauth2Transport) CloseIdleConnections() {
	o.client.CloseIdleConnections()
	(&http.Client{Transport: o.base}).CloseIdleConnections()
}
