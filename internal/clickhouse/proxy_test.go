package clickhouse_test

import (
	"bytes"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// backend is a server as a proxy shows it. The engine cannot replicate, so the proxy edits what passes. An edit keeps the length,
// which the protocol has sent before; on loopback nothing is compressed.
type backend struct {
	addr             string
	queries, answers map[string]string
}

// proxy hands each connection to the next backend, as a load balancer does.
type proxy struct {
	addr string

	mu       sync.Mutex
	backends []backend
	next     int
	sent     bytes.Buffer
}

func startProxy(t *testing.T, backends ...backend) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &proxy{addr: listener.Addr().String(), backends: backends}
	var running sync.WaitGroup
	t.Cleanup(func() { listener.Close(); running.Wait() })
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.mu.Lock()
			b := p.backends[p.next%len(p.backends)]
			p.next++
			p.mu.Unlock()
			server, err := net.Dial("tcp", b.addr)
			if err != nil {
				client.Close()
				continue
			}
			running.Go(func() { p.pass(server, client, b.queries, &p.sent) })
			running.Go(func() { p.pass(client, server, b.answers, new(bytes.Buffer)) })
		}
	})
	return p
}

func (p *proxy) pass(to, from net.Conn, edits map[string]string, record *bytes.Buffer) {
	defer to.Close()
	buffer := make([]byte, 1<<20)
	for {
		n, err := from.Read(buffer)
		data := buffer[:n]
		p.mu.Lock()
		record.Write(data)
		p.mu.Unlock()
		for old, edited := range edits {
			data = bytes.ReplaceAll(data, []byte(old), []byte(edited+strings.Repeat(" ", len(old)-len(edited))))
		}
		if _, writeErr := to.Write(data); err != nil || writeErr != nil {
			return
		}
	}
}

// count returns how often clients have sent a text.
func (p *proxy) count(text string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Count(p.sent.Bytes(), []byte(text))
}
