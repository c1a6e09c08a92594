package server_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func recommendations(s *servertest.Server) tidemarkv1.RecommendationServiceClient {
	return tidemarkv1.NewRecommendationServiceClient(s.Conn)
}

// requireReason checks the code and the ErrorInfo of an error.
func requireReason(t *testing.T, err error, code codes.Code, reason string) {
	t.Helper()
	require.Equal(t, code, status.Code(err), err)
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			require.Equal(t, reason, info.GetReason())
			return
		}
	}
	t.Errorf("no ErrorInfo: %v", err)
}

func TestKilledServiceGetsMoreMemoryAndWatchersHearOfIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		s.AddService(t, "prod/orders", nil)
		stream, err := recommendations(s).WatchRecommendations(t.Context(), &tidemarkv1.WatchRecommendationsRequest{})
		require.NoError(t, err)
		s.Kill("prod/orders")
		request := &tidemarkv1.EnqueueRequest{
			Service: "prod/orders", Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL, SignalTime: timestamppb.Now(),
		}
		response, err := recommendations(s).Enqueue(t.Context(), request)
		require.NoError(t, err)
		require.Equal(t, tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_QUEUED, response.GetOutcome())

		for {
			event, err := stream.Recv()
			require.NoError(t, err)
			if target := event.GetRecommendation().GetTarget(); target.GetMemoryBytes() > 8<<30 {
				require.GreaterOrEqual(t, float64(target.GetMemoryBytes()), 1.2*8*(1<<30))
				require.Equal(t, "KILLED_FOR_MEMORY", event.GetRecommendation().GetReasons()[0].GetCode())
				break
			}
		}
		response, err = recommendations(s).Enqueue(t.Context(), request)
		require.NoError(t, err)
		require.Equal(t, tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_UP_TO_DATE, response.GetOutcome(), "the signal was seen")
	})
}

// Most pods of a cluster are small.
func TestSmallServicesShrinkButNeverGrowWithoutNeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		s.SetSize("prod/small", size.Size{CPUMillis: 200, MemoryBytes: 512 << 20, Replicas: 3}, nil)
		s.SetUsage("prod/small", 20, 60<<20)
		advice := s.Evaluate(t, "prod/small").GetRecommended()
		require.EqualValues(t, 30, advice.GetCpuMillis())
		require.EqualValues(t, 128<<20, advice.GetMemoryBytes())

		s.SetSize("prod/tiny", size.Size{CPUMillis: 20, MemoryBytes: 32 << 20, Replicas: 3}, nil)
		s.SetUsage("prod/tiny", 5, 20<<20)
		advice = s.Evaluate(t, "prod/tiny").GetRecommended()
		require.EqualValues(t, 10, advice.GetCpuMillis())
		require.EqualValues(t, 32<<20, advice.GetMemoryBytes())
	})
}

func TestUnknownServiceIsRefusedAndNewOneIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		_, err := recommendations(s).Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/orders"})
		requireReason(t, err, codes.NotFound, "SERVICE_NOT_FOUND")
		require.ErrorContains(t, err, "prod/orders")

		s.SetSize("prod/orders", size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}, nil)
		require.Equal(t, "prod/orders", s.Evaluate(t, "prod/orders").GetService())

		s.SetSize("prod/users", size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}, nil)
		time.Sleep(5 * time.Second)
		r, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/users"})
		require.NoError(t, err)
		require.NotZero(t, r.GetRecommendation().GetRevision(), "nobody had to ask for it")
		require.Equal(t, []tidemarkv1.Trigger{tidemarkv1.Trigger_TRIGGER_PERIODIC}, r.GetRecommendation().GetTriggers(), "kills go first")

		s.SetSize("prod/users", size.Size{}, nil)
		time.Sleep(5 * time.Second)
		_, err = recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/users"})
		requireReason(t, err, codes.NotFound, "SERVICE_NOT_FOUND")
	})
}

func TestNewSizeIsNoticedAndRepeatedOneCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		has := size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}
		s.SetSize("prod/orders", has, nil)
		evaluated := func() time.Time {
			time.Sleep(10 * time.Second)
			r, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
			require.NoError(t, err)
			return r.GetRecommendation().GetEvaluateTime().AsTime()
		}
		before := evaluated()

		s.SetSize("prod/orders", has, nil)
		require.Equal(t, before, evaluated())

		has.CPUMillis = 2000
		s.SetSize("prod/orders", has, nil)
		require.Greater(t, evaluated(), before)

		time.Sleep(time.Hour - 59*time.Second)
		for range 40 { // around the time at which the sizes of all services are read again
			has.CPUMillis++
			s.SetSize("prod/orders", has, nil)
			time.Sleep(3 * time.Second)
			r, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
			require.NoError(t, err)
			require.EqualValues(t, has.CPUMillis, r.GetRecommendation().GetCurrent().GetCpuMillis())
		}
	})
}

func TestRestartKeepsEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.StartOn(t, servertest.NewTables(), server.Config{WithoutAgents: true})
		for i := range 20 {
			s.AddService(t, fmt.Sprintf("prod/%d", i), nil)
		}
		list := func(s *servertest.Server) map[string]int64 {
			response, err := recommendations(s).ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{})
			require.NoError(t, err)
			revisions := map[string]int64{}
			for _, r := range response.GetRecommendations() {
				revisions[r.GetService()] = r.GetRevision()
			}
			return revisions
		}
		before := list(s)
		s.Stop(t)
		s = servertest.StartOn(t, s.Tables, server.Config{})
		require.Equal(t, before, list(s))
		time.Sleep(time.Minute)
		require.Equal(t, before, list(s), "evaluated again, the answers are the same")
	})
}

func TestServerThatIsStoppedWhileItStartsEndsWithoutAnError(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	for range 20 {
		s, err := server.New(server.Config{Listen: "localhost:0"}, servertest.NewTables(), slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		require.NoError(t, s.Run(ctx))
	}
}

func TestOutageOfClickHouseBlamesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		s.AddService(t, "prod/orders", nil)
		s.Fail(fmt.Errorf("%w: connection refused: %w", clickhouse.ErrUnavailable, context.DeadlineExceeded))

		_, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
		require.NoError(t, err, "reads go on")
		_, err = recommendations(s).Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/orders"})
		requireReason(t, err, codes.Unavailable, "DATABASE_UNAVAILABLE")
		queue := tidemarkv1.NewQueueServiceClient(s.Conn)
		during, err := queue.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(during.GetProblems()), "connection refused")

		s.Fail(nil)
		time.Sleep(10 * time.Second)
		after, err := queue.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Empty(t, after.GetProblems())
		require.Zero(t, after.GetFailed()+after.GetBackingOff()+after.GetRunning()+after.GetUrgent().GetWaiting())
	})
}

// Each problem has to be gone from the status when it is over.
func TestStatusNamesProblemsWhileTheyLast(t *testing.T) {
	testenv.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		certificate, key := writeCertificate(t)
		rightKey, err := os.ReadFile(key)
		require.NoError(t, err)
		s := servertest.StartOn(t, servertest.NewTables(), server.Config{TLSCert: certificate, TLSKey: key})
		s.AddService(t, "prod/orders", nil)
		sweep := func() {
			s.SetUsage("prod/orders", 2000, 4<<30)
			_, err := recommendations(s).Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{
				Service: "prod/orders", Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC,
			})
			require.NoError(t, err)
		}
		report := func(outcome tidemarkv1.ScalingOutcome) {
			r, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
			require.NoError(t, err)
			_, err = recommendations(s).ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
				Service: "prod/orders", Revision: r.GetRecommendation().GetRevision(), Outcome: outcome, Message: "quota exceeded",
			})
			require.NoError(t, err)
		}
		problems := func() string {
			time.Sleep(time.Minute)
			conn, err := grpc.NewClient(s.Target, s.Dial...) // which has to succeed all the time
			require.NoError(t, err)
			defer conn.Close()
			status, err := tidemarkv1.NewQueueServiceClient(conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
			require.NoError(t, err)
			return strings.Join(status.GetProblems(), "\n")
		}
		for _, test := range []struct {
			named      string
			begin, end func()
		}{
			{"away for a test", func() { s.Fail(fmt.Errorf("%w: away for a test", clickhouse.ErrUnavailable)) }, func() { s.Fail(nil) }},
			{"grant it", func() { s.Fail(fmt.Errorf("%w: grant it", clickhouse.ErrSetup)) }, func() { s.Fail(nil) }},
			{
				"such as prod/orders: quota exceeded",
				func() { report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED) },
				func() { report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED) },
			},
			{
				"--tls-key",
				func() { require.NoError(t, os.WriteFile(key, nil, 0o600)) },
				func() { require.NoError(t, os.WriteFile(key, rightKey, 0o600)) },
			},
			{"tidemark source clickhouse", func() { s.Kill("prod/orders") }, sweep},
			{"tidemark source cron", func() { time.Sleep(time.Hour) }, sweep},
		} {
			require.Empty(t, problems(), "before: %s", test.named)
			test.begin()
			require.Contains(t, problems(), test.named)
			test.end()
			require.Empty(t, problems(), "after: %s", test.named)
		}
		time.Sleep(6 * time.Hour)
		require.Contains(t, problems(), "renew the certificate")
	})
}

// An exporter that suddenly reads a tenth must not shrink a fleet within minutes.
func TestBrakeBoundsHowManyAreLowered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := servertest.NewTables()
		for i := range 400 {
			name := fmt.Sprintf("prod/%d", i)
			tables.SetSize(name, size.Size{CPUMillis: 8000, MemoryBytes: 32 << 30, Replicas: 1}, nil)
			tables.SetUsage(name, 400, 1<<30)
		}
		s := servertest.StartOn(t, tables, server.Config{})
		lowered := func() int32 {
			time.Sleep(time.Minute)
			response, err := recommendations(s).ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{
				Filter: &tidemarkv1.Filter{MinChangePercent: 1},
			})
			require.NoError(t, err)
			return int32(len(response.GetRecommendations()))
		}
		require.EqualValues(t, 20, lowered())
		for i := range 400 {
			name := fmt.Sprintf("prod/%d", i)
			tables.SetUsage(name, 800, 2<<30)
			s.Evaluate(t, name)
		}
		require.EqualValues(t, 20, lowered(), "whoever needs a little more keeps its turn")
		s.Stop(t)
		s = servertest.StartOn(t, tables, server.Config{})
		require.EqualValues(t, 20, lowered(), "a restart is no new hour")
		response, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.EqualValues(t, 380, response.GetHeld()["BRAKE"])

		toLower, err := recommendations(s).ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{
			Filter: &tidemarkv1.Filter{MinChangePercent: 1},
		})
		require.NoError(t, err)
		for _, r := range toLower.GetRecommendations() {
			tables.SetSize(r.GetService(), model.SizeFromAPI(r.GetTarget()), nil)
			s.Evaluate(t, r.GetService())
		}
		s.Stop(t)
		s = servertest.StartOn(t, tables, server.Config{})
		require.Zero(t, lowered(), "those that have been applied count, too")
	})
}

func TestBrakeLetsAKilledServiceHaveMoreMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := servertest.NewTables()
		for i := range 30 {
			name := fmt.Sprintf("prod/%d", i)
			tables.SetSize(name, size.Size{CPUMillis: 8000, MemoryBytes: 32 << 30, Replicas: 1}, nil)
			tables.SetUsage(name, 400, 1<<30)
		}
		s := servertest.StartOn(t, tables, server.Config{})
		time.Sleep(time.Minute)
		for i := range 30 {
			name := fmt.Sprintf("prod/%d", i)
			tables.Kill(name)
			require.Greater(t, s.Evaluate(t, name).GetTarget().GetMemoryBytes(), int64(32<<30), name)
		}
	})
}

func TestLabelAndPolicyFileHoldChangesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "policies.yaml")
		require.NoError(t, os.WriteFile(file, []byte("hold: false\n"), 0o600))
		s := servertest.StartOn(t, servertest.NewTables(), server.Config{Policy: file})
		tomorrow := time.Now().Add(24 * time.Hour).Format(time.DateOnly)
		s.AddService(t, "prod/frozen", map[string]string{"tidemark.dev/hold-until": tomorrow})
		s.AddService(t, "prod/orders", nil)
		s.Kill("prod/frozen")
		s.Kill("prod/orders")
		frozen := s.Evaluate(t, "prod/frozen")
		require.Equal(t, frozen.GetCurrent().GetMemoryBytes(), frozen.GetTarget().GetMemoryBytes())
		require.Greater(t, frozen.GetRecommended().GetMemoryBytes(), frozen.GetTarget().GetMemoryBytes())
		require.Equal(t, "HOLD_UNTIL", frozen.GetReasons()[0].GetCode())
		require.Greater(t, s.Evaluate(t, "prod/orders").GetTarget().GetMemoryBytes(), int64(8<<30))

		require.NoError(t, os.WriteFile(file, []byte("hold: true\n"), 0o600))
		time.Sleep(10 * time.Second)
		r, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
		require.NoError(t, err)
		require.Equal(t, "HOLD", r.GetRecommendation().GetReasons()[0].GetCode(), "a changed file counts at once")
		status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Contains(t, strings.Join(status.GetWarnings(), "\n"), "`hold: true`")
	})
}

func TestWrongRequestsSayWhatIsRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		for want, filter := range map[string]*tidemarkv1.Filter{
			"filter.label_selector": {LabelSelector: "tier in gold"},
			"filter.services[0]":    {Services: []string{"["}},
			"filter.services: must": {Services: slices.Repeat([]string{"prod/*"}, 10_001)}, // each is compared with each service
			"filter.states[0]":      {States: []tidemarkv1.RecommendationState{99}},
		} {
			_, err := recommendations(s).ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{Filter: filter})
			requireReason(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
			require.ErrorContains(t, err, want)

			stream, err := recommendations(s).WatchRecommendations(t.Context(), &tidemarkv1.WatchRecommendationsRequest{Filter: filter})
			require.NoError(t, err)
			_, err = stream.Recv()
			requireReason(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
		}
		_, err := recommendations(s).Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: strings.Repeat("x", 300_000)})
		requireReason(t, err, codes.InvalidArgument, "INVALID_ARGUMENT") // ClickHouse takes no query of that length
	})
}

func TestWatchEndsWhenItsTokenIsRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tokens := filepath.Join(t.TempDir(), "tokens")
		allow := func(name string) {
			require.NoError(t, os.WriteFile(tokens, fmt.Appendf(nil, "%s agent %x\n", name, sha256.Sum256([]byte(name))), 0o600))
		}
		allow("ann")
		s := servertest.StartOn(t, servertest.NewTables(), server.Config{Tokens: tokens})
		ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer ann")
		stream, err := recommendations(s).WatchRecommendations(ctx, &tidemarkv1.WatchRecommendationsRequest{})
		require.NoError(t, err)
		_, err = stream.Recv()
		require.NoError(t, err)

		allow("bob")
		for range 10 { // one at least every ten seconds
			if _, err = stream.Recv(); err != nil {
				break
			}
		}
		requireReason(t, err, codes.Unauthenticated, "UNAUTHENTICATED")
	})
}

func TestServersForwardTokensOnlyWithTLSOrAWaiver(t *testing.T) {
	directory := t.TempDir()
	tokens, kubeconfig := filepath.Join(directory, "tokens"), filepath.Join(directory, "kubeconfig")
	require.NoError(t, os.WriteFile(tokens, fmt.Appendf(nil, "ann viewer %x\n", sha256.Sum256([]byte("ann"))), 0o600))
	require.NoError(t, os.WriteFile(kubeconfig, []byte("{clusters: [{name: a, cluster: {server: 'http://127.0.0.1:1'}}], "+
		"contexts: [{name: a, context: {cluster: a}}], current-context: a}"), 0o600))
	for name, test := range map[string]struct {
		config    server.Config
		isRefused bool
	}{
		"another machine": {server.Config{Tokens: tokens, Advertise: "192.0.2.1:8433"}, true},
		"with a waiver":   {server.Config{Tokens: tokens, Advertise: "192.0.2.1:8433", InsecureToken: true}, false},
		"without tokens":  {server.Config{Advertise: "192.0.2.1:8433"}, false},
		"this machine":    {server.Config{Tokens: tokens, Advertise: "[::1]:8433"}, false},
	} {
		config := test.config
		config.Listen, config.LeaderElect, config.Kubeconfig = "localhost:0", true, kubeconfig
		_, err := server.New(config, servertest.NewTables(), slog.New(slog.DiscardHandler))
		if test.isRefused {
			require.ErrorContains(t, err, "--insecure-token", name)
		} else {
			require.NoError(t, err, name)
		}
	}
}

func TestFollowerReadsItsTokensAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		directory := t.TempDir()
		tokens, kubeconfig := filepath.Join(directory, "tokens"), filepath.Join(directory, "kubeconfig")
		allow := func(name string) {
			require.NoError(t, os.WriteFile(tokens, fmt.Appendf(nil, "%s viewer %x\n", name, sha256.Sum256([]byte(name))), 0o600))
		}
		allow("ann")
		require.NoError(t, os.WriteFile(kubeconfig, []byte("{clusters: [{name: a, cluster: {server: 'http://127.0.0.1:1'}}], "+
			"contexts: [{name: a, context: {cluster: a}}], current-context: a}"), 0o600))
		s := servertest.StartOn(t, servertest.NewTables(), server.Config{
			Tokens: tokens, LeaderElect: true, Lease: "tidemark/tidemark", Advertise: "localhost:8433", Kubeconfig: kubeconfig,
		})
		call := func(token string) error {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
			_, err := recommendations(s).GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
			return err
		}
		requireReason(t, call("bob"), codes.Unauthenticated, "UNAUTHENTICATED")
		allow("bob")
		time.Sleep(10 * time.Second)
		requireReason(t, call("bob"), codes.Unavailable, "NOT_READY") // there is no leader to ask
	})
}

func TestOpenServerDoesNotStart(t *testing.T) {
	_, err := server.New(server.Config{Listen: "0.0.0.0:8433"}, servertest.NewTables(), nil)
	require.ErrorContains(t, err, "--tokens")
	_, err = server.New(server.Config{Listen: "0.0.0.0:8433", Insecure: true}, servertest.NewTables(), nil)
	require.NoError(t, err)
}

// writeCertificate makes a certificate for localhost and returns its files.
func writeCertificate(t *testing.T) (certificate, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{"localhost"}, NotAfter: time.Now().Add((14*24 + 6) * time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	require.NoError(t, err)
	encoded, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	certificate, key = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	require.NoError(t, os.WriteFile(certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), 0o600))
	require.NoError(t, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}), 0o600))
	return certificate, key
}
