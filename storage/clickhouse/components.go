package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// A component is one of Tidemark's programs besides the server: a source, which reports usage and sizes, or an agent, which resizes pods.
// Each regularly reports its problems and warnings. This file stores and reads those reports.

const componentColumns = "name, problems, warnings, stopped, reported_at, component_kind, component_public_name"

// SaveComponent replaces the report of a source or an agent. Its time defaults to now.
func (db *DB) SaveComponent(ctx context.Context, c *tidemarkv1.Component) error {
	reported := time.Now()
	if c.GetReportTime() != nil {
		reported = c.GetReportTime().AsTime()
	}
	rows := [][]any{{c.GetName(), c.GetProblems(), c.GetWarnings(), c.GetStopped(), reported, c.GetKind().String(), c.GetPublicName()}}
	// Reports are normally collected, and several are inserted at once. But a component that stops waits for this insert before it exits,
	// so its last report is inserted at once.
	if c.GetStopped() {
		return db.insertReports(ctx, rows)
	}
	return db.componentWriter.Write(ctx, gather.Call[[]any]{Items: rows, Weight: 1})
}

func (db *DB) insertReports(ctx context.Context, rows [][]any) error {
	return db.insertRows(ctx, "component_reports", componentColumns, rows)
}

// Components returns the newest report of each source and agent that has reported within the last hour, ordered by name.
//
// With FINAL, ClickHouse returns the row with the latest time. If a component's clock was ahead, that row hides its later reports. In that
// case Components reads again without FINAL and prefers rows that are not dated in the future. That finds a later report as long as
// ClickHouse has not merged it away.
func (db *DB) Components(ctx context.Context) ([]*tidemarkv1.Component, error) {
	isRecent := fmt.Sprintf("reported_at >= toDateTime(%d)", time.Now().Add(-time.Hour).Unix())
	components, err := db.readComponents(ctx, "FINAL WHERE "+isRecent+" ORDER BY name")
	isAhead := func(c *tidemarkv1.Component) bool { return model.IsAhead(c.GetReportTime().AsTime()) }
	if err != nil || !slices.ContainsFunc(components, isAhead) {
		return components, err
	}
	return db.readComponents(ctx, fmt.Sprintf("WHERE %s ORDER BY name, reported_at > %s, reported_at DESC LIMIT 1 BY name",
		isRecent, timeSQL(time.Now().Add(model.MaxClockError))))
}

func (db *DB) readComponents(ctx context.Context, clauses string) ([]*tidemarkv1.Component, error) {
	var (
		components             []*tidemarkv1.Component
		name, kind, publicName string
		problems, warnings     []string
		stopped                bool
		reported               time.Time
	)
	sql := fmt.Sprintf("SELECT %s FROM %s %s", componentColumns, db.table("component_reports"), clauses)
	err := db.scan(ctx, sql, func() {
		components = append(components, &tidemarkv1.Component{
			Name: model.ValidText(name, model.MaxNameLength), Problems: validProblems(problems), Warnings: validProblems(warnings),
			Stopped: stopped, ReportTime: timestamppb.New(reported),
			Kind: tidemarkv1.ComponentKind(tidemarkv1.ComponentKind_value[kind]), PublicName: model.ValidText(publicName, model.MaxNameLength),
		})
	}, &name, &problems, &warnings, &stopped, &reported, &kind, &publicName)
	return components, err
}

// validProblems makes texts valid UTF-8 and shortens them, as any program may have written the rows.
func validProblems(texts []string) []string {
	var valid []string
	for _, text := range texts {
		valid = append(valid, model.ValidText(text, model.MaxProblemLength))
	}
	return valid
}
