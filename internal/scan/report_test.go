package scan

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// resultOf returns the result of a scan in which a core costs 20 USD.
func resultOf(recommendations ...*tidemarkv1.Recommendation) *Result {
	result := &Result{input: &Input{tables: noHistory{}}, query: Query{Prices: savings.Prices{Core: 20}}, Currency: "USD"}
	for _, r := range recommendations {
		result.Services = append(result.Services, &tidemarkv1.ServiceSummary{Recommendation: r})
	}
	return result
}

// shrinking returns a service whose two replicas should go from 4 cores to 1.
func shrinking(name string) *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Service: name, Current: &tidemarkv1.Size{CpuMillis: 4000, Replicas: 2}, Recommended: &tidemarkv1.Size{CpuMillis: 1000, Replicas: 2},
	}
}

func TestScanSaysWhichResizesAreNotEstimated(t *testing.T) {
	room := &tidemarkv1.NodeResources{CpuMillis: 8000, MemoryBytes: 32 << 30}
	result := resultOf(shrinking("far/web"))
	result.input.readNodes = func(context.Context) ([]*tidemarkv1.WriteNodesRequest, []string, error) {
		return []*tidemarkv1.WriteNodesRequest{{Nodes: []*tidemarkv1.Node{{Name: "a", Pool: "general", Capacity: room, Allocatable: room}}}}, nil, nil
	}
	pools, err := result.Pools(t.Context())
	require.NoError(t, err)
	require.Contains(t, pools.Notes[0], "no pod in these pools, such as far/web")
}

func TestRoomOfAnInitContainerIsNotFreed(t *testing.T) {
	db := shrinking("shop/db")
	db.Labels = map[string]string{labelname.InitFollows: "setup"}
	report := resultOf(db, shrinking("shop/web")).Report(t.Context())
	require.Equal(t, []string{"0.00", "120"}, []string{report.Rows[0].Money, report.Rows[1].Money})
}

func TestSummaryCountsEveryServiceThatExportWithholds(t *testing.T) {
	plain, rounded := shrinking("shop/plain"), shrinking("shop/rounded")
	plain.Withheld = []string{"cpu"}
	// Both amounts are printed as 8Gi, so no cell has parentheses.
	rounded.Current.MemoryBytes, rounded.Recommended.MemoryBytes, rounded.Withheld = 8<<30+1<<20, 8<<30, []string{"memory"}

	var table strings.Builder
	require.NoError(t, resultOf(plain, rounded, shrinking("shop/free")).Report(t.Context()).PrintTable(&table, Wide))
	require.Regexp(t, `shop/plain +4→\(1\) `, table.String())
	require.Regexp(t, `shop/rounded +4→1 .* 8Gi `, table.String())
	require.Contains(t, table.String(), "of 2 of the services")
}

func TestReportSaysHowToGetAMissingRequestAndWhereASettingGoes(t *testing.T) {
	result := resultOf(&tidemarkv1.Recommendation{
		Service: "shop/bare", Current: &tidemarkv1.Size{Replicas: 2}, Recommended: &tidemarkv1.Size{CpuMillis: 500},
		Withheld: []string{"cpu"}, Reasons: []*tidemarkv1.Reason{{Code: "NO_REQUEST"}},
	})
	result.Breakdown = &tidemarkv1.Breakdown{Currency: "USD", Causes: []*tidemarkv1.IdleCause{{LargestService: "shop/bare"}}}
	report := result.Report(t.Context())
	var table, page strings.Builder
	require.NoError(t, report.PrintTable(&table, Wide))
	require.NoError(t, report.PrintPage(t.Context(), &page))
	for _, text := range []string{"-20.00", "count only their raises", "set_missing_requests: true", "--policy FILE", "by whole nodes"} {
		require.Contains(t, strings.Join(strings.Fields(table.String()), " "), text)
		require.Contains(t, page.String(), text)
	}
}

func TestAdviceIsListedByItsWorth(t *testing.T) {
	small, large := shrinking("shop/small"), shrinking("shop/large")
	small.Advice = []*tidemarkv1.Advice{{FreedCpuMillis: 1000, Sentence: "Lower <b>."}}
	large.Advice = []*tidemarkv1.Advice{{FreedCpuMillis: 5000, FreedMemoryBytes: 1 << 30, Sentence: "Lower it."}}
	report := resultOf(small, large).Report(t.Context())
	var table, page strings.Builder
	require.NoError(t, report.PrintTable(&table, Wide))
	require.Regexp(t, `Advice for shop/large, worth 100 USD a month: Lower it.\nAdvice for shop/small, worth 20.00 USD`, table.String())
	require.NoError(t, report.PrintPage(t.Context(), &page))
	require.Contains(t, page.String(), "shop/small</a>, worth 20.00 USD a month: Lower &lt;b&gt;.")
}

func TestNamesOfPoolsStayText(t *testing.T) {
	const name = "<img>\x1b[2J"
	report := resultOf().Report(t.Context())
	report.Bill = Pools{poolapi.EncodeReport(nodepool.Report{
		Caveats: []string{name},
		Pools:   []nodepool.Pool{{Usage: nodepool.Usage{Cluster: "east", Name: name, Cost: 1}}, {Usage: nodepool.Usage{Cluster: name}}},
		Pins:    []nodepool.PinnedNode{{Node: name, Pod: name}},
	}, name)}
	var text, page strings.Builder
	require.NoError(t, report.PrintTable(&text, Narrow))
	require.NoError(t, report.PrintPage(t.Context(), &page))
	require.Contains(t, page.String(), "east/&lt;img&gt;")
	require.NotContains(t, page.String(), "bound by")
	require.NotContains(t, page.String(), "<img>")
	require.NotContains(t, text.String()+page.String(), "\x1b")
}

type noHistory struct{}

func (noHistory) Histories(context.Context, []string, time.Time) (map[string]*model.History, error) {
	return map[string]*model.History{}, nil
}

func (noHistory) Recycle(map[string]*model.History) {}

func TestScanPageKeepsNamesAsText(t *testing.T) {
	const name = `"><b>/<script>alert(1)</script>`
	var page strings.Builder
	result := resultOf(&tidemarkv1.Recommendation{
		Service: name, Reasons: []*tidemarkv1.Reason{{Code: "CPU_AT_LIMIT", Message: name}, {Code: name, Message: name}},
		Workload: &tidemarkv1.Workload{Kind: "Deployment", Namespace: name, Name: name, Container: name},
		Current:  &tidemarkv1.Size{CpuMillis: 1}, Recommended: &tidemarkv1.Size{CpuMillis: 2},
	})
	result.input, result.Currency = &Input{tables: noHistory{}, name: name, warnings: []string{name}}, name
	result.query.GroupBy, result.Breakdown = name, &tidemarkv1.Breakdown{
		Sentence: name, Currency: name, Groups: []*tidemarkv1.RequestSum{{Name: name}},
		Causes: []*tidemarkv1.IdleCause{{Title: name, LargestService: name, NextStep: name + "`" + name + "`"}},
	}
	require.NoError(t, result.Report(t.Context()).PrintPage(t.Context(), &page))
	require.Contains(t, page.String(), "throttling")
	require.Contains(t, page.String(), "kind: Deployment")
	require.NotContains(t, page.String(), "<script>alert")
	require.NotContains(t, page.String(), "<b>")
}
