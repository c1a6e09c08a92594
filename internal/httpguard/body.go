package httpguard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
)

// largeBytes is the size from which the answers of one transport are read one after the other.
const largeBytes = 16 << 20

// ErrTooLarge is wrapped by the error of reading an answer that exceeds a limit of size.
var ErrTooLarge = errors.New("the answer is larger than the limit")

// body reads an answer within the limits of a transport.
type body struct {
	source    io.ReadCloser
	transport *Transport
	ctx       context.Context // ends with finish, or when the time is up
	finish    func()

	isError   bool
	isWatch   bool
	announced int64 // by Content-Length

	bytes        int64 // read so far; in a watch, since the last event
	decodedBytes int64
	isLarge      bool
}

func (b *body) Read(buffer []byte) (int, error) {
	if b.isError {
		return b.readError(buffer)
	}
	if err := b.checkSize(); err != nil {
		return 0, err
	}
	if err := b.waitIfLarge(); err != nil {
		return 0, err
	}
	n, err := b.read(buffer)
	// A watch in JSON ends each event with a line break. In Protobuf that byte is in every event too.
	if b.isWatch && bytes.IndexByte(buffer[:n], '\n') >= 0 {
		b.bytes = 0
	}
	if b.transport.limits.DecodedBytes > 0 {
		b.decodedBytes += estimateDecoded(buffer[:n])
	}
	if err := b.checkSize(); err != nil {
		return 0, err
	}
	return n, err
}

// readError cuts the body without failing, because the status says more than that its explanation is too long.
func (b *body) readError(buffer []byte) (int, error) {
	left := min(b.transport.limits.Bytes, maxErrorBytes) - b.bytes
	if left <= 0 {
		return 0, io.EOF
	}
	return b.read(buffer[:min(int64(len(buffer)), left)])
}

func (b *body) read(buffer []byte) (int, error) {
	n, err := b.source.Read(buffer)
	b.bytes += int64(n)
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	return n, explain(b.ctx, err)
}

func (b *body) checkSize() error {
	limits := b.transport.limits
	if max(b.bytes, b.announced) > limits.Bytes {
		return fmt.Errorf("%w of %s", ErrTooLarge, formatBytes(limits.Bytes))
	}
	if b.decodedBytes > limits.DecodedBytes {
		return fmt.Errorf("%w of %s once its JSON is decoded", ErrTooLarge, formatBytes(limits.DecodedBytes))
	}
	return nil
}

// waitIfLarge waits for other large answers to end. Clients keep an answer in memory until it is complete, so a server that never
// ends any would otherwise cost the limit for each concurrent request.
func (b *body) waitIfLarge() error {
	if b.isLarge || b.isWatch {
		return nil
	}
	if b.bytes < largeBytes {
		return nil
	}
	select {
	case b.transport.largeAnswer <- struct{}{}:
		b.isLarge = true
		context.AfterFunc(b.ctx, func() { <-b.transport.largeAnswer })
		return nil
	case <-b.ctx.Done():
		return explain(b.ctx, b.ctx.Err())
	}
}

func (b *body) Close() error {
	defer b.finish()
	return b.source.Close()
}

// estimateDecoded returns roughly how much memory a piece of JSON takes in Go besides its text. The three bytes "{}," become a struct
// or a map, so a bound on bytes alone would allow fifty times as much memory.
func estimateDecoded(json []byte) int64 {
	const objectBytes, keyBytes, elementBytes = 192, 32, 16
	objects := bytes.Count(json, []byte("{"))
	keys := bytes.Count(json, []byte(":"))
	elements := bytes.Count(json, []byte(","))
	return int64(objects)*objectBytes + int64(keys)*keyBytes + int64(elements)*elementBytes
}

func formatBytes(count int64) string {
	if count < 1<<20 {
		return fmt.Sprintf("%d KiB", count>>10)
	}
	return fmt.Sprintf("%d MiB", count>>20)
}
