package backtest_test

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const header = "service,ts_unix,cpu_cores,mem_bytes\n"

func file(t testing.TB, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "usage.csv")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func read(path string, services map[string]backtest.Service) ([]backtest.Service, error) {
	return collect(backtest.Recording(path, services))
}

func collect(source backtest.Source) ([]backtest.Service, error) {
	var all []backtest.Service
	for service, err := range source {
		if err != nil {
			return all, err
		}
		all = append(all, *service)
	}
	return all, nil
}

func TestRecording(t *testing.T) {
	const content = header + "a,600,0.1,1000\na,900,,2000\na,4500,2,\nb,600,1,1\n"
	services, err := backtest.Services(file(t, "service,kind,interval_s,prov_cpu_cores,prov_mem_bytes\na,vm,300,0.5,4Gi\nb,,300,,\n"))
	require.NoError(t, err)
	want := []backtest.Service{
		{
			RecordingEnd: 4500,
			Name:         "a", Labels: map[string]string{"kind": "vm", "interval_s": "300"}, Provisioned: size.Size{CPUMillis: 500, MemoryBytes: 4 << 30},
			Samples: []backtest.Sample{
				{Time: 600, Seconds: 300, CPUMillis: 100, MemoryBytes: 1000, CPUKnown: true, MemoryKnown: true},
				{Time: 900, Seconds: 300, MemoryBytes: 2000, MemoryKnown: true},
				{Time: 4500, Seconds: 300, CPUMillis: 2000, CPUKnown: true}, // after a gap
			},
		},
		{
			Name: "b", Labels: map[string]string{"interval_s": "300"}, RecordingEnd: 4500,
			Samples: []backtest.Sample{{Time: 600, Seconds: 60, CPUMillis: 1000, MemoryBytes: 1, CPUKnown: true, MemoryKnown: true}},
		},
	}

	got, err := read(file(t, content), services)
	require.NoError(t, err)
	require.Equal(t, want, got)

	var packed bytes.Buffer
	writer := gzip.NewWriter(&packed)
	_, err = writer.Write([]byte(content))
	require.NoError(t, err)
	require.NoError(t, writer.Close())
	got, err = read(file(t, packed.String()), services)
	require.NoError(t, err)
	require.Equal(t, want, got)
}

func TestRecordingWithAPageCache(t *testing.T) {
	got, err := read(file(t, "service,ts_unix,cpu_cores,mem_bytes,cache_bytes\na,600,1,1Gi,3Gi\na,900,1,1Gi,0\na,1200,1,1Gi,\n"), nil)
	require.NoError(t, err)
	samples := got[0].Samples
	require.InDelta(t, 3<<30, samples[0].CacheBytes, 0)
	require.Equal(t, []bool{true, true, false}, []bool{samples[0].CacheKnown, samples[1].CacheKnown, samples[2].CacheKnown})
}

const plain = header + "prod/a,1767225600,0.5,1073741824\nprod/a,1767229200,,2147483648\nprod/b,1767225600,2,1073741824\n"

func TestVariantsGiveThePlainResult(t *testing.T) {
	want, err := read(file(t, plain), nil)
	require.NoError(t, err)
	replace := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(plain) }
	rows := strings.SplitAfter(plain, "\n")
	for name, content := range map[string]string{
		"unsorted":                header + rows[2] + rows[3] + rows[1],
		"twice":                   plain + plain,
		"a row for each resource": replace("0.5,", "0.5,\nprod/a,1767225600,,"),
		"quantities":              replace("0.5", "500m", ",2,", ",2000000000n,", "1073741824", "1024Mi", "2147483648", "2 GiB"),
		"NaN":                     replace(",,", ",NaN,"),
		"other names":             replace("ts_unix", "Timestamp", "mem_bytes", "Memory (bytes)"),
	} {
		got, err := read(file(t, content), nil)
		require.NoError(t, err, name)
		require.Equal(t, want, got, name)
	}
}

func TestLargeRecordingIsSortedThroughATemporaryFile(t *testing.T) {
	testenv.Slow(t)
	const each = 360_000
	content := []byte(header)
	for at := each; at > 0; at-- {
		content = fmt.Appendf(content, "a,%d,%[1]d,\nb,%[1]d,1,\nc,%[1]d,2,\n", at)
	}
	path, temporary := file(t, string(content)), t.TempDir()
	t.Setenv("TMPDIR", temporary)
	services, err := read(path, nil)
	require.NoError(t, err)
	require.Len(t, services, 3)
	for s, service := range services {
		require.Len(t, service.Samples, each)
		for i, sample := range service.Samples {
			if sample.Time != int64(i+1) || sample.CPUMillis != 1000*float64(cmp.Or(s, i+1)) {
				t.Fatalf("sample %d of %s is %+v", i, service.Name, sample)
			}
		}
	}
	require.NoError(t, os.Remove(temporary), "nothing is left in it")
}

func TestFaultsNameTheirPlaceAndTheRemedy(t *testing.T) {
	for name, test := range map[string]struct{ content, want string }{
		"no header":           {"a,600,1,1\n", "usage.csv: there is no column service: begin the file with"},
		"comment before JSON": {"# CPU\n{\"status\":\"success\"}", "there is text before the JSON"},
		"serial dates":        {"Time,a\n46023.5,1 cores\n46023.51,2 cores\n", "serial date"},
		"other unit":          {"service,time,cpu_cores,mem_gib\n", "there is no column mem_bytes"},
		"no name":             {header + ",600,1,1\n", "usage.csv:2:1: service"},
		"long name":           {header + strings.Repeat("a", 1025) + ",600,1,1\n", "limit of 1024 bytes"},
		"negative":            {header + "a,600,-1,1\n", `usage.csv:2:7: cpu_cores: "-1" is wrong: write a number from 0 to 1000000`},
		"more than there is":  {header + "a,600,1,1e18\n", `usage.csv:2:9: mem_bytes: "1e18" is wrong`},
		"GiB":                 {header + "a,600,1,1.5\na,90000,1,2\n", "memory is in bytes"},
		"the year 9999":       {header + "a,1767225600,1,1\na,253402300799,1,1\n", `usage.csv:3:3: ts_unix: "253402300799" is wrong`},
		"centuries":           {header + "a,1971-01-01,1,1\na,2271-01-01,1,1\n", "limit of 10 years"},
		"wrong year":          {header + "a,2025-01-01,1,1e9\na,2026-01-01,1,1e9\n", "limit of 90 days"},
		"conflict":            {header + "a,600,1,1\nb,600,1,1\na,600,2,1\n", `usage.csv:4: "a" has other values for 1970-01-01T00:10:00Z in `},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := read(file(t, test.content), nil)
			require.ErrorContains(t, err, test.want)
		})
	}
	_, err := backtest.Services(file(t, "service,tier\na,gold\na,gold\na,silver\n"))
	require.ErrorContains(t, err, "usage.csv:4:1: service: \"a\" is wrong: write one line for each service")
	_, err = backtest.Services(file(t, "service,prov_mem_bytes\na,16\n"))
	require.ErrorContains(t, err, `usage.csv:2:3: prov_mem_bytes: "16" is wrong: write bytes`)
}

func FuzzRecording(f *testing.F) {
	f.Add(grafanaMemory)
	f.Add(prometheusMemory)
	f.Add(header + "a,600,0.1,1000\na,900,,\nb,1,1e-3,")
	f.Fuzz(func(t *testing.T, lines string) {
		services, err := read(file(t, lines), nil)
		if err != nil {
			require.ErrorContains(t, err, "usage.csv")
		}
		for _, service := range services {
			require.NotEmpty(t, service.Samples)
			for i, sample := range service.Samples {
				require.Positive(t, sample.Seconds)
				require.True(t, i == 0 || sample.Time > service.Samples[i-1].Time)
				require.True(t, sample.CPUMillis >= 0 && sample.MemoryBytes >= 0)
			}
		}
	})
}
