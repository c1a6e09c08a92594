package server

import (
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
)

// DialLocal returns an in-process connection, which needs neither a token nor TLS. Its calls have the rights of a source, which may write
// usage and sizes and ask for evaluations. They wait until Run has started. The caller closes the connection.
func (s *Server) DialLocal() (*grpc.ClientConn, error) { return dialInMemory(s.local) }

// dialInMemory connects to a listener in memory, with flow-control windows of a fixed size. Otherwise gRPC enlarges them to 16 MiB, and
// each watcher that does not read would hold that much memory.
func dialInMemory(listener *bufconn.Listener) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///local", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(1<<20),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
}
