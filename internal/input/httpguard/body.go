package httpguard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
)

// ErrTooLarge is wrapped by the error of reading an answer that exceeds a limit of size.
var ErrTooLarge = errors.New("the answer is larger than the limit")

// ErrTooMuchMemory is wrapped by the error of reading an answer that exceeds Limits.Memory.
var ErrTooMuchMemory = errors.New("the answers would take more memory than the limit")

// body reads an answer within the limits of a transport.
type body struct {
	source    io.ReadCloser
	transport *Transport
	ctx       context.Context // ends with finish, or when the time is up
	finish    func()

	isError   bool
	isWatch   bool
	announced int64 // by Content-Length

	bytes   int64   // read so far; in a watch, since the last event
	account account // unless the caller keeps the answer
}

func (b *body) Read(buffer []byte) (int, error) {
	if b.isError {
		return b.readError(buffer)
	}
	if err := b.checkSize(); err != nil {
		return 0, err
	}
	n, err := b.read(buffer)
	// A watch in JSON ends each event with a line break. In Protobuf that byte is in every event too.
	if b.isWatch && bytes.IndexByte(buffer[:n], '\n') >= 0 {
		b.bytes = 0
	}
	if err := b.checkSize(); err != nil {
		return 0, err
	}
	if err := b.chargeMemory(buffer[:n]); err != nil {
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
	return nil
}

func (b *body) chargeMemory(json []byte) error {
	limit := b.transport.limits.Memory
	if limit == 0 {
		return nil
	}
	payer, ok := b.ctx.Value(accountKey{}).(*account)
	if !ok {
		payer = &b.account
	}
	if payer.charge(&b.transport.memory, estimateMemory(json)) > limit {
		return fmt.Errorf("%w of %s", ErrTooMuchMemory, formatBytes(limit))
	}
	return nil
}

func (b *body) Close() error {
	b.account.release()
	defer b.finish()
	return b.source.Close()
}

func formatBytes(count int64) string {
	if count < 1<<20 {
		return fmt.Sprintf("%d KiB", count>>10)
	}
	return fmt.Sprintf("%d MiB", count>>20)
}
