package engine

import (
	"bufio"
	"fmt"
	"io"
	"weak"

	"github.com/ClickHouse/ch-go/proto"
)

// This file decodes the packets that a client sends in ClickHouse's native TCP protocol. They come in this order:
//
//  1. The login (hello), and after the server's answer the rest of the handshake (addendum).
//  2. Any number of pings and queries (next). A query packet is followed by a data packet with an empty block.
//  3. For an INSERT, then data packets with one block of rows each, and another empty block that ends the rows.
//
// Another ClickHouse server that sends a distributed query adds two more kinds: a request for the status of tables, and scalars.
//
// There are two types of reader. A packetReader belongs to the connection, and owns its buffers. For each packet or block it makes a
// reader, whose methods number, text and take read an integer, a string and raw bytes. A call whose result is not used skips a field. A
// reader collects all bytes that it has read in r.data, which is how a block is passed on to the engine (the embedded ClickHouse). It keeps
// its first error in r.err and then returns zero values, so errors are checked only at the end.

// protocolRevision is the version of the protocol that the server speaks. Both of ClickHouse's Go clients use it, and newer clients can
// fall back to it.
const protocolRevision = int(proto.FeatureServerQueryTimeInProgress)

// clientScalar is the code of a packet with the value of a scalar, which another server sends with a distributed query.
const clientScalar proto.ClientCode = 7

// packet is what a client sends.
type packet struct {
	code  proto.ClientCode
	query query
	rows  int    // of the block
	block []byte // the rows, or the encoded answer to a request for the tables' status; nil for the block that ends an INSERT
	err   error  // why no more packets come
}

// query is a statement with what belongs to it.
type query struct {
	text       string
	settings   map[string]string // the values are SQL literals; a query parameter is a setting whose name begins with "param_"
	compressed bool              // whether blocks are compressed, in both directions
}

// packetReader reads the packets of a client.
type packetReader struct {
	buffered   *bufio.Reader
	memory     *memory      // counts the buffers against a limit for all connections
	compressed *frameReader // decompresses what it reads from buffered
	blocks     io.Reader    // buffered or compressed, as the latest query demands
	latest     []byte       // the buffer of the latest block, which may still be in use
	free       []byte       // the buffer of the block before, which can be reused
}

func newPacketReader(client io.Reader, memory *memory) *packetReader {
	buffered := bufio.NewReaderSize(client, 32<<10)
	p := &packetReader{buffered: buffered, memory: memory, compressed: &frameReader{}, blocks: buffered}
	p.dropBuffers()
	return p
}

func (p *packetReader) reader(limit int) reader {
	return reader{more: p.buffered, limit: limit, memory: p.memory}
}

// dropBuffers makes sure that an idle connection holds no memory. It keeps only a weak pointer to a large buffer, so that the next INSERT
// can reuse the buffer if the garbage collector has not run.
func (p *packetReader) dropBuffers() {
	if last := p.free; cap(last) > smallBuffer {
		p.memory.spare = weak.Make(&last)
	}
	p.latest, p.free = nil, nil
	*p.compressed = frameReader{in: p.reader(maxBlockBytes)}
	p.memory.release()
}

// hello reads the first packet of a client, with its version and its login.
func (p *packetReader) hello() (proto.ClientHello, error) {
	r := p.reader(maxHelloBytes)
	if code := r.number(); code != int(proto.ClientCodeHello) && r.err == nil {
		return proto.ClientHello{}, fmt.Errorf("%w: not a hello", errMalformed)
	}
	hello := proto.ClientHello{Name: r.text(), Major: r.number(), Minor: r.number(), ProtocolVersion: r.number()}
	hello.Database, hello.User, hello.Password = r.text(), r.text(), r.text()
	return hello, r.err
}

// addendum reads the last message of the handshake, which the client sends after the server's hello.
func (p *packetReader) addendum() error {
	r := p.reader(maxHelloBytes)
	r.text() // quota key
	return r.err
}

// next returns the next packet that needs an answer.
func (p *packetReader) next() packet {
	for {
		if next := p.read(); next.code != clientScalar || next.err != nil {
			return next
		}
	}
}

func (p *packetReader) read() packet {
	r := p.reader(maxQueryBytes)
	next := packet{code: proto.ClientCode(r.number())}
	switch next.code {
	case proto.ClientCodeQuery:
		next.query = r.query()
		p.blocks = p.buffered
		if next.query.compressed {
			p.blocks = p.compressed
		}
	case proto.ClientTablesStatusRequest:
		next.block = r.tablesStatus()
	case clientScalar: // Read and drop it, because there is no way to pass a scalar such as _shard_num to the engine.
		r.text()
		_, _, r.err = p.block(r.err)
	case proto.ClientCodeData:
		if table := r.text(); table != "" {
			r.err = fmt.Errorf("%w: external tables are not supported", errMalformed)
		}
		next.rows, next.block, r.err = p.block(r.err)
	case proto.ClientCodePing, proto.ClientCodeCancel:
	default:
		if r.err == nil {
			r.err = fmt.Errorf("%w: number %d", errMalformed, next.code)
		}
	}
	next.err = r.err
	return next
}

// tablesStatus reads a request from another ClickHouse server, which asks before a distributed query whether the tables lag behind. It
// returns the encoded answer.
func (r *reader) tablesStatus() []byte {
	var answer proto.Buffer
	proto.ServerCodeTablesStatus.Encode(&answer)
	count := r.number()
	answer.PutInt(count)
	for i := 0; i < count && r.err == nil; i++ {
		answer.PutString(r.text()) // database
		answer.PutString(r.text()) // table
		answer.PutBool(false)      // it is not replicated
	}
	return answer.Buf
}

// block reads a block of rows, and returns their number and the block in the engine's format. err is the packet's error so far.
func (p *packetReader) block(err error) (int, []byte, error) {
	r := reader{more: p.blocks, err: err, data: p.free[:0], limit: maxBlockBytes, memory: p.memory}
	// A block begins with numbered fields, which say how a distributed query has grouped the rows. Field 1 has 1 byte, field 2 has 4, and
	// the number 0 ends the list. The engine's format lacks them, so they are skipped and removed from r.data.
	for field := r.number(); field != 0; field = r.number() {
		r.take(map[int]int{1: 1, 2: 4}[field])
	}
	r.data, r.pos = r.data[:0], 0
	columns, rows := r.block(true) // true: the block comes from a client
	// Two buffers take turns, because another goroutine passes one block to the engine while the next is read.
	p.free, p.latest = p.latest, r.data
	if len(columns) == 0 { // A block without columns ends the rows.
		p.dropBuffers()
		return 0, nil, r.err
	}
	return rows, r.data, r.err
}

func (r *reader) query() query {
	r.text() // query ID
	r.client()
	q := query{settings: map[string]string{}}
	r.settings("", q.settings)
	r.text()   // secret between servers
	r.number() // the stage up to which to process the query; it is always run to the end
	q.compressed = r.number() != 0
	q.text = r.text()
	r.settings("param_", q.settings)
	return q
}

// client skips what a client tells about itself.
func (r *reader) client() {
	r.take(1) // kind of query
	r.text()  // initial user
	r.text()  // initial query ID
	r.text()  // initial address
	r.take(8) // time
	// A query that another embedded engine passes on did not come by TCP.
	overTCP := r.byte() == byte(proto.InterfaceTCP)
	if overTCP {
		r.text()      // user of the operating system
		r.text()      // host
		r.text()      // name
		for range 3 { // version, revision
			r.number()
		}
	}
	r.text()   // quota key
	r.number() // depth of a distributed query
	if overTCP {
		r.number() // patch version
	}
	if traced := r.byte() != 0; traced {
		r.take(16 + 8) // OpenTelemetry's trace ID and span ID
		r.text()       // trace state
		r.take(1)      // trace flags
	}
	for range 3 { // parallel replicas
		r.number()
	}
}

// settings reads a list of settings, which ends with an empty name. It adds them to the map as SQL literals, with the prefix before each
// name.
func (r *reader) settings(prefix string, settings map[string]string) {
	for name := r.text(); name != "" && r.err == nil; name = r.text() {
		const custom = 2 // the flag of a setting whose value the client has already quoted
		quoted := r.number()&custom != 0
		value := r.text()
		if !quoted {
			value = quote(value)
		}
		settings[prefix+name] = value
		if len(settings) > maxSettings {
			r.err = fmt.Errorf("%w: more than %d settings and parameters", errMalformed, maxSettings)
		}
	}
}
