package engine_test

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go/compress"
	"github.com/ClickHouse/ch-go/proto"
	"github.com/go-faster/city"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

func TestOversizedPacketsAreRefused(t *testing.T) {
	server := clickhousetest.Start(t)
	login := func(b *proto.Buffer) {
		proto.ClientHello{ProtocolVersion: proto.Version, User: "default"}.Encode(b)
		b.PutString("") // quota key
	}
	beginBlock := func(b *proto.Buffer, compression proto.Compression) {
		login(b)
		info := proto.ClientInfo{Interface: proto.InterfaceTCP, Query: proto.ClientQueryInitial}
		proto.Query{Body: "SELECT 1", Compression: compression, Info: info}.EncodeAware(b, proto.Version)
		proto.ClientCodeData.Encode(b)
		b.PutString("") // external table
	}
	for want, encode := range map[string]func(*proto.Buffer){
		"limit of 16 KiB": func(b *proto.Buffer) {
			proto.ClientCodeHello.Encode(b)
			b.PutInt(6 << 30)
		},
		"limit of 64 MiB": func(b *proto.Buffer) {
			login(b)
			proto.ClientCodeQuery.Encode(b)
			b.PutInt(6 << 30)
		},
		"limit of 256 MiB": func(b *proto.Buffer) {
			beginBlock(b, proto.CompressionDisabled)
			proto.Block{Columns: 1, Rows: 1 << 30}.EncodeAware(b, proto.Version)
			b.PutString("a")
			b.PutString("UInt64")
			b.PutBool(false)
		},
		"more than 10000 columns": func(b *proto.Buffer) {
			beginBlock(b, proto.CompressionDisabled)
			proto.Block{Columns: 1 << 30}.EncodeAware(b, proto.Version)
		},
		"declared size": func(b *proto.Buffer) {
			beginBlock(b, proto.CompressionEnabled)
			w := compress.NewWriter(compress.LevelZero, compress.ZSTD)
			require.NoError(t, w.Compress(make([]byte, 1<<20)))
			binary.LittleEndian.PutUint32(w.Data[21:], 10)
			checksum := city.CH128(w.Data[16:])
			b.PutUInt64(checksum.Low)
			b.PutUInt64(checksum.High)
			b.PutRaw(w.Data[16:])
		},
	} {
		var b proto.Buffer
		encode(&b)
		client, err := net.Dial("tcp", server.Addr)
		require.NoError(t, err)
		require.NoError(t, client.SetDeadline(time.Now().Add(time.Minute)))
		_, err = client.Write(b.Buf)
		require.NoError(t, err)
		answer, err := io.ReadAll(client)
		require.NoError(t, err, "the server must hang up")
		require.Contains(t, string(answer), want)
		require.NoError(t, client.Close())
	}
}
