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

// ClientAddress returns the address at which clients reach a listener, with a name from its certificate if it has one.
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
