package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/gather"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const componentColumns = "name, problems, warnings, stopped, reported_at"

// identityInterval is how often an unchanged row of component_identities is written again, which keeps it from expiring.
const identityInterval = 30 * time.Minute

// identity is a row of component_identities, without the name and the time.
type identity struct{ kind, publicName string }

// savedIdentities remembers recent writes to component_identities, so that a heartbeat costs one insert instead of two.
type savedIdentities struct {
	mu     sync.Mutex
	since  time.Time
	byName map[string]identity
}

func (db *DB) saveIdentity(ctx context.Context, c *tidemarkv1.Component, reported time.Time) error {
	saved, row := &db.identities, identity{c.GetKind().String(), c.GetPublicName()}
	saved.mu.Lock()
	if time.Since(saved.since) > identityInterval {
		saved.since, saved.byName = time.Now(), map[string]identity{}
	}
	isSaved := saved.byName[c.GetName()] == row
	saved.mu.Unlock()
	if isSaved {
		return nil
	}
	err := db.insertRows(ctx, "component_identities", "name, kind, public_name, reported_at", [][]any{{c.GetName(), row.kind, row.publicName, reported}})
	if err != nil {
		return db.tolerate("component_identities", err)
	}
	saved.mu.Lock()
	defer saved.mu.Unlock()
	saved.byName[c.GetName()] = row
	return nil
}

// SaveComponent replaces the report of a source or an agent. Its time defaults to now.
func (db *DB) SaveComponent(ctx context.Context, c *tidemarkv1.Component) error {
	reported := time.Now()
	if c.GetReportTime() != nil {
		reported = c.GetReportTime().AsTime()
	}
	if err := db.saveIdentity(ctx, c, reported); err != nil {
		return err
	}
	rows := [][]any{{c.GetName(), c.GetProblems(), c.GetWarnings(), c.GetStopped(), reported}}
	if c.GetStopped() { // its process waits to exit
		return db.insertReports(ctx, rows)
	}
	return db.components.Write(ctx, gather.Call[[]any]{Items: rows, Weight: 1})
}

func (db *DB) insertReports(ctx context.Context, rows [][]any) error {
	return db.insertRows(ctx, "component_reports", componentColumns, rows)
}

// Components returns the newest report of each source and agent that has reported within the last hour, ordered by name.
func (db *DB) Components(ctx context.Context) ([]*tidemarkv1.Component, error) {
	components, err := db.readComponents(ctx, "SELECT name, kind, public_name FROM "+db.table("component_identities")+" FINAL")
	if errors.Is(err, ErrSetup) {
		return db.readComponents(ctx, "SELECT '' AS name, '' AS kind, '' AS public_name")
	}
	return components, err
}

func (db *DB) readComponents(ctx context.Context, identities string) ([]*tidemarkv1.Component, error) {
	var (
		components         []*tidemarkv1.Component
		name               string
		found              identity
		problems, warnings []string
		stopped            bool
		reported           time.Time
	)
	sql := fmt.Sprintf(`SELECT %s, kind, public_name FROM (SELECT * FROM %s FINAL WHERE reported_at >= toDateTime(%d)) AS reports
		LEFT JOIN (%s) AS identities USING name ORDER BY name`,
		componentColumns, db.table("component_reports"), time.Now().Add(-time.Hour).Unix(), identities)
	err := db.scan(ctx, sql, func() {
		components = append(components, &tidemarkv1.Component{
			Name: model.ValidText(name, model.MaxNameLength), Problems: validProblems(problems), Warnings: validProblems(warnings),
			Stopped: stopped, ReportTime: timestamppb.New(reported),
			Kind: tidemarkv1.ComponentKind(tidemarkv1.ComponentKind_value[found.kind]), PublicName: model.ValidText(found.publicName, model.MaxNameLength),
		})
	}, &name, &problems, &warnings, &stopped, &reported, &found.kind, &found.publicName)
	return components, err
}

func validProblems(texts []string) []string {
	var valid []string
	for _, text := range texts {
		valid = append(valid, model.ValidText(text, model.MaxProblemLength))
	}
	return valid
}
