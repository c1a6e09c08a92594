package backtest_test

import (
	"bytes"
	"compress/gzip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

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
	var all []backtest.Service
	for service, err := range backtest.Recording(path, services) {
		if err != nil {
			return all, err
		}
		all = append(all, *service)
	}
	return all, nil
}

func TestRecording(t *testing.T) {
	const content = header + "a,600,0.1,1000\na,900,,2000\na,4500,2,\nb,600,1,1\n"
	services, err := backtest.Services(file(t, "service,kind,interval_s,prov_cpu_cores,prov_mem_bytes\na,vm,300,0.5,4096\nb,,300,,\n"))
	require.NoError(t, err)
	want := []backtest.Service{
		{
			Name: "a", Labels: map[string]string{"kind": "vm"}, Provisioned: size.Size{CPUMillis: 500, MemoryBytes: 4096},
			Samples: []backtest.Sample{
				{Time: 600, Seconds: 300, CPUMillis: 100, MemoryBytes: 1000, CPUKnown: true, MemoryKnown: true},
				{Time: 900, Seconds: 300, MemoryBytes: 2000, MemoryKnown: true},
				{Time: 4500, Seconds: 300, CPUMillis: 2000, CPUKnown: true}, // after a gap
			},
		},
		{Name: "b", Labels: map[string]string{}, Samples: []backtest.Sample{{Time: 600, Seconds: 60, CPUMillis: 1000, MemoryBytes: 1, CPUKnown: true, MemoryKnown: true}}},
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

func TestFaultsNameTheirPlaceAndTheRemedy(t *testing.T) {
	for name, test := range map[string]struct{ content, want string }{
		"no header":           {"a,600,1,1\n", "usage.csv: there is no column service: begin the file with"},
		"empty":               {"", "there is no column service"},
		"CR only":             {"service,x\ra,1\r", "save it with LF or CRLF"},
		"negative":            {header + "a,600,-1,1\n", `usage.csv:2:7: cpu_cores: "-1" is wrong: write a number from 0 to 1000000`},
		"no number":           {header + "a,600,1,1\na,900,NaN,1\n", `usage.csv:3:7: cpu_cores: "NaN" is wrong`},
		"more than there is":  {header + "a,600,1,1e18\n", `usage.csv:2:9: mem_bytes: "1e18" is wrong`},
		"the year 9999":       {header + "a,1767225600,1,1\na,253402300799,1,1\n", `usage.csv:3:3: ts_unix: "253402300799" is wrong: write seconds since 1970, later than`},
		"back in time":        {header + "a,900,1,1\na,600,1,1\n", "usage.csv:3:3: ts_unix"},
		"service comes again": {header + "a,600,1,1\nb,600,1,1\na,900,1,1\n", `usage.csv:4:1: service: "a" is wrong: write the name of a service, and all its samples together`},
		"missing field":       {header + "a,600,1\n", "usage.csv: record on line 2: wrong number of fields"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := read(file(t, test.content), nil)
			require.ErrorContains(t, err, test.want)
		})
	}
	_, err := backtest.Services(file(t, "service\na\na\n"))
	require.ErrorContains(t, err, "usage.csv:3:1: service: \"a\" is wrong: write one line for each service")
}

func FuzzRecording(f *testing.F) {
	f.Add("a,600,0.1,1000\na,900,,\nb,1,1e-3,")
	f.Fuzz(func(t *testing.T, lines string) {
		services, err := read(file(t, header+strings.ReplaceAll(lines, "\x1f\x8b", "")), nil)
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
