package agent_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkserver "github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func TestAgentStartsOnlyIfItsTokenMayReport(t *testing.T) {
	for name, test := range map[string]struct {
		role           string
		dryRun, starts bool
	}{
		"agent":   {role: "agent", starts: true},
		"viewer":  {role: "viewer"},
		"source":  {role: "source"},
		"dry run": {role: "viewer", dryRun: true, starts: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tokens := filepath.Join(t.TempDir(), "tokens")
				require.NoError(t, os.WriteFile(tokens, fmt.Appendf(nil, "test %s %x\n", test.role, sha256.Sum256([]byte("secret"))), 0o600))
				s := servertest.StartOn(t, servertest.NewTables(), tidemarkserver.Config{Tokens: tokens})
				client, err := tidemark.NewClient(s.Target, append(s.Dial, tidemark.WithToken("secret"))...)
				require.NoError(t, err)
				defer client.Close()

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				m := monitor.New("agent")
				err = agent.New(agent.Config{
					Client: client, Actuator: &recorder{}, Logger: slog.New(slog.DiscardHandler), CheckRole: true, DryRun: test.dryRun, Monitor: m,
				}).Run(ctx)
				if test.starts {
					require.ErrorIs(t, err, context.DeadlineExceeded)
					require.HTTPSuccess(t, m.Handler().ServeHTTP, http.MethodGet, "/readyz", nil)
				} else {
					require.ErrorContains(t, err, "the role agent")
					require.HTTPError(t, m.Handler().ServeHTTP, http.MethodGet, "/readyz", nil)
				}
			})
		})
	}
}
