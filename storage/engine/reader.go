package engine

import (
	"errors"
	"io"
)

// reader decodes the basic types of ClickHouse's protocol, from a client's connection or from a result of the embedded ClickHouse. It keeps
// all bytes that it has read in data, so that a caller can pass on a block of rows after walking through it. It also keeps its first error,
// after which its methods return zero values.
//
// The decoders of the library ch-go are not used, because they allocate whatever length a client claims.
type reader struct {
	data []byte
	pos  int       // the offset of the next byte in data
	more io.Reader // the source of further bytes; nil if data has all
	err  error

	limit  int     // the largest allowed len(data), if more is set
	memory *memory // allocates data, and counts it against a limit for all connections
}

// growStep is how many bytes are read at a time. It limits how much is allocated for bytes that a client has only announced.
const growStep = 1 << 20

var errMalformed = errors.New("malformed packet")

// take returns the next n bytes.
func (r *reader) take(n int) []byte {
	if n < 0 {
		r.err = errMalformed
	}
	if r.more != nil && r.err == nil && n > r.limit-r.pos {
		r.err = tooLarge(r.limit)
	}
	for r.err == nil && len(r.data)-r.pos < n {
		r.fill(min(n-(len(r.data)-r.pos), growStep))
	}
	if r.err != nil {
		return nil
	}
	r.pos += n
	return r.data[r.pos-n : r.pos]
}

// fill appends exactly n bytes from r.more to r.data, or sets r.err.
func (r *reader) fill(n int) {
	if r.more == nil {
		r.err = io.ErrUnexpectedEOF
		return
	}
	needed := len(r.data) + n
	if needed > r.limit {
		r.err = tooLarge(r.limit)
	} else if needed > cap(r.data) {
		r.data, r.err = r.memory.grow(r.data, min(max(needed, 2*len(r.data), 256), r.limit))
	}
	if r.err != nil {
		return
	}
	got, err := io.ReadFull(r.more, r.data[len(r.data):len(r.data)+n])
	r.data, r.err = r.data[:len(r.data)+got], err
}

func (r *reader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

// number reads a varint: each byte has 7 bits of the number, the lowest first, and its high bit says that another byte follows. A number of
// one byte that is already in data takes a fast path.
func (r *reader) number() int {
	if r.pos < len(r.data) && r.data[r.pos] < 0x80 && r.err == nil {
		r.pos++
		return int(r.data[r.pos-1])
	}
	return r.longNumber()
}

func (r *reader) longNumber() int {
	n := 0
	for shift := 0; shift < 63; shift += 7 {
		b := r.byte()
		n |= int(b&0x7f) << shift
		if b < 0x80 {
			return n
		}
	}
	r.err = errMalformed
	return 0
}

// text reads a string, which is its length followed by its bytes.
func (r *reader) text() string { return string(r.take(r.number())) }
