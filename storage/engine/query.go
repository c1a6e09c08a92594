package engine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ClickHouse/ch-go/proto"
)

// This file runs a client's query in the engine, which is ClickHouse as a library in this process.
//
// Rows travel in blocks. A block begins with its numbers of columns and rows, and then has the name, type and values of each column. A
// header is a block without rows, which tells the client the columns. conn.run handles two kinds of statement:
//
//   - An INSERT whose rows the client sends (insert). The client first gets a header with the columns to send. The statement is rewritten
//     to read from a pipe, and the client's blocks are written into that pipe.
//   - Any other statement. The engine yields its result in parts, each with some blocks, and sendBlocks passes them to the client. If there
//     is no part, the client gets a header instead.
//
// In both cases, relay moves the blocks while the engine works, and watches for a cancellation. An end-of-stream packet finishes the
// answer. Small packets are collected in c.out, and sent with the next block or flush.

// progressInterval is how often a client gets a progress packet while its query returns no rows.
const progressInterval = 200 * time.Millisecond

// For a SELECT without rows, the engine returns no names and types of columns. Asking it for them costs as much as the query. A client that
// does not need them ends its SELECT with one of these comments:
//
//   - rowsOnly gets a dummy column. It is for the client library clickhouse-go, which treats a result without columns as an error.
//   - rowsOrNothing gets no column. It is for ch-go, which treats a wrong column as an error.
const (
	rowsOnly      = "-- rows only"
	rowsOrNothing = "-- rows or nothing"
)

var errCancelled = errors.New("query was cancelled")

var (
	// insertStatement matches an INSERT whose rows the client sends: its table, columns and settings.
	insertStatement = regexp.MustCompile(`(?is)^(?:\s|--[^\n]*\n|/\*.*?\*/)*INSERT\s+INTO\s+(?:TABLE\s+)?` +
		"((?:[\\w.]|`[^`]+`|\"[^\"]+\")+)" + `\s*(?:\(((?:[^()]|\([^()]*\))*)\))?\s*(SETTINGS\s.*?)?\s*(?:VALUES|FORMAT\s+\w+)\s*;?\s*$`)
	// bareDateTime matches a DateTime without a time zone, and what follows it. The engine's output drops the time zone of each DateTime,
	// so sendBlocks tells the client that it is UTC.
	bareDateTime  = regexp.MustCompile(`\bDateTime([,)]|$)`)
	dropStatement = regexp.MustCompile(`(?i)^\s*(?:DROP|DETACH|TRUNCATE)\s`)
	formatClause  = regexp.MustCompile(`(?i)\sFORMAT\s+\w+\s*;?\s*$`)
	syncClause    = regexp.MustCompile(`(?i)\sSYNC\s*;?\s*$`)
)

// trimStatement removes two clauses from the end of a statement. FORMAT goes because the client formats the result itself. SYNC, which
// waits until dropped data is deleted, goes because the embedded engine would wait for ever.
func trimStatement(sql string) string {
	clause := formatClause
	if dropStatement.MatchString(sql) {
		clause = syncClause
	}
	const longest = 100 // To search all of a long statement would take longer than to run it.
	tail := max(0, len(sql)-longest)
	if match := clause.FindStringIndex(sql[tail:]); match != nil {
		return sql[:tail+match[0]]
	}
	return sql
}

// run runs a query and sends its result.
func (c *conn) run(q query) error {
	// After a query, a client sends any temporary tables for it, and then an empty block. Such tables are not supported, so the next packet
	// is that empty block.
	if p := <-c.packets; p.err != nil {
		return p.err
	}
	if err := c.awaitSession(); err != nil {
		return err
	}
	if err := c.server.checkStatement(q.text); err != nil {
		return err
	}
	if err := c.configure(q.settings); err != nil {
		return err
	}
	if insert := insertStatement.FindStringSubmatch(q.text); insert != nil {
		return c.insert(insert[1], insert[2], insert[3])
	}
	sql := trimStatement(q.text)
	isSelect := selectStatement.MatchString(sql)
	if !isSelect {
		if err := c.server.checkDiskSpace(sql); err != nil {
			return err
		}
		defer c.server.changes.Add(1) // It may alter a table, so all connections have to drop the headers that they have cached.
	}
	sent, err := c.relay(nil, func(yield func(part)) error { return c.session.run(sql, yield) })
	if err != nil {
		return err
	}
	if sent.Blocks == 0 { // The result is empty, but the client still expects a header.
		header := []byte{0, 0} // no columns, no rows
		if isSelect && strings.HasSuffix(sql, rowsOnly) {
			header = []byte("\x01\x00\x01_\x05UInt8") // 1 column and 0 rows; the column has the name "_" and the type UInt8
		} else if isSelect && !strings.HasSuffix(sql, rowsOrNothing) {
			if header, err = c.header(strings.TrimRight(sql, "; \n")); err != nil {
				return err
			}
		}
		if err := c.sendBlocks(header); err != nil {
			return err
		}
	}
	sent.EncodeAware(&c.out, protocolRevision)
	proto.ServerCodeEndOfStream.Encode(&c.out)
	return nil
}

// insert runs an INSERT whose rows the client sends. The engine reads them from a pipe.
func (c *conn) insert(table, columns, settings string) error {
	header, err := c.insertHeader(table, columns)
	if err != nil {
		return err
	}
	if columns != "" {
		columns = "(" + columns + ")"
	}
	if err := c.sendBlocks(header); err != nil {
		return err
	}
	readEnd, writeEnd, err := os.Pipe()
	if err != nil {
		return err
	}
	enlarge(readEnd) // a larger buffer for the pipe
	sql := fmt.Sprintf("INSERT INTO %s %s FROM INFILE '/dev/fd/%d' %s FORMAT Native", table, columns, readEnd.Fd(), settings)
	if _, err = c.relay(writeEnd, func(func(part)) error { return errors.Join(c.execute(sql), readEnd.Close()) }); err != nil {
		return err
	}
	proto.ServerCodeEndOfStream.Encode(&c.out)
	return nil
}

// insertHeader returns the columns that an INSERT expects. A connection remembers them until any statement may have changed them.
func (c *conn) insertHeader(table, columns string) ([]byte, error) {
	const maxHeaders = 64
	if changes := c.server.changes.Load(); c.headers == nil || changes != c.changes || len(c.headers) == maxHeaders {
		c.headers, c.changes = map[string][]byte{}, changes
	}
	sql := "SELECT " + cmp.Or(columns, "*") + " FROM " + table
	if header, ok := c.headers[sql]; ok {
		return header, nil
	}
	header, err := c.header(sql)
	// A user who may insert but not select cannot describe that SELECT. Describe the table instead, and pick the named columns.
	if denied, ok := errors.AsType[*exception](err); ok && denied.Code == proto.ErrAccessDenied && columns != "" {
		header, err = c.describe(table, strings.FieldsFunc(columns, func(r rune) bool { return strings.ContainsRune(", `\"", r) }))
	}
	if err == nil && columns != "" { // Do not cache "*", because the columns that it stands for also depend on settings.
		c.headers[sql] = header
	}
	return header, err
}

// relay calls run to execute a query in the engine, and sends the result to the client part by part. For an INSERT, it writes the client's
// blocks to rows, which is nil for other queries. It cancels the query if the client asks for that or disconnects.
//
// The loop waits for three kinds of event:
//
//   - A part of the result from the engine, which it sends to the client. parts becomes nil when the engine has finished.
//   - A packet from the client. A block is written to rows. After the last block, rows is closed and becomes nil.
//   - A tick, at which it sends a progress packet, unless the client is still sending rows.
//
// It ends when both parts and rows are nil. A cancellation, a bad packet or a failed connection sets stop, but the loop still waits for the
// engine. From then on it drops the parts, and cancels the query in every round, because the query may not have started at the first
// attempt.
func (c *conn) relay(rows io.WriteCloser, run func(yield func(part)) error) (sent proto.Profile, err error) {
	parts := make(chan part)
	go func() {
		err = run(func(p part) { parts <- p })
		close(parts)
	}()
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	packets := c.packets
	var stop error // why the query has to end early
	for parts != nil || rows != nil {
		select {
		case p, ok := <-parts:
			if !ok {
				parts = nil
				break
			}
			if stop == nil {
				stop = c.sendBlocks(p.data)
			}
			c.encodeProgress(proto.Progress{Rows: p.readRows, Bytes: p.readBytes})
			sent.Blocks, sent.Rows, sent.Bytes = sent.Blocks+1, sent.Rows+p.rows, sent.Bytes+uint64(len(p.data))
			p.free()
		case p := <-packets:
			if p.err != nil {
				packets = nil // No more packets come.
			}
			if err := c.receive(p, rows); err != nil {
				stop = err
			} else if p.block == nil { // The client has sent the last rows of its INSERT.
				rows.Close()
				rows = nil
			}
		case <-ticker.C:
			if stop == nil && rows == nil {
				c.encodeProgress(proto.Progress{})
				stop = c.flush()
			}
		}
		if stop == nil {
			continue
		}
		if rows != nil {
			_, _ = rows.Write([]byte{1}) // Send an incomplete block, which makes the engine drop all rows of the INSERT.
			rows.Close()
			rows = nil
		}
		c.server.cancel(c.tag)
	}
	if errors.Is(stop, errCancelled) {
		return sent, nil // The client has asked for this, so it is no error.
	}
	return sent, cmp.Or(stop, err)
}

// receive handles a packet that arrives during a query. It writes the rows of an INSERT to the engine. For any other packet, it returns the
// error with which the query has to end.
func (c *conn) receive(p packet, rows io.Writer) error {
	switch {
	case p.err != nil:
		return p.err
	case p.code == proto.ClientCodeCancel:
		return errCancelled
	case p.code != proto.ClientCodeData || rows == nil:
		return fmt.Errorf("%w: number %d during a query", errMalformed, p.code)
	case p.rows > 0:
		_, _ = rows.Write(p.block) // This write fails only if the INSERT has failed, whose own error relay returns.
		c.encodeProgress(proto.Progress{WroteRows: uint64(p.rows), WroteBytes: uint64(len(p.block))})
	}
	return nil
}

func (c *conn) encodeProgress(p proto.Progress) {
	proto.ServerCodeProgress.Encode(&c.out)
	p.EncodeAware(&c.out, protocolRevision)
}

// header returns a block that has the columns of a SELECT and no rows.
func (c *conn) header(sql string) ([]byte, error) { return c.describe("("+sql+"\n)", nil) }

// describe returns the header of a table or a subquery. If names are given, the header has only those columns, in that order.
func (c *conn) describe(table string, names []string) ([]byte, error) {
	list, err := c.session.query("DESCRIBE TABLE "+table, "JSONCompactEachRow")
	if err != nil {
		return nil, err
	}
	var columns [][2]string // name and type; the other fields matter to tables only
	for line := range strings.Lines(list) {
		var column [2]string
		if err := json.Unmarshal([]byte(line), &column); err != nil {
			return nil, err
		}
		if names == nil || slices.Contains(names, column[0]) {
			columns = append(columns, column)
		}
	}
	slices.SortStableFunc(columns, func(a, b [2]string) int { return slices.Index(names, a[0]) - slices.Index(names, b[0]) })
	var header proto.Buffer
	header.PutInt(len(columns))
	header.PutInt(0)
	for _, column := range columns {
		header.PutString(column[0])
		header.PutString(column[1])
	}
	return header.Buf, nil
}

// sendBlocks sends the pending packets in c.out, and then blocks that are in the engine's format. The protocol needs a few fields before
// each block, and one more byte after the type of each column. To add them without copying the values, a block is sent as a list of slices:
// pieces of data alternate with the rewritten types.
func (c *conn) sendBlocks(data []byte) error {
	r := reader{data: data}
	for r.pos < len(data) {
		begin := r.pos               // the first byte of data that is not in block yet
		columns, _ := r.block(false) // false: the block does not come from a client
		if r.err != nil {
			return newException(proto.ErrNotImplemented, r.err.Error())
		}
		var start proto.Buffer
		proto.BlockInfo{BucketNum: -1}.Encode(&start)
		block := [][]byte{start.Buf}
		for _, column := range columns {
			var dataType proto.Buffer
			dataType.PutString(bareDateTime.ReplaceAllString(string(column.dataType), "DateTime('UTC')$1"))
			dataType.PutBool(false) // The column has no custom serialization.
			block = append(block, data[begin:column.typeAt], dataType.Buf)
			begin = column.valuesAt
		}
		block = append(block, data[begin:r.pos])
		if c.compressed {
			var err error
			if block, err = c.compress(block); err != nil {
				return err
			}
		}
		proto.ServerCodeData.Encode(&c.out)
		c.out.PutString("") // no external table
		packet := net.Buffers(slices.Insert(block, 0, c.out.Buf))
		_, err := packet.WriteTo(c.net)
		c.out.Reset()
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *conn) compress(block [][]byte) (compressed [][]byte, err error) {
	for frame := range slices.Chunk(bytes.Join(block, nil), 1<<20) {
		if err := c.compressor.Compress(frame); err != nil {
			return nil, err
		}
		compressed = append(compressed, bytes.Clone(c.compressor.Data))
	}
	return compressed, nil
}
