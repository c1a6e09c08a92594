package server_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func TestUnreadableSecuritySettingStopsTheServer(t *testing.T) {
	certificate, key := writeCertificate(t)
	directory := t.TempDir()
	for _, name := range []string{"empty", "huge"} {
		require.NoError(t, os.WriteFile(filepath.Join(directory, name), nil, 0o600))
	}
	require.NoError(t, os.Truncate(filepath.Join(directory, "huge"), 6<<30))
	stopped, stop := context.WithCancel(t.Context())
	stop() // a server that starts returns nil
	for _, name := range []string{"missing", "empty", "huge", "."} {
		bad := filepath.Join(directory, name)
		for _, config := range []server.Config{
			{Tokens: bad}, {TLSCert: bad, TLSKey: key}, {TLSCert: certificate, TLSKey: bad}, {TLSCert: certificate, TLSKey: key, TLSClientCA: bad},
		} {
			config.Listen, config.Insecure = "127.0.0.1:0", true
			s, err := server.New(config, servertest.NewTables(), slog.New(slog.DiscardHandler))
			if err == nil {
				err = s.Run(stopped)
			}
			require.ErrorContains(t, err, bad)
		}
	}
}
