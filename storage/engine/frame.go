package engine

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/go-faster/city"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// zstdDecoder is shared by all connections. Its option keeps DecodeAll from writing more than the capacity of the given buffer.
var zstdDecoder = sync.OnceValues(func() (*zstd.Decoder, error) {
	return zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true))
})

// frameReader decompresses the blocks of rows that a client sends. Compressed data comes in frames, each with a checksum and a header. The
// library ch-go has such a reader too, but a client could make that one use any amount of memory. frameReader counts its memory against the
// server's limit, and does not decompress a frame beyond its declared size.
type frameReader struct {
	in     reader // reads from the connection; in.data has the bytes of the current frame, and in.err the first error
	buffer []byte // reused for the decompressed data
	unread []byte // the decompressed data that Read has not returned yet
}

func (f *frameReader) Read(p []byte) (n int, err error) {
	if len(f.unread) == 0 {
		if f.unread, err = f.next(); err != nil {
			return 0, err
		}
	}
	n = copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

// next reads one frame, and returns its decompressed data. The data is valid until the next call.
func (f *frameReader) next() ([]byte, error) {
	const (
		checksumBytes, headerBytes        = 16, 9 // the header: the method (1 byte), the compressed and the original size (4 each)
		methodNone, methodLZ4, methodZSTD = 0x02, 0x82, 0x90
	)
	r := &f.in
	r.data, r.pos = r.data[:0], 0
	checksum := city.U128{Low: uint64(r.uint64()), High: uint64(r.uint64())}
	header := r.take(headerBytes)
	if r.err != nil {
		return nil, r.err
	}
	size := int(binary.LittleEndian.Uint32(header[5:]))
	if size > r.limit {
		return nil, tooLarge(r.limit)
	}
	data := r.take(int(binary.LittleEndian.Uint32(header[1:])) - headerBytes) // The compressed size includes the header.
	if r.err != nil {
		return nil, r.err
	}
	if city.CH128(r.data[checksumBytes:]) != checksum { // The checksum covers the header and the data.
		return nil, fmt.Errorf("%w: wrong checksum", errMalformed)
	}
	var err error
	if f.buffer, err = r.memory.grow(f.buffer[:0], size); err != nil {
		return nil, err
	}
	switch header[0] {
	case methodNone:
	case methodLZ4:
		var n int
		n, err = lz4.UncompressBlock(data, f.buffer[:size])
		data = f.buffer[:n]
	case methodZSTD:
		var decoder *zstd.Decoder
		if decoder, err = zstdDecoder(); err == nil {
			data, err = decoder.DecodeAll(data, f.buffer)
		}
	default:
		return nil, fmt.Errorf("%w: unknown compression method %#x", errMalformed, header[0])
	}
	if err != nil || len(data) != size {
		return nil, fmt.Errorf("%w: a frame does not decompress to its declared size", errMalformed)
	}
	return data, nil
}
