package main

import (
	"encoding/csv"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestSavingsOfManyLongNames(t *testing.T) {
	testenv.Slow(t)
	stack := stacktest.Start(t, server.Config{})
	services := make([]model.Service, 1000)
	for i := range services {
		services[i] = model.Service{Name: fmt.Sprintf("prod/%0248d", i), Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}
	}
	require.NoError(t, stack.DB.SaveSizes(t.Context(), services))
	require.EventuallyWithT(t, func(collect *assert.CollectT) {
		_, stdout, stderr := command(t, "savings", "--server", stack.Addr)
		assert.Contains(collect, stdout, "ALL 1,000 SERVICES", stderr)
	}, time.Minute, 100*time.Millisecond)
}

func TestSavingsShowPoolsOnlyForTheWholeFleet(t *testing.T) {
	stack, ctx := stacktest.Start(t, server.Config{CPUPrice: 25}), t.Context()
	require.NoError(t, stack.DB.SaveSizes(ctx, []model.Service{{Name: "shop/db", Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}}))
	_, err := stack.Client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: "shop/db"})
	require.NoError(t, err)
	report := func(args ...string) string {
		_, stdout, stderr := command(t, append([]string{"savings", "--server", stack.Addr}, args...)...)
		require.Contains(t, stdout, "shop/db", stderr)
		return stdout
	}
	assert.Contains(t, report(), "the effect on the bill is unknown")

	room := &tidemarkv1.NodeResources{CpuMillis: 4000, MemoryBytes: 16 << 30}
	require.NoError(t, nodeWriter(stack.Client)(ctx, &tidemarkv1.WriteNodesRequest{
		Source: "test", Notes: []string{"A note\x1b[2J"},
		Nodes:     []*tidemarkv1.Node{{Name: "a", Pool: "db\x1b", Capacity: room, Allocatable: room}, {Name: "b", Pool: "db\x1b", Capacity: room, Allocatable: room}},
		PodGroups: []*tidemarkv1.PodGroup{{Namespace: "shop", Names: []string{"db-0"}, Nodes: []int32{0}, Pin: "budget"}},
	}))
	assert.Regexp(t, `(?s)db\\x1b +2→~1 +200 +~100 .*shop/db-0 pins the node a.*A note\\x1b`, report())
	assert.Contains(t, report("-o", "json"), `"sameTypes":{"nodes":1,"monthlyCost":100}`)
	assert.NotContains(t, report("shop/*"), "POOL")
	assert.Regexp(t, `^The nodes cost 200 USD a month, and could cost about 100: `, report())
	assert.Regexp(t, `(?s)^The requests are worth 25.00 USD.*\nmissing usage +1.00 +1.00 +25.00 +1 +shop/db\n.*\nTEAM .*\n\(none\) +1 +25.00`, report("shop/*", "--group-by", "team"))
}

func TestScanAndSavingsAgreeOnWhatIsFreed(t *testing.T) {
	testenv.Slow(t)
	// Each namespace has one pod, which should go from 4 cores to 1080m. A proxy goes from 100m to 60m. Only CPU has a price.
	withInit := func(cores float64) map[string]float64 {
		return map[string]float64{
			`kube_pod_init_container_info{container="setup"}`:                             1,
			`kube_pod_init_container_resource_requests{container="setup",resource="cpu"}`: cores,
		}
	}
	cluster := prometheustest.NewCluster(
		oversized("web", func(w *scannedWorkload) { w.Namespace = "plain" }),
		oversized("web", func(w *scannedWorkload) { w.Namespace, w.Series = "same-init", withInit(4) }),
		oversized("web", func(w *scannedWorkload) { w.Namespace, w.Series = "large-init", withInit(3) }),
		oversized("web", func(w *scannedWorkload) { w.Namespace, w.SideCar = "sidecars", true }),
	)
	address := prometheustest.Start(t, cluster, prometheustest.Config{History: 4 * 24 * time.Hour}).URL.String()
	flags := []string{"--prometheus-url", address, "--cpu-price", "20", "--backfill=4d", "--recall=4d"}
	up := startUp(t, t.TempDir(), flags...)
	scan := func(format string) string {
		status, stdout, stderr := scanning(t, append([]string{"scan", "-o", format}, flags...)...)
		require.Zero(t, status, stderr)
		return stdout
	}
	worthByTenant := func(t require.TestingT, text string) map[string]float64 {
		rows, err := csv.NewReader(strings.NewReader(text)).ReadAll()
		require.NoError(t, err)
		worth := map[string]float64{}
		for i := 1; i < len(rows); i++ {
			cell := func(heading string) string { return rows[i][slices.Index(rows[0], heading)] }
			money, err := strconv.ParseFloat(cell("savings_usd_per_month"), 64)
			require.NoError(t, err)
			require.Equal(t, strconv.FormatFloat(money/20, 'g', 6, 64), cell("savings_cores"))
			worth[cell("tenant")] += money
		}
		return worth
	}

	table, worth := scan("table"), worthByTenant(t, scan("csv"))
	require.InDeltaMapValues(t, map[string]float64{"plain": 58.4, "same-init": 0, "large-init": 20, "sidecars": 59.2}, worth, 0.001, table)
	for tenant, money := range worth {
		require.Regexp(t, fmt.Sprintf(`\n%s .* %s +\S+\n`, tenant, savings.FormatTotal(money)), table)
	}
	reserved := regexp.MustCompile(`\ninit containers +4.84 +1.31 +96.80 +2 +same-init/web\n`).FindString(table)
	require.NotEmpty(t, reserved, table)

	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, stdout, _ := command(t, "savings", "--server", up.server, "--all-containers", "-o", "csv")
		assert.Equal(c, worth, worthByTenant(c, stdout))
		_, stdout, _ = command(t, "savings", "--server", up.server, "--all-containers")
		assert.Contains(c, stdout, reserved)
	}, 3*time.Minute, time.Second)

	client, err := (&clientFlags{Server: up.server}).newClient()
	require.NoError(t, err)
	defer client.Close()
	tenants, err := client.ListTenants(t.Context(), &tidemarkv1.ListTenantsRequest{})
	require.NoError(t, err)
	inConsole := map[string]float64{}
	for _, tenant := range tenants.GetTenants() {
		inConsole[tenant.GetTenant()] = tenant.GetRequestedMonthlyCost() - tenant.GetRecommendedMonthlyCost()
	}
	require.InDeltaMapValues(t, worth, inConsole, 0.001)
}
