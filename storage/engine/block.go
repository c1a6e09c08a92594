package engine

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"github.com/ClickHouse/ch-go/proto"
)

// ClickHouse sends rows in blocks. A block stores its rows column by column, and each column has a name, a type and then its values. The
// network protocol has one more byte in each column, between the type and the values, than the Native format, which the engine (ClickHouse
// as a library in this process) reads and writes. That byte has to be removed from a client's blocks and added to the engine's.
//
// To find a column, one has to know where the previous one ends. So the functions below walk through a block, and skip its values without
// decoding them.
//
// They are methods of reader, which keeps all bytes that it has read in r.data, and its first error in r.err. take(n) reads n bytes, number
// a variable-length integer, and text a string.

const (
	maxType = 1 << 16 // the longest name of a type in bytes, which bounds the recursion over nested types
	maxRows = 1 << 40 // keeps the number of rows times the width of a value from overflowing
)

// column says where in a block the type and the values of a column begin.
type column struct {
	dataType         proto.ColumnType
	typeAt, valuesAt int
}

// block reads one block, and returns where its columns are. In a block from a client, it removes the extra byte of each column from r.data,
// which leaves the block in the engine's format.
func (r *reader) block(fromClient bool) (columns []column, rows int) {
	count, rows := r.number(), r.number()
	if fromClient && count > maxColumns {
		r.err = fmt.Errorf("%w: more than %d columns", errMalformed, maxColumns)
	}
	for i := 0; i < count && r.err == nil; i++ {
		r.text() // the column's name
		c := column{typeAt: r.pos}
		c.dataType = proto.ColumnType(r.text())
		// r.byte reads the extra byte. A value other than 0 announces a custom serialization, which is not supported.
		if len(c.dataType) > maxType || (fromClient && r.byte() != 0) {
			r.err = errMalformed
			break
		}
		if fromClient { // Remove the extra byte. Nothing after it has been read yet, so it is the last one in r.data.
			r.pos--
			r.data = r.data[:r.pos]
		}
		c.valuesAt = r.pos
		columns = append(columns, c)
		if rows > 0 {
			r.versions(c.dataType)
			r.column(c.dataType, rows)
		}
	}
	return columns, rows
}

// versions skips the prefix before the values of a column: an 8-byte version for each LowCardinality within its type.
func (r *reader) versions(t proto.ColumnType) {
	if t.Base() == proto.ColumnTypeLowCardinality {
		r.take(8)
		return
	}
	for _, element := range elements(t) {
		r.versions(element)
	}
}

// column skips the values of a column.
func (r *reader) column(t proto.ColumnType, rows int) {
	if rows < 0 || rows > maxRows {
		r.err = errMalformed
	}
	if r.err != nil || rows == 0 {
		return
	}
	switch t.Base() {
	case proto.ColumnTypeString:
		for i := 0; i < rows && r.err == nil; i++ {
			if r.pos == len(r.data) {
				r.fill(min(rows-i, growStep)) // Each remaining string has at least one byte, so this much can be read at once.
			}
			r.take(r.number())
		}
	case proto.ColumnTypeNullable:
		r.take(rows) // one byte for each row, which says whether it is NULL
		r.column(t.Elem(), rows)
	case proto.ColumnTypeArray, proto.ColumnTypeMap, "Nested": // First comes the end offset of each row, then the elements of all rows.
		if ends := r.take(8 * rows); ends != nil {
			total := binary.LittleEndian.Uint64(ends[8*(rows-1):])
			for _, element := range elements(t) {
				r.column(element, int(total))
			}
		}
	case proto.ColumnTypeTuple, "SimpleAggregateFunction":
		for _, element := range elements(t) {
			r.column(element, rows)
		}
	case proto.ColumnTypeLowCardinality:
		r.dictionary(t.Elem(), rows)
	default:
		width := width(t)
		if width == 0 {
			r.err = fmt.Errorf("columns of type %.100s are not supported: cast them, for example to String", t)
		}
		r.take(width * rows)
	}
}

// dictionary skips the values of a LowCardinality column: a list of the distinct values, and then each row's index into that list.
func (r *reader) dictionary(t proto.ColumnType, rows int) {
	if t.Base() == proto.ColumnTypeNullable {
		t = t.Elem() // the first value stands for NULL
	}
	// The rows may come in several chunks. Each has flags, whose lowest two bits give the width of an index (1, 2, 4 or 8 bytes), the
	// number of distinct values, those values, the number of indexes (keys), and the indexes.
	for rows > 0 && r.err == nil {
		keyWidth := 1 << (r.uint64() & 3)
		r.column(t, r.uint64())
		keys := r.uint64()
		if keys == 0 || keys > rows {
			r.err = errMalformed
			return
		}
		r.take(keyWidth * keys)
		rows -= keys
	}
}

func (r *reader) uint64() int {
	if b := r.take(8); b != nil {
		return int(binary.LittleEndian.Uint64(b))
	}
	return 0
}

// elements returns the types inside a type.
func elements(t proto.ColumnType) []proto.ColumnType {
	switch t.Base() {
	case proto.ColumnTypeNullable, proto.ColumnTypeArray, proto.ColumnTypeLowCardinality:
		return []proto.ColumnType{t.Elem()}
	case proto.ColumnTypeTuple, proto.ColumnTypeMap, "Nested":
		return split(string(t.Elem()))
	case "SimpleAggregateFunction": // the function, then the type
		return split(string(t.Elem()))[1:]
	}
	return nil
}

// split splits a list of types, each of which may have a name before it, as in "a UInt8, b Enum8('x, y' = 1)". It drops the names. Commas
// and spaces within quotes or parentheses do not count.
func split(list string) []proto.ColumnType {
	var types []proto.ColumnType
	start, depth := 0, 0
	var quote byte
	for i := 0; i < len(list); i++ {
		switch c := list[i]; {
		case quote != 0 && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '\'' || c == '`':
			quote = c
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == ' ' && depth == 0: // after a name or a comma
			start = i + 1
		case c == ',' && depth == 0:
			types = append(types, proto.ColumnType(list[start:i]))
			start = i + 1
		}
	}
	return append(types, proto.ColumnType(list[start:]))
}

// width returns the number of bytes of each value of a type, or 0 if it is not known or differs.
func width(t proto.ColumnType) int {
	base := string(t.Base())
	switch base {
	case "Int8", "UInt8", "Bool", "Enum8", "Nothing":
		return 1
	case "Int16", "UInt16", "BFloat16", "Enum16", "Date":
		return 2
	case "Int32", "UInt32", "Float32", "Date32", "DateTime", "Time", "IPv4":
		return 4
	case "Int64", "UInt64", "Float64", "DateTime64", "Time64":
		return 8
	case "Int128", "UInt128", "UUID", "IPv6":
		return 16
	case "Int256", "UInt256":
		return 32
	case "FixedString":
		n, _ := strconv.Atoi(string(t.Elem()))
		return min(max(n, 0), growStep) // The client chooses n, so bound it against an overflow.
	case "Decimal":
		digits, _, _ := strings.Cut(string(t.Elem()), ",")
		n, _ := strconv.Atoi(digits)
		switch {
		case n <= 9:
			return 4
		case n <= 18:
			return 8
		case n <= 38:
			return 16
		}
		return 32
	}
	if strings.HasPrefix(base, "Interval") {
		return 8
	}
	return 0
}
