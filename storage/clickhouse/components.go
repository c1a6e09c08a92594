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

const componentColumns = "name, problems, warnings, stopped, reported_at, component_kind, component_public_name"

// SaveComponent replaces the report of a source or an agent. Its time defaults to now.
func (db *DB) SaveComponent(ctx context.Context, c *tidemarkv1.Component) error {
	reported := time.Now()
	if c.GetReportTime() != nil {
		reported = c.GetReportTime().AsTime()
	}
	rows := [][]any{{c.GetName(), c.GetProblems(), c.GetWarnings(), c.GetStopped(), reported, c.GetKind().String(), c.GetPublicName()}}
	if c.GetStopped() { // its process waits to exit
		return db.insertReports(ctx, rows)
	}
	return db.components.Write(ctx, gather.Call[[]any]{Items: rows, Weight: 1})
}

func (db *DB) insertReports(ctx context.Context, rows [][]any) error {
	return db.insertRows(ctx, "component_reports", componentColumns, rows)
}

// Components returns the newest report of each source and agent that has reported within the last hour, ordered by name.
//
// The table prefers the row with the latest time, even if a clock that was ahead has dated it. So a later report is then looked for among
// the rows that have not been merged with that one yet.
func (db *DB) Components(ctx context.Context) ([]*tidemarkv1.Component, error) {
	isRecent := fmt.Sprintf("reported_at >= toDateTime(%d)", time.Now().Add(-time.Hour).Unix())
	components, err := db.readComponents(ctx, "FINAL WHERE "+isRecent+" ORDER BY name")
	isAhead := func(c *tidemarkv1.Component) bool { return model.IsAhead(c.GetReportTime().AsTime()) }
	if err != nil || !slices.ContainsFunc(components, isAhead) {
		return components, err
	}
	return db.readComponents(ctx, fmt.Sprintf("WHERE %s ORDER BY name, reported_at > %s, reported_at DESC LIMIT 1 BY name",
		isRecent, instant(time.Now().Add(model.MaxClockError))))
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

func validProblems(texts []string) []string {
	var valid []string
	for _, text := range texts {
		valid = append(valid, model.ValidText(text, model.MaxProblemLength))
	}
	return valid
}
