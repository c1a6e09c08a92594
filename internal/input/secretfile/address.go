package secretfile

import (
	"net"
	"strings"
)

// IsLoopback reports whether a host name or an IP address stands for this machine, so that a secret which is sent there crosses no
// network. It looks up no names.
func IsLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// ClientAddress returns the address at which clients reach a server that listens on listen. A wildcard host such as 0.0.0.0 becomes
// localhost. If the server has a TLS certificate that is not valid for the host, clients would refuse the connection, so the first name or
// IP address in the certificate is used instead.
func ClientAddress(listen, certFile, keyFile string) string {
	host, port, _ := net.SplitHostPort(listen)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "localhost"
	}
	if pair, err := KeyPair(certFile, keyFile); err == nil && pair.Leaf.VerifyHostname(host) != nil {
		if names := pair.Leaf.DNSNames; len(names) > 0 {
			host = names[0]
		} else if addresses := pair.Leaf.IPAddresses; len(addresses) > 0 {
			host = addresses[0].String()
		}
	}
	return net.JoinHostPort(host, port)
}
