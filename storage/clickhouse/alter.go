package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	chgo "github.com/ClickHouse/clickhouse-go/v2"
	"github.com/cenkalti/backoff/v7"
)

// This file runs the statements of migrations on replicated tables. ClickHouse's replicas apply an ALTER in the background. Until they have
// finished, they refuse the next ALTER of that table with code 517. By default, ClickHouse Cloud waits for no replica, and other servers
// wait only for their own.

// alterRetryTime is how long a refused ALTER is repeated.
const alterRetryTime = time.Minute

// errAlterPending stands for code 517, CANNOT_ASSIGN_ALTER.
var errAlterPending = errors.New("a replica has not applied an earlier ALTER")

// errUnfinished stands for code 341, UNFINISHED.
var errUnfinished = errors.New("a statement has not finished on every replica")

// changeSchema runs statements in order. It waits until the replicas have applied each statement, and retries one that is refused because
// an earlier ALTER is pending.
func (db *DB) changeSchema(ctx context.Context, statements ...string) error {
	delays := backoff.NewExponentialBackOff()
	delays.InitialInterval, delays.MaxInterval = 100*time.Millisecond, 5*time.Second
	for _, statement := range combineAdditions(statements) {
		_, err := backoff.Retry(ctx, func() (any, error) {
			err := db.execWith(ctx, statement, waitForReplicas)
			if errors.Is(err, errUnfinished) {
				err = fmt.Errorf("%w: start the replicas that are down, or add alter_sync=1 to the DSN to wait for none of them, and apply again", err)
			}
			if errors.Is(err, errAlterPending) {
				return nil, fmt.Errorf("%w: see system.replication_queue, and apply again", err)
			}
			return nil, backoff.Permanent(err) // No other error is retried. Permanent(nil) is nil.
		}, backoff.WithBackOff(delays), backoff.WithMaxElapsedTime(alterRetryTime))
		if err != nil {
			return backoff.LastError(err)
		}
	}
	return nil
}

// waitForReplicas returns the setting that makes an ALTER wait for the replicas. On ClickHouse Cloud, the idle services of a warehouse
// count as replicas, so there the ALTER waits only for active replicas. Elsewhere it waits for all, because ReplicatedMergeTree supports
// waiting for the active ones only from version 26.10 on. l describes the ClickHouse installation.
func waitForReplicas(l *layout) chgo.Settings {
	const allReplicas, activeReplicas = 2, 3
	if l.isCloud {
		return chgo.Settings{"alter_sync": activeReplicas}
	}
	return chgo.Settings{"alter_sync": allReplicas}
}

// addition splits a statement that adds a column or a projection into its table and its command.
var addition = regexp.MustCompile(`^(?:--.*\n)*ALTER TABLE (.+) (ADD (?:COLUMN|PROJECTION) IF NOT EXISTS(?s:.+))$`)

// combineAdditions turns adjacent statements that add columns or projections into one for each table. Settings and mutations keep their own
// statements, because a Replicated database refuses an ALTER that mixes these kinds. The migrations themselves stay as they were released.
// Each ALTER waits for the replicas, so fewer of them finish sooner.
func combineAdditions(statements []string) (combined []string) {
	positions := map[string]int{} // for each table, the index of its statement in combined
	for _, statement := range statements {
		match := addition.FindStringSubmatch(statement)
		if match == nil {
			clear(positions) // A later addition must not move before this statement, on which it may depend.
			combined = append(combined, statement)
			continue
		}
		table, command := match[1], match[2]
		if position, ok := positions[table]; ok {
			combined[position] += "\n, " + command // The line before may end in a comment.
			continue
		}
		positions[table] = len(combined)
		combined = append(combined, statement)
	}
	return combined
}
