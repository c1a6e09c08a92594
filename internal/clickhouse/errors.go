package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"
	chgo "github.com/ClickHouse/clickhouse-go/v2"
)

var (
	// ErrAway says that ClickHouse cannot be reached, or cannot run the query at the moment.
	ErrAway = errors.New("ClickHouse cannot answer")
	// ErrSetup says that ClickHouse answers, but a table, a column or a right is missing. The text says what to do.
	ErrSetup = errors.New("ClickHouse is not set up")
)

// IsOutage reports whether ClickHouse is away or not set up. No service is to blame for that, and the same call may succeed
// later. Of this package's errors, only damaged data and a cancelled context are no outage.
func IsOutage(err error) bool {
	return errors.Is(err, ErrAway) || errors.Is(err, ErrSetup)
}

// explain says what an error means and what to do.
func (db *DB) explain(err error) error {
	var network net.Error
	exception, ok := asException(err)
	switch {
	case err == nil, errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &network), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF),
		errors.Is(err, chgo.ErrAcquireConnTimeout), errors.Is(err, chgo.ErrConnectionClosed):
		return fmt.Errorf("%w: %w", ErrAway, err)
	case !ok: // it was answered, but not as expected
		return fmt.Errorf("%w: %w: `tidemark schema check` may say more", ErrSetup, err)
	}
	message := plain(exception.Message)
	switch exception.Code {
	case proto.ErrAttemptToReadAfterEOF, proto.ErrCannotReadAllData, proto.ErrChecksumDoesntMatch, proto.ErrCorruptedData,
		proto.ErrCannotDecompress:
		return fmt.Errorf("damaged data in ClickHouse: %s", message)
	case proto.ErrUnknownTable, proto.ErrUnknownDatabase:
		return fmt.Errorf("%w: %s: run `tidemark schema apply`", ErrSetup, message)
	case proto.ErrUnknownIdentifier, proto.ErrNoSuchColumnInTable:
		return fmt.Errorf("%w: %s: `tidemark schema check` says what differs", ErrSetup, message)
	case proto.ErrAccessDenied:
		return fmt.Errorf("%w: %s: run %s", ErrSetup, message, db.grant(message))
	case proto.ErrReadonly:
		return fmt.Errorf("%w: the user %s may only read: %s", ErrSetup, db.config.User, message)
	case proto.ErrUnknownUser, proto.ErrWrongPassword, proto.ErrRequiredPassword, proto.ErrAuthenticationFailed:
		return fmt.Errorf("%w: %s: see --clickhouse-user and --clickhouse-password-file", ErrSetup, message)
	default:
		return fmt.Errorf("%w: %s", ErrAway, message)
	}
}

// asException returns the server's answer in an error of either client.
func asException(err error) (*ch.Exception, bool) {
	if exception, ok := errors.AsType[*chgo.Exception](err); ok {
		return &ch.Exception{Code: proto.Error(exception.Code), Message: exception.Message}, true
	}
	return ch.AsException(err)
}

// noise is what a message has before and after its first sentence, such as the whole query.
var noise = regexp.MustCompile(`(?is)^(code: \d+\. )?DB::Exception: |[:.,]? (while processing query|in scope|stack trace) .*`)

// plain returns what a message of ClickHouse says to people.
func plain(message string) string {
	return strings.TrimSuffix(noise.ReplaceAllString(message, ""), ".")
}

// systemTable finds the table of ClickHouse's own that a message is about.
var systemTable = regexp.MustCompile(` ON (system\.\w+)`)

// missingRight finds the right that a message asks for, such as INSERT or CREATE TABLE.
var missingRight = regexp.MustCompile(`grant ([A-Z ]+?)(?:\(| ON )`)

// grant returns the statement that gives the right that ClickHouse says is missing.
func (db *DB) grant(message string) string {
	right, object := "SELECT", quoteName(db.config.Database)+".*"
	if found := missingRight.FindStringSubmatch(message); found != nil {
		right = found[1]
	}
	if found := systemTable.FindStringSubmatch(message); found != nil {
		object = found[1]
	}
	return fmt.Sprintf("`GRANT %s ON %s TO %s`", right, object, quoteName(db.config.User))
}
