//go:build linux

package node

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// startServices starts kube-proxy and CoreDNS on the node, and points the Service kubernetes at the API server.
func (c *cluster) startServices(t *testing.T) {
	c.kubectl(t, fmt.Sprintf(`
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
addressType: IPv4
endpoints: [{addresses: [%s]}]
ports: [{name: https, port: 6443}]
`, guestAPI), "apply", "--filename=-")
	// QEMU's network has no route back to the pods, hence --masquerade-all.
	c.mustShell(t, `printf '. {\n kubernetes cluster.local {\n kubeconfig /etc/kubeconfig test\n }\n}\n' >/etc/Corefile
(
	coredns -conf /etc/Corefile &
	kube-proxy --kubeconfig /etc/kubeconfig --proxy-mode nftables --masquerade-all --conntrack-max-per-core 0 &
) </dev/null >/var/log/network.log 2>&1`)
	t.Cleanup(func() { writeFile(t, c.dir, "network.log", c.shell(t, "cat /var/log/network.log")) })
	await(t, "the node reaches a Service", func() bool {
		return strings.Contains(c.shell(t, "echo | nc -w 5 "+apiServiceIP+" 443 2>&1 && echo connected"), "connected")
	})
}

// startTunnel starts the proxy through which the API server reaches the kubelet and Services, as it does in clusters with
// Konnectivity. It returns the file that tells the API server so.
func (c *cluster) startTunnel(t *testing.T) string {
	socket := t.TempDir() + "/tunnel"
	listener, err := net.Listen("unix", socket)
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() { _ = http.Serve(listener, http.HandlerFunc(c.serveConnect)) }() // until the listener is closed
	return writeFile(t, c.dir, "egress.yaml", fmt.Sprintf(`
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: %q}}}}]
`, socket))
}

func (c *cluster) serveConnect(w http.ResponseWriter, r *http.Request) {
	guest, err := c.dial(r.RequestURI)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer guest.Close()
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		defer guest.Close()
		_, _ = io.Copy(guest, client)
	}()
	_, _ = io.Copy(client, guest)
}

// dial connects to an address inside the guest.
func (c *cluster) dial(address string) (net.Conn, error) {
	target, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(address, ":"+c.kubeletPort) {
		return net.Dial("tcp", loopback(c.kubeletPort))
	}
	conn, err := net.Dial("tcp", loopback(c.shellPort))
	if err != nil {
		return nil, err
	}
	// The echo says that the shell has read its line, and will not swallow what follows.
	fmt.Fprintf(conn, "echo; exec nc %s %d\n", target.Addr(), target.Port())
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}
