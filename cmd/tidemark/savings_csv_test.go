package main

import (
	"encoding/csv"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

// Two services on different pages were recommended half their CPU 20 and 10 days ago.
func TestSavingsAsCSVAreCompleteAndAgreeWithTheTable(t *testing.T) {
	testenv.Slow(t)
	stack := stacktest.Start(t, server.Config{CPUPrice: 20, Currency: "eur"})
	stack.Stop()
	current := size.Size{CPUMillis: 2000, MemoryBytes: 1 << 30, Replicas: 1}
	services := make([]model.Service, 1001)
	for i := range services {
		services[i] = model.Service{Name: fmt.Sprintf("prod/db-%04d", i), Size: current}
	}
	require.NoError(t, stack.DB.SaveSizes(t.Context(), services))
	for service, days := range map[string]int{"prod/db-0000": 20, "prod/db-1000": 10} {
		r := &tidemarkv1.Recommendation{
			Service: service, Revision: time.Now().UTC().AddDate(0, 0, -days).UnixMicro(),
			Current: model.SizeToAPI(current), Recommended: &tidemarkv1.Size{CpuMillis: 1000, Replicas: 1},
		}
		encoded, err := proto.Marshal(r)
		require.NoError(t, err)
		require.NoError(t, stack.DB.SaveRecommendations(t.Context(), []model.Change{{Recommendation: r, Encoded: encoded}}))
	}
	require.NoError(t, stack.ClickHouse.Open(t).Exec(t.Context(), fmt.Sprintf(`INSERT INTO %s.service_usage
		(service, slot, cpu_replicas, cpu_millis) SELECT 'prod/db-1000', toStartOfTenMinutes(now() - INTERVAL 15 DAY), 1, 1500`, stack.ClickHouse.Database)))
	stack.Restart(t)

	run := func(args string) string {
		status, stdout, stderr := command(t, strings.Fields("savings --server "+stack.Addr+" "+args)...)
		require.Zero(t, status, stderr)
		return stdout
	}
	read := func(args string) map[string]map[string]float64 {
		rows, err := csv.NewReader(strings.NewReader(run("-o csv " + args))).ReadAll()
		require.NoError(t, err)
		numbers := map[string]map[string]float64{}
		for _, row := range rows[1:] {
			numbers[row[0]] = map[string]float64{}
			for i, heading := range rows[0] {
				numbers[row[0]][heading], _ = strconv.ParseFloat(row[i], 64)
			}
		}
		return numbers
	}
	all := read("--for 30d")
	require.Len(t, all, 1001)
	last, table := all["prod/db-1000"], &tidemarkv1.GetSavingsResponse{}
	require.NoError(t, protojson.Unmarshal([]byte(run("--for 30d -o json")), table))
	require.InDelta(t, 0.5, last["past_saved_cores"], 0.01)
	require.InDelta(t, table.GetTotal().GetPast().GetSaved().GetCpuCores(), all["prod/db-0000"]["past_saved_cores"]+last["past_saved_cores"], 0.01)
	require.Zero(t, last["past_saved_gib"], "nothing was recommended")
	require.InDelta(t, 1.5, last["cpu_peak_cores"], 1e-9)
	require.Contains(t, last, "savings_eur_per_month")

	require.Regexp(t, `savings_eur_per_month,state.*\nprod/db-1000,prod,,2,,`, run("-o csv prod/db-1000"), "the peak is older than 8 days")
	require.Len(t, read("--limit 20 prod/db-00*"), 20)
	require.Empty(t, read("none/*"))
}

func TestOnlySavingsOffersCSV(t *testing.T) {
	for _, name := range []string{"list", "watch", "queue", "runs", "status"} {
		status, _, stderr := command(t, name, "-o", "csv")
		require.Equal(t, 1, status)
		require.Regexp(t, `--output must be one of .* "csv"`, stderr)
	}
}
