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

// selectStatement matches the statements whose result can be streamed. No other statement may be tried as a stream first, because the
// failed attempt might leave it half done.
var selectStatement = regexp.MustCompile(`(?is)^(?:\s|--[^\n]*\n|/\*.*?\*/)*(?:\(|(?:SELECT|FROM|WITH)\b)`)

// part is a piece of a query's result, as blocks of rows in the engine's format. data points into the engine's memory, and is valid until
// free is called.
type part struct {
	data                      []byte
	rows, readRows, readBytes uint64
	free                      func()
}

// exception is an error that is sent to the client. The connection stays open.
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
