package engine_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

// BenchmarkUsage writes and reads 8 days of usage of 200 services, as the recommender does.
func BenchmarkUsage(b *testing.B) {
	server := clickhousetest.Start(b)
	client, err := ch.Dial(b.Context(), ch.Options{Address: server.Addr, Database: server.Database})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	var (
		service proto.ColStr
		slot    proto.ColDateTime
		cpu     proto.ColUInt32
		memory  proto.ColUInt64
	)
	const services, slots = 200, 1152
	for i := range services * slots {
		service.Append(fmt.Sprint("tenant/service-", i/slots))
		slot.Append(time.Unix(int64(i%slots*600), 0))
		cpu.Append(uint32(i))
		memory.Append(uint64(i))
	}
	input := proto.Input{{Name: "service", Data: &service}, {Name: "slot", Data: &slot}, {Name: "cpu", Data: &cpu}, {Name: "memory", Data: &memory}}
	do := func(query ch.Query) {
		if err := client.Do(b.Context(), query); err != nil {
			b.Fatal(err)
		}
	}
	create := "(service String, slot DateTime('UTC'), cpu UInt32, memory UInt64) ENGINE = MergeTree ORDER BY (service, slot)"
	do(ch.Query{Body: "CREATE TABLE u " + create})
	do(ch.Query{Body: "CREATE TABLE w " + strings.Replace(create, "MergeTree ORDER BY (service, slot)", "Null", 1)})
	do(ch.Query{Body: input.Into("u"), Input: input})
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			do(ch.Query{Body: input.Into("w"), Input: input})
		}
		b.ReportMetric(float64(services*b.N)/b.Elapsed().Seconds(), "services/s")
	})
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			rows := 0
			do(ch.Query{
				Body:     "SELECT * FROM u ORDER BY service, slot",
				Result:   proto.Results{{Data: &service}, {Data: &slot}, {Data: &cpu}, {Data: &memory}},
				OnResult: func(_ context.Context, block proto.Block) error { rows += block.Rows; return nil },
			})
			if rows != services*slots {
				b.Fatal(rows, "rows")
			}
		}
		b.ReportMetric(float64(services*b.N)/b.Elapsed().Seconds(), "services/s")
	})
}
