package kubernetes

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
)

func TestOverdueReadEndsWithTheWebhook(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	k := &Controller{actuator: &Actuator{}, options: Options{Admission: listener}}
	k.actuator.Logger = slog.New(slog.DiscardHandler)
	webhook := newAdmission(k)
	read := webhook.namespaceReads.start(t.Context(), "shop", time.Now(), func(ctx context.Context) (*corev1.Namespace, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	ctx, stop := context.WithCancel(t.Context())
	stop()

	require.ErrorIs(t, webhook.serve(ctx), context.Canceled)

	<-read.done
	require.ErrorIs(t, read.err, context.Canceled)
}
