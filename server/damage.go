package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// ClickHouse stores a table in parts. When it finds a broken part, it detaches the part, and those rows are missing from then on. If they
// held sizes or signals, such as an OOM kill, a scale-down could take away memory that a service needs. So checkDamage reacts in two ways:
//
//   - It shows every broken part in the status, until somebody deletes that part.
//   - For new broken parts in a table of sizes or signals, it also blocks all scale-downs for three minutes. In that time the sources,
//     which are the programs that report sizes and usage, can repeat their reports.
//
// No timer ends the block. The loop in followFiles calls blockScaleDowns every second, and the first call after holdUntil can lift it.

// damageInterval is how soon the status shows that broken parts were deleted, or that a restart of ClickHouse has found new ones.
const damageInterval = 10 * time.Second

var dataLost = recommender.Reason{
	Code: reason.DataLost, Message: "scale-down blocked: ClickHouse has lost sizes or signals, and sources get three minutes to repeat them; see tidemark status",
}

// damageLister is implemented by Tables that can list their broken parts.
type damageLister interface {
	Damage(context.Context) ([]clickhouse.Damage, error)
}

// damage is what the server knows about broken parts.
type damage struct {
	mu        sync.Mutex
	tables    []clickhouse.Damage // what the last check has found
	holdUntil time.Time           // scale-downs are blocked until then
}

// checkDamage shows broken parts in the status, and blocks scale-downs if a table of sizes or signals has new ones. ClickHouse does not
// record when it detached a part, so a server that starts treats all of them as new. checkDamage fails only if ClickHouse is unavailable.
func (s *Server) checkDamage(ctx context.Context) error {
	tables, ok := s.tables.(damageLister)
	if !ok {
		return nil
	}
	found, err := tables.Damage(ctx)
	if errors.Is(err, clickhouse.ErrUnavailable) || ctx.Err() != nil {
		return err
	}
	if err != nil {
		show := s.SetProblem
		if clickhouse.IsForbidden(err) { // A missing grant is only a warning, as the server can work without it.
			show = s.SetWarning
		}
		show("broken parts", fmt.Errorf("it is unknown whether tables have broken parts: %w", err))
		return nil
	}
	s.SetWarning("broken parts", nil)
	s.damage.mu.Lock()
	defer s.damage.mu.Unlock()
	var problems []error
	for _, table := range found {
		problems = append(problems, errors.New(table.String()))
		if table.LosesSizesOrSignals() && !slices.Contains(s.damage.tables, table) {
			s.damage.holdUntil = time.Now().Add(model.MaxSilence) // three minutes
			s.worker.BlockScaleDowns(dataLost)
			s.worker.EnforceHolds() // This withdraws the scale-downs that are already published.
			if s.ingest != nil {
				s.ingest.ForgetSizes() // Otherwise a cache would drop the repeated reports as already stored.
			}
		}
	}
	s.damage.tables = found
	s.SetProblem("broken parts", errors.Join(problems...))
	return nil
}

// recheckDamage calls checkDamage, and reports whether no damage is left. Its caller normally checks only when a table has changed, but
// repeats the check after false. That is needed because no table changes when somebody deletes the broken parts.
func (s *Server) recheckDamage(ctx context.Context) bool {
	return s.checkDamage(ctx) == nil && !s.hasProblem("broken parts") // checkHealth reports outages
}

// blockScaleDowns sets the one reason for which the worker blocks all scale-downs, and reports whether that changes the block. It takes the
// first of these that applies, and lifts the block if none does:
//
//  1. The caller's reason, why, unless it is empty.
//  2. dataLost, until holdUntil.
//  3. The reason from s.rivals, while another server may be using the same tables.
func (s *Server) blockScaleDowns(why recommender.Reason) (changed bool) {
	s.damage.mu.Lock()
	defer s.damage.mu.Unlock()
	if why.Code == "" && time.Now().Before(s.damage.holdUntil) {
		why = dataLost
	}
	return s.worker.BlockScaleDowns(cmp.Or(why, s.rivals.reason()))
}

// checkOptionalTables checks the tables that only some features need. It shows missing tables as a problem, and returns missing grants as
// warnings.
func (s *Server) checkOptionalTables(ctx context.Context) (warnings []string) {
	if s.database == nil {
		return nil
	}
	missing, forbidden, _ := s.database.CheckOptional(ctx) // checkHealth reports outages
	var problem error
	if len(missing) > 0 {
		problem = errors.New(strings.Join(missing, "\n"))
	}
	s.SetProblem("tables", problem)
	return forbidden
}
