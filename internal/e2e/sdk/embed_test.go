package sdk

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/storage"
)

// self is the service that the example's own source reports.
const self = "example/self"

func TestAnotherModuleEmbedsTheServer(t *testing.T) {
	testenv.Only(t, "sdk")
	p := project(t.TempDir())
	p.run(t, doctest.Blocks(t, "docs/api/clients.md", "Embedding the server")[0].Script)

	t.Run("embedded engine", func(t *testing.T) {
		sizer, client := startSizer(t, p, "")
		awaitTarget(t, client, 1024)
		_, err := client.WriteSamples(t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
			{Service: self, Replica: "self-0", Metric: "memory_kill_bytes", Value: 1 << 30},
		}})
		require.NoError(t, err)
		require.NoError(t, sizer.Signal(os.Interrupt))
		require.Zero(t, sizer.ExitCode(t))

		_, client = startSizer(t, p, "")
		awaitTarget(t, client, 1280)
		_, err = client.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: self})
		require.NoError(t, err)
	})

	t.Run("outside ClickHouse", func(t *testing.T) {
		address := clickhousetest.Start(t)
		_, client := startSizer(t, p, "--clickhouse-addr "+address.Addr, "TIDEMARK_CLICKHOUSE_DATABASE="+address.Database,
			"TIDEMARK_CLICKHOUSE_USER="+address.Username, "TIDEMARK_CLICKHOUSE_PASSWORD="+address.Password)
		awaitTarget(t, client, 1024)

		// The server hears of this OOM kill from a built-in source.
		db, err := storage.Open(storage.Config{
			Addr: []string{address.Addr}, Database: address.Database, User: address.Username, Password: address.Password,
		})
		require.NoError(t, err)
		defer db.Close()
		require.NoError(t, db.SaveSamples(t.Context(), oomKill(self, 1<<30)))
		awaitTarget(t, client, 1280)
	})

	t.Run("own tables", func(t *testing.T) {
		output := p.run(t, `mkdir own; cp "$CHECKOUT"/storage/example_test.go own; go test -v -vet=off ./own`)
		require.Contains(t, output, "PASS: Example_ownTables")
	})
}

func startSizer(t *testing.T, p project, flags string, env ...string) (*process.Process, *tidemark.Client) {
	t.Helper()
	address := porttest.Reserve(t)
	client, err := tidemark.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return p.start(t, "./sizer --http-listen 127.0.0.1:0 --listen "+address+" "+flags, env...), client
}

func awaitTarget(t *testing.T, client *tidemark.Client, mebibytes int64) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		response, err := client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: self})
		require.NoError(c, err)
		require.Equal(c, mebibytes, response.GetRecommendation().GetTarget().GetMemoryBytes()>>20)
	}, timeout, tick)
}
