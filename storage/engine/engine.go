package engine

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/ClickHouse/ch-go/proto"
)

// The engine is ClickHouse as a shared library in this process. This file has the types that do not depend on the operating system.

// ErrNoLibrary says that the engine's library is missing, or cannot be used.
var ErrNoLibrary = errors.New("cannot load the embedded ClickHouse")

// useOwnServer is the remedy in errors that say why the engine cannot run.
const useOwnServer = `give "tidemark up" your own ClickHouse with --clickhouse-addr`

// selectStatement matches the statements whose result the engine can stream: after any comments, they begin with SELECT, FROM, WITH or a
// parenthesis. It is not possible to simply try streaming and fall back, because the failed attempt might leave a statement that writes
// half done.
var selectStatement = regexp.MustCompile(`(?is)^(?:\s|--[^\n]*\n|/\*.*?\*/)*(?:\(|(?:SELECT|FROM|WITH)\b)`)

// part is a piece of a query's result, as blocks of rows in the engine's format. data points into the engine's memory, and is valid until
// free is called.
type part struct {
	data                      []byte
	rows, readRows, readBytes uint64 // the rows in data, and how much the engine has read from tables
	free                      func()
}

// exception is an error that is sent to the client. The connection stays open.
type exception proto.Exception

func (e *exception) Error() string { return e.Message }

func newException(code proto.Error, message string) *exception {
	return &exception{Code: code, Name: "DB::Exception", Message: "DB::Exception: " + message}
}

// engineError matches the engine's error texts, such as "Code: 60. DB::Exception: Unknown table. (UNKNOWN_TABLE) (version 26.5.1)". It
// captures the code and the message. The prefix with the code may be repeated.
var engineError = regexp.MustCompile(`(?s)^(?:Code: (\d+)\. (?:DB|Coordination)::\w*Exception: )+(.*?)(?: \([A-Z0-9_]+\)| \(version [^()]*\))*$`)

// parseException converts an error text of the engine. To a refusal of access it adds the reason, because SQL is confined on purpose.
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
