package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// schemaCmd is `tidemark schema`, which prints, creates and checks Tidemark's tables in ClickHouse.
type schemaCmd struct {
	Print schemaPrintCmd `cmd:"" help:"Print the SQL that creates the tables."`
	Apply schemaApplyCmd `cmd:"" help:"Create or upgrade the tables. Existing ones keep their rows."`
	Check schemaCheckCmd `cmd:"" help:"Check the tables. Exits with 1 if there are problems."`

	Grants schemaGrantsCmd `cmd:"" help:"Print the SQL that creates a role with the least rights for each component."`
}

type schemaPrintCmd struct {
	Database string `name:"clickhouse-database" default:"tidemark" help:"Database of the tables."`
	clickhouse.Schema
}

// Run prints statements that can be run as they are.
func (c *schemaPrintCmd) Run(stdout io.Writer) error {
	c.Schema.Database = c.Database
	_, err := fmt.Fprintln(stdout, strings.Join(c.Statements(), ";\n\n")+";")
	return err
}

type schemaGrantsCmd struct {
	Roles    []string `arg:"" optional:"" name:"role" enum:"migrate,server,source-prometheus,source-clickhouse,source-external,writer,reader" help:"Only these roles: ${enum}."`
	Database string   `name:"clickhouse-database" default:"tidemark" help:"Database of the tables."`
	Cluster  string   `placeholder:"NAME" help:"The tables are on this cluster."`
	Sharded  bool     `help:"The cluster has several shards."`
}

// Run prints statements that can be run as they are.
func (c *schemaGrantsCmd) Run(stdout io.Writer) error {
	schema := clickhouse.Schema{Database: c.Database, Cluster: c.Cluster, Sharded: c.Sharded}
	if err := schema.Validate(); err != nil {
		return err
	}
	var blocks []string
	for _, role := range clickhouse.Roles {
		if len(c.Roles) == 0 || slices.Contains(c.Roles, role.Name) {
			blocks = append(blocks, "-- For "+role.Purpose+"\n"+strings.Join(role.Statements(schema), ";\n")+";\n")
		}
	}
	_, err := io.WriteString(stdout, strings.Join(blocks, "\n"))
	return err
}

// schemaFlags say which tables are meant, and where.
type schemaFlags struct {
	clickhouse.Schema
	clickhouseFlags
}

type schemaApplyCmd struct{ schemaFlags }

// Run makes the tables.
func (c *schemaApplyCmd) Run(ctx context.Context, stdout io.Writer) error {
	return withDB(c.Config, func(db *clickhouse.DB) error {
		c.Database = db.Database()
		if err := db.Apply(ctx, c.Schema); err != nil {
			return err
		}
		_, err := fmt.Fprintf(stdout, "the tables in the database %s are up to date\n", db.Database())
		return err
	})
}

type schemaCheckCmd struct{ schemaFlags }

// Run prints every problem with its remedy.
func (c *schemaCheckCmd) Run(ctx context.Context, stdout io.Writer) error {
	return withDB(c.Config, func(db *clickhouse.DB) error {
		c.Database = db.Database()
		problems, err := db.Check(ctx, c.Schema)
		for _, problem := range problems {
			printLine(stdout, "%s", problem)
		}
		if err != nil {
			return err
		}
		if len(problems) > 0 {
			return errors.New("the tables have problems")
		}
		_, err = fmt.Fprintln(stdout, "no problems found")
		return err
	})
}
