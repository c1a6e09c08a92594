package engine

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/ClickHouse/ch-go/proto"
)

// ErrNoLibrary says that the engine's library is missing, or cannot be used.
var ErrNoLibrary = errors.New("cannot load the embedded ClickHouse")

const useOwnServer = `give "tidemark up" your own ClickHouse with --clickhouse-addr`

// selectStatement matches what yields rows bit by bit. No other statement may be tried as one: it might be half done.
var selectStatement = regexp.MustCompile(`(?is)^(?:\s|--[^\n]*\n|/\*.*?\*/)*(?:\(|(?:SELECT|FROM|WITH)\b)`)

// part is a part of a result: blocks in the engine's format, in its memory, until free is called.
type part struct {
	data                      []byte
	rows, readRows, readBytes uint64
	free                      func()
}

// exception is an error that the client is told of. The connection goes on.
type exception proto.Exception

func (e *exception) Error() string { return e.Message }

func newException(code proto.Error, message string) *exception {
	return &exception{Code: code, Name: "DB::Exception", Message: "DB::Exception: " + message}
}

// engineError matches the engine's errors: a code, which may be repeated, a message, and what is added to it.
var engineError = regexp.MustCompile(`(?s)^(?:Code: (\d+)\. (?:DB|Coordination)::\w*Exception: )+(.*?)(?: \([A-Z0-9_]+\)| \(version [^()]*\))*$`)

func parseException(message string) *exception {
	parts := engineError.FindStringSubmatch(message)
	if parts == nil {
		return newException(proto.ErrUnknownException, message)
	}
	code, _ := strconv.Atoi(parts[1])
	if strings.Contains(parts[2], "Permission denied") || strings.Contains(parts[2], "Not enough privileges") {
		parts[2] += " (The embedded ClickHouse has no access to files outside its directory, programs or other hosts.)"
	}
	return newException(proto.Error(code), parts[2])
}
