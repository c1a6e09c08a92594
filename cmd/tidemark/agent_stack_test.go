package main

import (
	"context"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

// An outside recommender's advice passes through the real server and engine to three agents, of which the last applies it.
func TestOutsideAdviceReachesAgents(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	dir := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", dir)
	file := func(name, content string) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		return filepath.Join(dir, name)
	}
	var posts atomic.Int64
	outside := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer outside":
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method == http.MethodGet:
			fmt.Fprint(w, `{"cpu": 3}`)
		case posts.Add(1) == 1:
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusConflict)
		}
	}))
	defer outside.Close()
	file("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: outside.Certificate().Raw})))
	httpConfig := file("http.yaml", "\ufefftls_config: {ca_file: ca.pem}\nauthorization: {credentials: outside}\n")

	tokens, as := "", map[string]string{}
	for _, role := range []string{"viewer", "source", "agent"} {
		tokens += fmt.Sprintf("%s %[1]s %x\n", role, sha256.Sum256([]byte(role)))
		as[role] = "--token-file=" + file(role, "\ufeff"+role+"\r\n")
	}
	stack := stacktest.Start(t, server.Config{
		Tokens: file("tokens", tokens), Policy: file("policy.yaml", "defaults: {rule: {external: {max_age: 30m}}}"),
	})
	t.Setenv("TIDEMARK_SERVER", stack.Addr)
	require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{
		{Name: "prod/db", Size: size.Size{CPUMillis: 2000, MemoryBytes: 1 << 30, Replicas: 1}},
	}))
	runUntil := func(done func(*tidemarkv1.Recommendation) bool, args ...string) (r *tidemarkv1.Recommendation) {
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		running.Go(func() { run(ctx, args, io.Discard, t.Output()) })
		viewing := metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer viewer")
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			response, err := stack.Client.GetRecommendation(viewing, &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
			r = response.GetRecommendation()
			assert.True(t, done(r), "%v %v", r, err)
		}, 2*time.Minute, 50*time.Millisecond)
		return r
	}

	db := stack.ClickHouse
	runUntil(func(r *tidemarkv1.Recommendation) bool { return r.GetTarget().GetCpuMillis() == 3000 },
		"source", "external", as["source"], "--url", outside.URL, "--external-http-config", httpConfig, "--interval=1s",
		"--clickhouse-addr", db.Addr, "--clickhouse-database", db.Database, "--clickhouse-user", db.Username, "--clickhouse-password", db.Password)

	status, _, stderr := command(t, "agent", "webhook", outside.URL, "--webhook-http-config", httpConfig, as["viewer"])
	require.Equal(t, 1, status)
	require.Contains(t, stderr, "the role agent")
	require.Zero(t, posts.Load(), "a viewer's token resizes nothing")

	failed := runUntil(func(r *tidemarkv1.Recommendation) bool { return r.GetScalingReport() != nil },
		"agent", "exec", as["agent"], "--", "sh", "-c", "seq 500000 >&2; echo no quota >&2; exit 1")
	require.Regexp(t, `(?s)^.{1,600}no quota$`, failed.GetScalingReport().GetMessage())

	runUntil(func(r *tidemarkv1.Recommendation) bool { return r.GetCurrent().GetCpuMillis() == 3000 },
		"agent", "webhook", outside.URL, "--webhook-http-config", httpConfig, as["agent"])
}

func TestConstraintIsNamedUntilTheRecommendationChanges(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	stack := stacktest.Start(t, server.Config{})
	t.Setenv("TIDEMARK_SERVER", stack.Addr)
	evaluate := func(memory int64) int64 {
		require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{{Name: "prod/db", Size: size.Size{CPUMillis: 1000, MemoryBytes: memory, Replicas: 1}}}))
		response, err := stack.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/db"})
		require.NoError(t, err)
		return response.GetRecommendation().GetRevision()
	}
	const message = "it gets 1Gi of memory instead of 1088Mi"
	_, err := stack.Client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
		Service: "prod/db", Revision: evaluate(1 << 30), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, Message: message, Constraint: "LimitRange cap",
	})
	require.NoError(t, err)
	outputs := map[string]string{"status": "prod/db: constrained: " + message, "list": "CONSTRAINED(LimitRange cap)", "explain prod/db": "constraint: " + message}
	for args, want := range outputs {
		_, stdout, stderr := command(t, strings.Fields(args)...)
		assert.Contains(t, stdout+stderr, want)
	}
	evaluate(2 << 30)
	for args, want := range outputs {
		_, stdout, stderr := command(t, strings.Fields(args)...)
		assert.NotContains(t, stdout+stderr, want)
	}
}

func TestEveryReasonOfAnAgentForAnUnappliedTargetIsShown(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	stack := stacktest.Start(t, server.Config{})
	t.Setenv("TIDEMARK_SERVER", stack.Addr)
	for name, outcome := range map[string]tidemarkv1.ScalingOutcome{
		"prod/waits":   tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED,
		"prod/refuses": tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED,
		"prod/fails":   tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED,
	} {
		require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{{Name: name, Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}}))
		response, err := stack.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: name})
		require.NoError(t, err)
		const message = "only 2 of its 3 replicas are ready"
		_, err = stack.Client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
			Service: name, Revision: response.GetRecommendation().GetRevision(), Outcome: outcome, Message: message,
		})
		require.NoError(t, err)
		for _, args := range [][]string{{"explain", name}, {"get", name, "-o", "wide"}} {
			_, stdout, _ := command(t, args...)
			assert.Contains(t, stdout, message, args)
		}
	}
}
