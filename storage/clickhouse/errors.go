package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"
	chgo "github.com/ClickHouse/clickhouse-go/v2"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file sorts ClickHouse's errors into a few kinds. Tidemark's server reads the data of many services (containers of workloads) in one
// batch, and decides by the kind what to do: wait and retry, read a smaller batch, or treat one service as the cause. The file also adds
// the remedy to each message.

var (
	// ErrUnavailable says that ClickHouse cannot be reached, or cannot run the query at the moment.
	ErrUnavailable = errors.New("ClickHouse is unavailable")
	// ErrSlow is the ErrUnavailable for a query that has reached a time limit. A smaller one may succeed.
	ErrSlow error = slowError{}
	// ErrTooLarge says that the data of a batch of services take too much of this process's memory. Only reads with a context from Bounded
	// return it.
	ErrTooLarge = errors.New("the histories are too large for one batch")
	// ErrSetup says that ClickHouse answers, but a table, a column or a right is missing. The text says what to do.
	ErrSetup = errors.New("ClickHouse is not set up")
	// errForbidden is the ErrSetup for a missing right. It has the same text, but errors.Is can tell it apart.
	errForbidden = fmt.Errorf("%w", ErrSetup)
	// ErrQuery says that ClickHouse has rejected a query for a reason that is not known to be temporary. The rows of one service may
	// be the cause, so the same query may succeed for others.
	ErrQuery = errors.New("ClickHouse query failed")
)

type slowError struct{}

func (slowError) Error() string { return "ClickHouse is too slow" }
func (slowError) Unwrap() error { return ErrUnavailable }

// transientCodes are the errors that go away by themselves, without a change to the query or its rows.
var transientCodes = []proto.Error{
	// Overload
	proto.ErrTooManySimultaneousQueries, proto.ErrServerOverloaded, proto.ErrNoFreeConnection, proto.ErrCannotScheduleTask,
	proto.ErrQuotaExceeded, proto.ErrDeadlockAvoided, proto.ErrReceivedErrorTooManyRequests,
	proto.ErrCannotAllocateMemory,
	// Merges that lag behind
	proto.ErrTooManyParts, proto.ErrTooManyMutations, proto.ErrPartIsTemporarilyLocked,
	// Replication and Keeper
	proto.ErrTableIsReadOnly, proto.ErrKeeperException, proto.ErrNoZookeeper, proto.ErrUnexpectedZookeeperError, proto.ErrNotALeader,
	proto.ErrNoActiveReplicas, proto.ErrNoAvailableReplica, proto.ErrAllReplicasAreStale, proto.ErrReplicaStatusChanged,
	proto.ErrTooFewLiveReplicas, proto.ErrUnsatisfiedQuorumForPreviousWrite, proto.ErrReplicaIsNotInQuorum, proto.ErrUnknownStatusOfInsert,
	// Disks and object storage
	proto.ErrCannotOpenFile, proto.ErrCannotWriteToFileDescriptor, proto.ErrCannotFsync, proto.ErrS3Error, proto.ErrAzureBlobStorageError,
	// The network between servers
	proto.ErrNetworkError, proto.ErrSocketTimeout, proto.ErrCannotReadFromSocket, proto.ErrCannotWriteToSocket, proto.ErrDNSError,
	proto.ErrAllConnectionTriesFailed, proto.ErrNoRemoteShardAvailable, proto.ErrShardHasNoConnections,
	// Startup and shutdown
	proto.ErrAborted, proto.ErrQueryWasCancelled, proto.ErrTableIsDropped, proto.ErrNotInitialized,
	proto.ErrAsyncLoadCanceled, proto.ErrAsyncLoadWaitFailed,
}

// Some errors can only be told by their text.
var (
	// diskFull matches errors of the operating system, which come with many codes.
	diskFull = regexp.MustCompile(`No space left on device|Disk quota exceeded`)
	// shardLost matches the end of a connection between servers, which has the code of a damaged file.
	shardLost = regexp.MustCompile(`(?i)after eof.*while receiving packet from`)
	// queryTooLarge matches limits on a single query, which share their codes with limits on the whole server.
	queryTooLarge = regexp.MustCompile(`Memory limit \(for query\)|Query memory limit|Too many partitions for single INSERT`)
)

// loginError is a failed handshake. Whatever its code, no query has caused it.
type loginError struct{ error }

func (e loginError) Unwrap() error { return e.error }

// IsOutage reports whether ClickHouse is unavailable or not set up. No service is the cause, and the same call may succeed later.
func IsOutage(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrSetup)
}

// KindOf returns which of ErrUnavailable, ErrSetup and ErrQuery an error is, or nil. A tenant, which is a team that may see only its own
// services, may be shown only this kind, because ClickHouse's messages may quote the rows of other tenants.
func KindOf(err error) error {
	for _, kind := range []error{ErrUnavailable, ErrSetup, ErrQuery} {
		if errors.Is(err, kind) {
			return kind
		}
	}
	return nil
}

// IsForbidden reports whether an error says that the user lacks a right.
func IsForbidden(err error) bool { return errors.Is(err, errForbidden) }

// memoryError says that the server as a whole lacks the memory for a query.
type memoryError string

func (e memoryError) Error() string { return string(e) }

// IsOverload reports whether a query has taken too much time or memory, so that a smaller one may succeed.
func IsOverload(err error) bool {
	tookTooLong := errors.Is(err, ErrSlow) || errors.Is(err, context.DeadlineExceeded)
	tookTooMuch := errors.Is(err, ErrTooLarge) || IsShortOfMemory(err)
	return tookTooLong || tookTooMuch
}

// IsShortOfMemory reports whether a query has failed because the server as a whole lacked memory.
func IsShortOfMemory(err error) bool { return errors.As(err, new(memoryError)) }

// explain wraps an error of either client library in one of this package's kinds, and adds the remedy if one is known.
func (db *DB) explain(err error) error {
	var network net.Error
	exception, isException := asException(err)
	switch {
	// These need no translation. errNewReplica, which says that another server has taken over, wraps ErrUnavailable already.
	case err == nil, errors.Is(err, context.Canceled), errors.Is(err, errNewReplica):
		return err
	case errors.As(err, &network), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF),
		errors.Is(err, chgo.ErrAcquireConnTimeout), errors.Is(err, chgo.ErrConnectionClosed):
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	case !isException: // ClickHouse has answered without an error, but the answer is not as expected.
		return fmt.Errorf("%w: %w: `tidemark schema check` may say more", ErrSetup, err)
	}
	message := cleanMessage(exception.Message)
	if exception.Code == proto.ErrNotEnoughSpace || diskFull.MatchString(message) {
		return fmt.Errorf("%w: its disk is full: %s", ErrUnavailable, message)
	}
	if shardLost.MatchString(exception.Message) {
		return fmt.Errorf("%w: %s", ErrUnavailable, message)
	}
	switch exception.Code {
	case proto.ErrAttemptToReadAfterEOF, proto.ErrCannotReadAllData, proto.ErrChecksumDoesntMatch, proto.ErrCorruptedData,
		proto.ErrCannotDecompress:
		return fmt.Errorf("%w: damaged data: %s", ErrQuery, message)
	case proto.ErrCannotAssignAlter:
		return fmt.Errorf("%w: %w: %s", ErrUnavailable, errAlterPending, message)
	case proto.ErrUnfinished:
		return fmt.Errorf("%w: %w: %s", ErrUnavailable, errUnfinished, message)
	case proto.ErrTimeoutExceeded, proto.ErrTooSlow:
		return fmt.Errorf("%w: %s", ErrSlow, message)
	case proto.ErrUnknownTable, proto.ErrUnknownDatabase:
		return fmt.Errorf("%w: %s: run `tidemark schema apply`", ErrSetup, message)
	case proto.ErrUnknownIdentifier, proto.ErrNoSuchColumnInTable:
		return fmt.Errorf("%w: %s: `tidemark schema check` says what differs", ErrSetup, message)
	case proto.ErrAccessDenied:
		return fmt.Errorf("%w: %s: run %s", errForbidden, message, db.grantStatement(message))
	case proto.ErrReadonly:
		return fmt.Errorf("%w: the user %s may only read: %s", ErrSetup, db.config.User, message)
	case proto.ErrUnknownUser, proto.ErrWrongPassword, proto.ErrRequiredPassword, proto.ErrAuthenticationFailed:
		return fmt.Errorf("%w: %s: see --clickhouse-user and --clickhouse-password-file", ErrSetup, message)
	}
	// If the whole server is short of memory, that passes. A query that exceeds its own limit would fail again, and ends up as ErrQuery.
	if exception.Code == proto.ErrMemoryLimitExceeded && !queryTooLarge.MatchString(message) {
		return fmt.Errorf("%w: %w", ErrUnavailable, memoryError(message))
	}
	isTransient := slices.Contains(transientCodes, exception.Code) && !queryTooLarge.MatchString(message)
	if isTransient || errors.As(err, new(loginError)) {
		return fmt.Errorf("%w: %s", ErrUnavailable, message)
	}
	return fmt.Errorf("%w with code %d: %s", ErrQuery, int(exception.Code), message)
}

// asException returns the server's answer in an error of either client.
func asException(err error) (*ch.Exception, bool) {
	if exception, ok := errors.AsType[*chgo.Exception](err); ok {
		return &ch.Exception{Code: proto.Error(exception.Code), Message: exception.Message}, true
	}
	return ch.AsException(err)
}

// hasCode reports whether the server has answered with one of the codes.
func hasCode(err error, codes ...proto.Error) bool {
	exception, ok := asException(err)
	return ok && slices.Contains(codes, exception.Code)
}

// messageNoise matches what ClickHouse adds before and after the actual message, such as the error code or the whole query.
var messageNoise = regexp.MustCompile(`(?is)^(code: \d+\. )?DB::Exception: |[:.,]? (while processing query|in scope|stack trace) .*`)

// cleanMessage returns the part of a ClickHouse message that is useful to people. The message may quote rows, so it is also made valid text
// of a length that the API allows.
func cleanMessage(message string) string {
	return model.ValidText(strings.TrimSuffix(messageNoise.ReplaceAllString(message, ""), "."), model.MaxProblemLength)
}

// systemTable finds the table of ClickHouse's own that a message is about.
var systemTable = regexp.MustCompile(` ON (system\.\w+)`)

// missingRight finds the right that a message asks for, such as INSERT or CREATE TABLE.
var missingRight = regexp.MustCompile(`grant ([A-Z ]+?)(?:\(| ON )`)

// grantStatement returns the GRANT statement for the right that a message says is missing.
func (db *DB) grantStatement(message string) string {
	right, object := "SELECT", quoteName(db.config.Database)+".*"
	if found := missingRight.FindStringSubmatch(message); found != nil {
		right = found[1]
	}
	if found := systemTable.FindStringSubmatch(message); found != nil {
		object = found[1]
	}
	return fmt.Sprintf("`GRANT %s ON %s TO %s`", right, object, quoteName(db.config.User))
}
