package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

// parseWithConfig parses a command line with a config file, and returns the command's flags by name.
func parseWithConfig(t *testing.T, content, args string) (values map[string]any, warnings []string, err error) {
	t.Helper()
	directory := t.TempDir()
	file := filepath.Join(directory, "c.yaml")
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
	t.Setenv("XDG_CONFIG_HOME", directory)
	t.Setenv("TIDEMARK_CONFIG", file)
	var flags cli
	parser, err := newParser(&flags, kong.Exit(func(int) { t.Error("the parser exits") }))
	require.NoError(t, err)
	parsed, err := parser.Parse(strings.Fields(args))
	if err != nil {
		return nil, nil, err
	}
	values = map[string]any{}
	for _, flag := range parsed.Flags() {
		values[flag.Name] = flag.Target.Interface()
	}
	return values, flags.config.warnings, nil
}

func TestConfigFileSetsFlags(t *testing.T) {
	t.Setenv("TIDEMARK_VERSION", "1.2.3") // as deployment scripts do
	for _, test := range []struct {
		content, args, flag string
		want                any
	}{
		{"", "status", "output", "text"},
		{"output:", "status", "output", "text"},
		{"output: wide", "status", "output", "text"},
		{"output: wide", "list", "output", "wide"},
		{"tls: On", "list", "tls", true},
		{"token: 0123", "list", "token", "0123"},
		{"period: 1d", "source cron", "period", 24 * time.Hour},
		{"period: wrong", "source cron --period 1w", "period", 7 * 24 * time.Hour},
		{"for: 1.5h", "savings", "for", model.Duration(90 * time.Minute)},
		{"namespace: [prod, 2024]", "source kubernetes", "namespace", []string{"prod", "2024"}},
		{"namespace: [prod, lab]", "scan", "namespace", []string{"prod", "lab"}},
		{"namespace: prod", "export", "namespace", []string{"prod"}},
		{"namespace: [prod, lab]", "list", "namespace", ""},
		{"cluster: clickhouse", "export", "cluster", ""},
		{"replace: true", "restore", "replace", true},
		{"cancel: true", "restore", "cancel", true},
		{"prune: true", "restore", "prune", true},
		{"label: {tier: 1}", "policy explain a/b", "label", map[string]string{"tier": "1"}},
	} {
		values, _, err := parseWithConfig(t, test.content, test.args)
		require.NoError(t, err, test)
		require.Equal(t, test.want, values[test.flag], test)
	}
	t.Setenv("TIDEMARK_OUTPUT", "wide")
	values, _, err := parseWithConfig(t, "", "status")
	require.NoError(t, err)
	require.Equal(t, "text", values["output"])
}

func TestMistakesInConfigFileAreNamed(t *testing.T) {
	for content, want := range map[string]string{
		"sample_days: 30":           "c.yaml:1:1: no command has a flag --sample_days: did you mean sample-days?",
		"TIDEMARK_TOKENS: t":        "did you mean tokens?",
		"brake: 5%\n---\ntokens: t": "c.yaml:2:1: a second document",
		"server:\n  tokens: t":      "has no sections",
		"config: secure.yaml":       "has no effect in a config file",
		"tokens: [a, b]":            "c.yaml:1:9: tokens: is a list",
		"\nlog-format: jsn":         `c.yaml:2:1: unknown value "jsn": did you mean json?`,
		"insecure: perhaps":         "c.yaml:1:1: bool value must be",
	} {
		_, _, err := parseWithConfig(t, content, "server")
		require.ErrorContains(t, err, want)
	}
	_, _, err := parseWithConfig(t, "", "server --config=")
	require.ErrorContains(t, err, "is empty")
}

func TestServingCommandUsesASecuritySettingOrWarns(t *testing.T) {
	for _, command := range []string{"server", "up", "clickhouse", "demo"} {
		for _, name := range []string{"tokens", "token-file", "tls-cert", "tls-client-ca", "tls-ca", "clickhouse-password-file"} {
			values, warnings, err := parseWithConfig(t, name+": /secret", command)
			require.NoError(t, err)
			require.NotEqual(t, values[name] == "/secret", len(warnings) > 0, "%s --%s", command, name)
		}
	}
	_, _, err := parseWithConfig(t, "tokens:", "server")
	require.NoError(t, err)
	_, _, stderr := command(t, "server", "--listen", "no-port")
	require.Contains(t, stderr, "c.yaml:1:1: tokens has no value and is ignored")
}
