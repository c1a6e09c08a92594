package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/server"
)

func TestTokenCommand(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Chdir(t.TempDir())
	output := func(line string) string {
		_, stdout, stderr := command(t, strings.Split(line, " ")...)
		return stdout + stderr
	}
	require.Regexp(t, `^Token for ann, to be kept secret:\n  \w{26}\n\nLine for the file that the server reads with --tokens:\n  ann viewer \w{64}\n$`,
		output("token ann viewer"), "scripts parse this")

	require.NoError(t, os.WriteFile("tokens", []byte("# no newline at the end"), 0o600))
	printed := output("token ann viewer --tenant shop,zoo --write-secret ann --append-line tokens")
	secret, err := os.ReadFile("ann")
	require.NoError(t, err, printed)
	require.NotContains(t, printed, strings.TrimSpace(string(secret)))
	t.Setenv("TIDEMARK_SERVER", stacktest.Start(t, server.Config{Tokens: "tokens"}).Addr)
	for line, want := range map[string]string{
		"get zoo/db --token-file ann":                        "no such service",
		"get bank/db --token-file ann":                       "not scoped to it (tenants: shop,zoo)",
		"token Ann\tLee viewer":                              "not a valid name",
		"token ann viewer --tenant ":                         "not a tenant",
		"token ann viewer --tenant shop/*":                   "not a tenant",
		"token ann viewer --write-secret ann":                "file exists",
		"token bob agent --write-secret bob --append-line .": "--append-line",
	} {
		require.Contains(t, output(line), want)
	}
	require.NoFileExists(t, "bob")
}
