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

// body wraps the body of an HTTP response (an answer), and enforces the transport's limits of size and memory while it is read.
type body struct {
	source    io.ReadCloser
	transport *Transport
	ctx       context.Context // ends with finish, or when the time is up
	finish    func()          // stops the request's timer and cancels ctx

	isError   bool  // the status is not 2xx
	isWatch   bool  // it is a Kubernetes watch, so the limit of size applies to each event
	announced int64 // the Content-Length, so that a body that is too large fails before it is read

	bytes   int64   // read so far; in a watch, since the last event
	account account // the memory that this body has added to the transport's total, which Close subtracts
}

func (b *body) Read(buffer []byte) (int, error) {
	if b.isError {
		return b.readError(buffer)
	}
	if err := b.checkSize(); err != nil {
		return 0, err
	}
	n, err := b.read(buffer)
	// The count starts again with each event of a watch. In JSON, a line break ends each event. Protobuf has no such delimiter, but the
	// same byte occurs in every event.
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

// readError reads the body of a response whose status is an error. At the limit it reports the end of the body instead of failing, so that
// the caller reports the status, which is more useful than "too large".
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

// chargeMemory adds the memory that decoding some JSON will take to the transport's total for all responses, and fails if that total
// exceeds the limit.
func (b *body) chargeMemory(json []byte) error {
	limit := b.transport.limits.Memory
	if limit == 0 {
		return nil
	}
	// A caller that keeps the decoded response has put an account of its own into the context, with Keep. The memory then counts until the
	// caller releases that account, and not only until Close.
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
