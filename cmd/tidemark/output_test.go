package main

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// runUntilPrinted runs a command until it has printed a text, and returns all that it printed.
func runUntilPrinted(t *testing.T, text string, args ...string) string {
	t.Helper()
	var printed output
	var running sync.WaitGroup
	defer running.Wait()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	running.Go(func() { run(ctx, args, &printed, &printed) })
	require.Eventually(t, func() bool { return strings.Contains(printed.String(), text) }, time.Minute, 10*time.Millisecond, "%q: %s", args, &printed)
	return printed.String()
}

func TestTextFromOutsideIsEscaped(t *testing.T) {
	testenv.Slow(t)
	const raw, escaped = "é\x1b[2J\t\u202e\u009b\u0085\x7f\nforged", `é\x1b[2J\t\u202e\u009b\u0085\x7f\nforged`
	stack := stacktest.Start(t, server.Config{Policy: writePolicy(t, "defaults: {rule: external}")})
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("TIDEMARK_SERVER", stack.Addr)
	has := size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}
	require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{{Name: "prod/db", Size: has, Labels: map[string]string{"note": raw}}}))
	require.NoError(t, stack.DB.SaveAdvice(t.Context(), []model.Advice{{Service: "prod/db", Advice: recommender.Advice{Size: has, Message: raw}}}))
	_, err := stack.Client.ReportComponent(t.Context(), &tidemarkv1.ReportComponentRequest{
		Component: &tidemarkv1.Component{Name: raw, Problems: []string{raw}, Warnings: []string{raw}},
	})
	require.NoError(t, err)

	printed := runUntilPrinted(t, escaped, "watch", "-o", "wide")
	for _, args := range [][]string{
		{"evaluate", "prod/db", "-o", "wide"},
		{"get", "prod/db", "-o", "wide"},
		{"list", "-o", "wide"},
		{"explain", "prod/db", "--verbose"},
		{"status"},
		{"policy", "explain", raw},
		{"backtest", "-o", "wide", "--usage", writeUsage(t, `"`+raw+`",%d,1,1Gi`)},
	} {
		_, stdout, stderr := command(t, args...)
		require.Contains(t, stdout+stderr, escaped, args)
		printed += stdout + stderr
	}
	_, _, stderr := command(t, "policy", "diff", raw)
	require.Contains(t, stderr, `é\x1b[2J`)
	var log strings.Builder
	newLogger(&log, 0, "text").Warn(raw, "error", raw)
	require.NotRegexp(t, "[\x1b\t\u202e\u009b]|\nforged", printed+stderr+log.String())

	var fromJSON, fromYAML struct{ Labels map[string]string }
	_, stdout, _ := command(t, "get", "prod/db", "-o", "json")
	require.NoError(t, json.Unmarshal([]byte(stdout), &fromJSON))
	require.Equal(t, raw, fromJSON.Labels["note"])
	_, stdout, stderr = command(t, "get", "prod/db", "-o", "yaml")
	require.NoError(t, yaml.Unmarshal([]byte(stdout), &fromYAML))
	require.Equal(t, fromJSON, fromYAML, stderr)

	log.Reset()
	newLogger(&log, 0, "json").Warn(raw)
	require.Contains(t, log.String(), `\u202e\u009b\u0085\u007f`)
	for _, args := range [][]string{{"get", "prod/db"}, {"status"}, {"backtest", "--usage", writeUsage(t, `"`+raw+`",%d,1,1Gi`)}} {
		_, stdout, stderr = command(t, append(args, "-o", "json")...)
		require.Contains(t, stdout, `\u202e\u009b\u0085\u007f`, "%v: %s", args, stderr)
		require.True(t, json.Valid([]byte(stdout)), stdout)
	}
}

func TestJSONAndYAMLKeepTextButHideNothing(t *testing.T) {
	for _, text := range []string{
		"a\u009b2J", "a\u202eb", "it's: \u200b", "two\nlines\u2066\n", "a\u2028b", "\U000e0001", "\ufeff", "\ufffd", `\/ \u009b \` + "\u00ad", "\tx\n\ty",
	} {
		for format, decode := range map[string]func([]byte, any) error{
			"json": json.Unmarshal, "yaml": func(data []byte, to any) error { return yaml.Unmarshal(data, to) },
		} {
			labels := map[string]string{text: text, "other": "\ufffd é", "switch": "on"}
			var printed bytes.Buffer
			require.NoError(t, printEncoded(&printed, format, &tidemarkv1.Recommendation{Labels: labels}))
			require.NotRegexp(t, `[\pC\p{Zl}]`, strings.ReplaceAll(printed.String(), "\n", ""))
			var decoded struct{ Labels map[string]string }
			require.NoError(t, decode(printed.Bytes(), &decoded), printed.String())
			require.Equal(t, labels, decoded.Labels, printed.String())
		}
	}
}

func TestCommandsGiveHints(t *testing.T) {
	testenv.Slow(t)
	fake := startServer(t)
	for _, test := range []struct {
		command, prints string
		status          int
	}{
		{"list prod", "write 'prod/*'", 0},
		{"savings prod", "write 'prod/*'", 0},
		{"list --min-change 0%", "prod/orders", 0},
		{"list --min-change 900%", "No services match", 0},
		{"list --min-change much", "such as 20 or 20%", 1},
		{"savings --for 1y", "from 1d to 90d", 1},
	} {
		status, stdout, stderr := command(t, strings.Fields(test.command)...)
		require.Contains(t, stdout+stderr, test.prints, test.command)
		require.Equal(t, test.status, status, test.command)
	}

	fake.Fail(clickhouse.ErrUnavailable)
	runUntilPrinted(t, "waiting for the server to evaluate prod/orders", "evaluate", "prod/orders")
	fake.Fail(nil)

	fake.Stop(t)
	status, stdout, stderr := command(t, "version")
	require.Zero(t, status, stderr)
	require.Contains(t, stdout, "client ")
	require.Contains(t, stderr, "server version unknown")
}

func TestTemporaryCPUIsShown(t *testing.T) {
	answer := func(request, limit, targetRequest, targetLimit int32) *tidemarkv1.Recommendation {
		lasting := &tidemarkv1.Cpu{RequestMillis: 500, LimitMillis: 1000}
		return &tidemarkv1.Recommendation{
			Current: &tidemarkv1.Size{CpuMillis: request}, CurrentLimits: &tidemarkv1.Limits{CpuMillis: limit},
			Target: &tidemarkv1.Size{CpuMillis: targetRequest}, TargetLimits: &tidemarkv1.Limits{CpuMillis: targetLimit},
			LastingCpu:  &tidemarkv1.LastingCpu{Current: lasting, Recommended: lasting, Target: lasting},
			Adjustments: []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true}}, StartupBoost: &tidemarkv1.StartupBoost{Factor: 3},
		}
	}
	for cell, r := range map[string]*tidemarkv1.Recommendation{
		"500m→1,temporary":         answer(500, 1000, 1000, 1000),
		"500m,limit:1→2,temporary": answer(500, 1000, 500, 2000),
		"500m,limit:2,temporary":   answer(500, 2000, 500, 2000),
		"500m,limit:2→1":           answer(500, 2000, 500, 1000),
	} {
		require.Equal(t, cell, formatCPU(r))
		var out strings.Builder
		floors := []*tidemarkv1.Floor{{Resource: "cpu", Limit: true, Temporary: true}}
		require.NoError(t, printExplanation(&out, &tidemarkv1.EvaluateResponse{Recommendation: r, Floors: floors}))
		require.Regexp(t, `(?s)without temporary CPU: request 500m, limit 1\n.*boost: 3 times the CPU, until a new pod is ready.*CPU limit \(temporary\)`, out.String())
	}
}
