package ingest_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
)

// scrape returns a request with three samples of each of so many replicas.
func scrape(tb testing.TB, replicas int) []byte {
	tb.Helper()
	request := &tidemarkv1.WriteSamplesRequest{}
	for i := range replicas {
		for j, metric := range []string{model.MetricCPU, model.MetricThrottled, model.MetricMemory} {
			request.Samples = append(request.Samples, &tidemarkv1.Sample{
				Service: fmt.Sprint("prod/db-", i/2), Replica: fmt.Sprint("db-", i), Metric: metric,
				SampleTime: &timestamppb.Timestamp{Seconds: 1_800_000_000 + int64(i), Nanos: 5}, Value: float64(j),
			})
		}
	}
	encoded, err := proto.Marshal(request)
	require.NoError(tb, err)
	return encoded
}

func FuzzSamplesAreDecodedAsTheLibraryDoes(f *testing.F) {
	usual := scrape(f, 3)
	for _, odd := range []string{
		"",
		"\x0a\x00",                   // an empty sample
		"\x0a\x02\x22\x00",           // an empty time
		"\x0a\x03\x1a\x01m",          // a custom metric
		"\x0a\x06\x12\x01r\x0a\x01s", // fields out of order
		"\x0a\x06\x0a\x01a\x0a\x01b", // a repeated field
		"\x0a\x08\x22\x02\x08\x01\x22\x02\x10\x01", // a time in two parts
		"\x0a\x05\x0a\x01s\x78\x01",                // an unknown field
		"\x0a\x03\x0a\x01\xff",                     // invalid UTF-8
		"\x0a\x03\x22\x01\x08",                     // a time that is cut off
		"\x0a\x03\x29\x00\x00",                     // a value that is cut off
		"\x12\x03\x0a\x01s",                        // a setting
		"\x0a\x7f",                                 // a sample that is cut off
	} {
		f.Add(slices.Concat(usual, []byte(odd), usual), uint8(100))
		f.Add([]byte(odd), uint8(1))
	}
	f.Add(usual, uint8(2))
	f.Fuzz(func(t *testing.T, encoded []byte, fields uint8) {
		var want, got tidemarkv1.WriteSamplesRequest
		wantErr := proto.Unmarshal(encoded, &want)
		buffer := slices.Clone(encoded)
		err := ingest.UnmarshalSamples(buffer, int(fields), &got)
		clear(buffer) // gRPC reuses it
		require.Equal(t, wantErr == nil, err == nil, "%v, and not %v", err, wantErr)
		require.True(t, err != nil || proto.Equal(&want, &got), "%v, and not %v", &got, &want)
	})
}

func BenchmarkUnmarshalSamples(b *testing.B) {
	const replicas = 20_000
	encoded := scrape(b, replicas)
	for name, unmarshal := range map[string]func(*tidemarkv1.WriteSamplesRequest) error{
		"library": func(r *tidemarkv1.WriteSamplesRequest) error { return proto.Unmarshal(encoded, r) },
		"own":     func(r *tidemarkv1.WriteSamplesRequest) error { return ingest.UnmarshalSamples(encoded, 3*replicas, r) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				require.NoError(b, unmarshal(new(tidemarkv1.WriteSamplesRequest)))
			}
		})
	}
}
