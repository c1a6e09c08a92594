package clickhouse_test

import (
	"bytes"
	"context"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/require"
)

// backend is a server as a proxy shows it. The engine cannot replicate, so the proxy edits what passes. An edit keeps the length,
// which the protocol has sent before; on loopback nothing is compressed.
type backend struct {
	addr             string
	queries, answers map[string]string
}

// fault says which statements do not reach the server. The zero value lets all pass.
type fault struct {
	text  string      // a regular expression for a statement or its settings
	code  proto.Error // of the answer; with 0 there is none, and the statement hangs
	after int         // how many statements pass first
	times int         // how many are then affected; 0 means all
}

// proxy hands each connection to the next backend, as a load balancer does.
type proxy struct {
	addr  string
	crash func() // closes the listener and all connections

	mu       sync.Mutex
	backends []backend
	next     int
	sent     bytes.Buffer
	fault    fault
	matches  int // of the fault
}

func startProxy(t *testing.T, backends ...backend) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &proxy{addr: listener.Addr().String(), backends: backends}
	alive, crash := context.WithCancel(context.Background())
	p.crash = func() { listener.Close(); crash() }
	var running sync.WaitGroup
	t.Cleanup(func() { p.crash(); running.Wait() })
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
			context.AfterFunc(alive, func() { client.Close() })
			running.Go(func() { pass(server, client, b.queries, func(data []byte) bool { return p.admit(client, data) }) })
			running.Go(func() { pass(client, server, b.answers, func([]byte) bool { return true }) })
		}
	})
	return p
}

func pass(to, from net.Conn, edits map[string]string, admit func([]byte) bool) {
	defer to.Close()
	buffer := make([]byte, 1<<20)
	for {
		n, err := from.Read(buffer)
		data := buffer[:n]
		if !admit(data) {
			continue
		}
		for old, edited := range edits {
			data = bytes.ReplaceAll(data, []byte(old), []byte(edited+strings.Repeat(" ", len(old)-len(edited))))
		}
		if _, writeErr := to.Write(data); err != nil || writeErr != nil {
			return
		}
	}
}

func (p *proxy) setFault(f fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault, p.matches = f, 0
}

// admit records what a client has sent, and reports whether it goes on to the server. If not, it gives the fault's answer.
func (p *proxy) admit(client net.Conn, data []byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent.Write(data)
	f := p.fault
	if f.text == "" || !regexp.MustCompile(f.text).Match(data) {
		return true
	}
	p.matches++
	isOver := f.times > 0 && p.matches > f.after+f.times
	if p.matches <= f.after || isOver {
		return true
	}
	if f.code != 0 {
		var answer proto.Buffer
		proto.ServerCodeException.Encode(&answer)
		(&proto.Exception{Code: f.code, Name: "DB::Exception", Message: "refused by the proxy"}).EncodeAware(&answer, 0)
		_, _ = client.Write(answer.Buf) // The next read notices a closed connection.
	}
	return false
}

// count returns how often clients have sent a text.
func (p *proxy) count(text string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Count(p.sent.Bytes(), []byte(text))
}
