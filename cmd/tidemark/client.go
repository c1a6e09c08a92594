package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// clientFlags say which server a command talks to, and how. Embed them in a command.
type clientFlags struct {
	Server    string `default:"localhost:8433" group:"Server" help:"Address of the server."`
	Token     string `placeholder:"SECRET" group:"Server" help:"Token to authenticate with. Safer in TIDEMARK_TOKEN or --token-file."`
	TokenFile string `type:"path" placeholder:"FILE" group:"Server" help:"File that contains the token. It may be replaced at any time."`
	TLS       bool   `name:"tls" group:"Server" help:"Use TLS. The flags below imply it."`
	TLSCA     string `name:"tls-ca" type:"path" placeholder:"FILE" group:"Server" help:"CA certificates to verify the server with. By default the system's."`
	TLSCert   string `name:"tls-cert" type:"path" placeholder:"FILE" group:"Server" help:"Client certificate."`
	TLSKey    string `name:"tls-key" type:"path" placeholder:"FILE" group:"Server" help:"Private key of the client certificate."`

	InsecureToken bool `group:"Server" help:"Send the token without TLS to a server beyond loopback, as where a service mesh encrypts all traffic."`

	dial func() (*grpc.ClientConn, error) // set by `tidemark up` to reach its own server; it replaces all flags
}

// withClient calls a function with a client, and makes its error readable.
func (f *clientFlags) withClient(ctx context.Context, call func(client *tidemark.Client) error) error {
	client, err := f.newClient()
	if err != nil {
		return err
	}
	defer client.Close()
	return f.explain(ctx, call(client))
}

// forEach calls a function for one service (a container of a workload) after the other. It goes on after errors, and returns them all.
func (f *clientFlags) forEach(ctx context.Context, services []string, call func(client *tidemark.Client, service string) error) error {
	return f.withClient(ctx, func(client *tidemark.Client) error {
		var failures []error
		for _, service := range services {
			if err := call(client, service); err != nil {
				failures = append(failures, f.explain(ctx, withSuggestion(ctx, client, service, err)))
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		return errors.Join(failures...)
	})
}

// withSuggestion adds the service that was probably meant to an error about an unknown one. A service is named tenant/name, where the
// tenant is by default its namespace. There are two cases:
//
//   - The tenant is missing, as in "db". Up to three services of that name are suggested, such as shop/db and prod/db.
//   - The tenant is given, as in "shop/ordres". The most similar name in that tenant is suggested, such as shop/orders.
func withSuggestion(ctx context.Context, client *tidemark.Client, service string, err error) error {
	if status.Code(err) != codes.NotFound {
		return err
	}
	// List the candidates. A pattern without a slash, such as "db", matches that name in all tenants.
	pattern := service
	tenant, name, hasTenant := strings.Cut(service, "/")
	if hasTenant {
		pattern = tenant + "/*"
	}
	page, _ := client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{Filter: &tidemarkv1.Filter{Services: []string{pattern}}})
	var known []string
	for _, r := range page.GetRecommendations() {
		known = append(known, strings.TrimPrefix(r.GetService(), tenant+"/")) // Nearest compares the names without their tenant.
	}
	switch nearest := yamlfile.Nearest(name, known); {
	case !hasTenant && len(known) > 0 && known[0] != service:
		nearest = yamlfile.OneOf(known[:min(len(known), 3)])
		return fmt.Errorf("%s; did you mean %s?", printable.Text(status.Convert(err).Message()), printable.Text(nearest))
	case hasTenant && nearest != "" && nearest != name:
		return fmt.Errorf("%s; did you mean %s?", printable.Text(status.Convert(err).Message()), printable.Text(tenant+"/"+nearest))
	default:
		return err
	}
}

func (f *clientFlags) newClient() (*tidemark.Client, error) {
	if f.dial != nil {
		conn, err := f.dial()
		if err != nil {
			return nil, err
		}
		return tidemark.FromConn(conn), nil
	}
	options := []grpc.DialOption{grpc.WithUserAgent("tidemark/" + version)}
	address, isHTTPS := f.address()
	if isHTTPS || f.TLS || f.TLSCA != "" || f.TLSCert != "" || f.TLSKey != "" {
		option, err := tidemark.WithTLSFiles(f.TLSCA, f.TLSCert, f.TLSKey)
		if err != nil {
			return nil, err
		}
		options = append(options, option)
	} else {
		if err := f.checkPlainText(address); err != nil {
			return nil, err
		}
		options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	if f.TokenFile != "" {
		token, err := secretfile.Token(f.TokenFile)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
		option := tidemark.WithTokenFile(f.TokenFile)
		if isPipe(f.TokenFile) { // it cannot be read again
			option = tidemark.WithToken(token)
		}
		options = append(options, option)
	} else if f.Token != "" {
		options = append(options, tidemark.WithToken(strings.TrimSpace(f.Token))) // Secrets often end in a newline
	}
	return tidemark.NewClient(address, options...)
}

// checkPlainText returns an error if a connection without TLS would let the network read the token.
func (f *clientFlags) checkPlainText(target string) error {
	hasToken := f.Token != "" || f.TokenFile != ""
	if !hasToken || f.InsecureToken || isLocalTarget(target) {
		return nil
	}
	return fmt.Errorf("the token would travel to %s in clear text: add --tls or --tls-ca, or --insecure-token if the network is trusted", f.Server)
}

// isLocalTarget reports whether a gRPC target is on this machine. It checks the target's name and not the connection's address, because a
// connection may end at a local proxy that forwards the token over the network.
func isLocalTarget(target string) bool {
	if strings.HasPrefix(target, "unix:/") {
		return true
	}
	target = strings.TrimPrefix(strings.TrimPrefix(target, "dns:///"), "passthrough:///")
	host, _, err := net.SplitHostPort(target)
	if err != nil { // gRPC then takes port 443.
		return secretfile.IsLoopback(strings.Trim(target, "[]"))
	}
	return host == "" || secretfile.IsLoopback(host)
}

// address returns the gRPC target of --server, which may be written as a URL.
func (f *clientFlags) address() (address string, isHTTPS bool) {
	u, err := url.Parse(f.Server)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return f.Server, false
	}
	return u.Host, u.Scheme == "https"
}

// explain makes the error of a call readable.
func (f *clientFlags) explain(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var carrier interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &carrier) {
		return err
	}
	code, message := carrier.GRPCStatus().Code(), printable.Text(carrier.GRPCStatus().Message())
	// Only Tidemark's server attaches a reason, and its messages are written for people. Other errors come from gRPC or from a proxy.
	fromServer := tidemark.Reason(err) != tidemarkv1.ErrorReason_ERROR_REASON_UNSPECIFIED
	switch {
	case code == codes.Unauthenticated && f.Token == "" && f.TokenFile == "":
		return fmt.Errorf("%s requires authentication: use --token-file or --token", f.Server)
	case fromServer:
		return errors.New(message)
	case code == codes.Unavailable:
		return fmt.Errorf("cannot connect to a server at %s: %s", f.Server, explainConnection(message))
	default:
		return fmt.Errorf("%s returned an error: %s", f.Server, message)
	}
}

// explainConnection returns the cause in gRPC's message about a failed connection, and a remedy if there is one.
func explainConnection(message string) string {
	cause := strings.TrimPrefix(message, `connection error: desc = "`)
	if _, dialing, found := strings.Cut(cause, "Error while dialing: "); found {
		cause = dialing
	}
	cause = strings.Trim(cause, `"`)
	switch {
	case strings.Contains(cause, "connection refused"):
		return cause + ": start one with `tidemark up`, or set its address with --server"
	case strings.Contains(cause, "refused the client certificate"):
		return cause + ": set --tls-cert and --tls-key"
	case strings.Contains(cause, "signed by unknown authority"):
		return cause + ": set --tls-ca to the CA of the server's certificate"
	case strings.Contains(cause, "does not look like a TLS handshake"):
		return cause + ": the server does not use TLS"
	case strings.Contains(cause, "looked like an HTTP/1.1 header"):
		return "this is an HTTP port, such as that of the console: write the gRPC port, 8433 by default"
	// A server with TLS closes a plain connection before it sends the first HTTP/2 frame, which gRPC calls the preface.
	case strings.Contains(cause, "server preface") && !strings.Contains(cause, "tls:"):
		return cause + ": it may need --tls"
	default:
		return cause
	}
}
