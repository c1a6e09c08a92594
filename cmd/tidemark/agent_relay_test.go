package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRelayAgentsRefuseUnsafeAndWrongFlags(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	for args, want := range map[string]string{
		"keda --scaler-listen :0":                                  "would accept unauthenticated calls",
		"keda --scaler-listen :0 --scaler-cert a --scaler-key b":   "would accept unauthenticated calls",
		"keda --scaler-listen 127.0.0.1:0 --scaler-client-ca a":    "needs --scaler-cert",
		"keda --scaler-listen 127.0.0.1:0 --scaler-cert a":         "--scaler-key",
		"keda --scaler-listen 8441":                                "--scaler-listen",
		"keda --scaler-listen 127.0.0.1:0 --namespace prod/orders": "not the name of a namespace",
		"vpa --namespace Prod":                                     "not the name of a namespace",
	} {
		status, _, stderr := command(t, strings.Fields("agent "+args+" --kubeconfig "+t.TempDir()+"/absent")...)
		require.Equal(t, 1, status, args)
		require.Contains(t, stderr, want, args)
	}
}
