package backtest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

// Exports of the recording plain.
const (
	grafanaCPU = `"Time","{namespace=""prod"", workload=""a""}","{namespace=""prod"", workload=""b""}"
1767225600000,0.5,2
1767229200000,,undefined`
	grafanaMemory = `sep=,
"Time","prod/a","prod/b"
2026-01-01 00:00:00,1 GiB,1 GiB
2026-01-01 01:00:00,2.00 GiB,`
	prometheusCPU = `{"status":"success","data":{"resultType":"matrix","result":[
{"metric":{"namespace":"prod","workload":"a"},"values":[[1767225600.25,"0.5"],[1767229200.25,"NaN"]]},
{"metric":{"namespace":"prod","workload":"b"},"values":[[1767225600.25,"2"]]}]}}`
	prometheusMemory = `{"status":"success","data":{"resultType":"matrix","result":[
{"metric":{"__name__":"service:memory_rss:sum","service":"prod/a"},"values":[[1767225600,"1073741824"],[1767229200,"2147483648"]]},
{"metric":{"__name__":"service:memory_rss:sum","service":"prod/b"},"values":[[1767225600,"1073741824"]]}]}}`
)

func TestExportsGiveThePlainResult(t *testing.T) {
	want, err := read(file(t, plain), nil)
	require.NoError(t, err)
	for cpu, memory := range map[string]string{grafanaCPU: grafanaMemory, prometheusCPU: prometheusMemory} {
		cpu, memory := []string{file(t, cpu)}, []string{file(t, memory)}
		for _, files := range []backtest.Files{{CPU: cpu, Memory: memory}, {CPU: cpu, Usage: memory}} {
			got, err := collect(files.Recording(t.Context(), nil))
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		_, err := read(cpu[0], nil)
		require.ErrorContains(t, err, "--cpu-usage FILE", "bare numbers may be anything")
	}
}

func TestUnclearExportsAreRefused(t *testing.T) {
	change := func(old, to string) string { return strings.Replace(prometheusCPU, old, to, 1) }
	for _, test := range []struct{ cpu, want string }{
		{prometheusMemory, "measures memory, not CPU"},
		{grafanaMemory, `"1 GiB" is wrong`},
		{"Time,a\n2026-01-01 00:00:00,12%", `turn off "Formatted data"`},
		{plain, "pass it as --usage"},
		{change(`"b"`, `"a"`), `"prod/a" has several series`},
		{change(`"workload"`, `"service":"kubelet","pod"`), "do not name a service"},
		{change(`"workload"`, `"__name__":"cpu_seconds_total","workload"`), "is a counter"},
		{change(`"NaN"`, `"+Inf"`), `"+Inf"]: expected`},
		{change("matrix", "vector"), "not the response to a range query"},
		{change("NaN", strings.Repeat("1", 10<<20)), "limit of 4 MiB"},
		{prometheusCPU[:200], "truncated"},
		{prometheusCPU + prometheusCPU, "its own file"},
		{`{"status":"error","errorType":"bad_data","error":"too many points"}`, `the query failed: "too many points"`},
		{`{"data":{"result":[]}}`, "no series"},
	} {
		_, err := collect(backtest.Files{CPU: []string{file(t, test.cpu)}}.Recording(t.Context(), nil))
		require.ErrorContains(t, err, test.want)
	}
}

func TestExportsAtDifferentTimesAreRefused(t *testing.T) {
	cpu, memory := []byte("Time,a\n"), []byte("Time,a\n")
	for hour := range 36 {
		cpu, memory = fmt.Appendf(cpu, "%d,1\n", 10+3600*hour), fmt.Appendf(memory, "%d,1e9\n", 20+3600*hour)
	}
	_, err := collect(backtest.Files{CPU: []string{file(t, string(cpu))}, Memory: []string{file(t, string(memory))}}.Recording(t.Context(), nil))
	require.ErrorContains(t, err, "the same start and step")
}
