package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/whatif"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// policyDiffCmd is `tidemark policy diff`. A policy file has the settings by which Tidemark sizes services (containers of workloads). The
// command computes the size of each service under the present file and under a new one, and prints the differences. It changes nothing.
//
// The command may call the server twice, and can do without it each time. baseline fetches the present file, unless --policy names one.
// compare has the sizes computed from the usage that is stored in the database, ClickHouse.
type policyDiffCmd struct {
	File        string           `arg:"" help:"New policy file, or - for standard input."`
	Policy      string           `placeholder:"FILE" help:"Policy file to compare with. By default the server's policy, or the built-in one if no server provides it."`
	DefaultMode recommender.Mode `default:"" enum:",enforce,up-only,observe-only,off" placeholder:"MODE" help:"Mode of the services for which a file gives none. By default the server's, or enforce if no server is asked."`
	Output      string           `short:"o" default:"table" enum:"table,json" help:"Output format: table, or json with every service that changes."`
	ClickHouse  clickhouseFlags  `embed:"" group:"ClickHouse"`
	clientFlags
}

// Help implements kong.HelpProvider.
func (*policyDiffCmd) Help() string {
	return `The server makes the comparison. This command reads ClickHouse itself only if the flags name one, or if no server can.`
}

// Run reads the history of all services whose policy differs between the two files, and sizes each service under both.
func (c *policyDiffCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	before, err := c.baseline(ctx, notes)
	if err != nil {
		return err
	}
	after, err := readPolicyFile(c.File, before.DefaultMode)
	if err != nil {
		return err
	}
	bar := newProgressBar(-1)
	diff, err := c.compare(ctx, before, after, func(batch, total int) {
		bar.ChangeMax(total)
		_ = bar.Add(batch)
	})
	bar.Close()
	if err != nil {
		return err
	}
	diff.Baseline = before.name
	if c.Output == "json" {
		return json.NewEncoder(printable.JSONWriter{Out: stdout}).Encode(diff)
	}
	heading := stdout
	if c.Policy != "" {
		// A caller that names both files knows what is compared, and may be a script that parses standard output.
		heading = notes.stderr
	}
	printLine(heading, "Comparing %s with %s.", c.File, before.name)
	out := bufio.NewWriter(stdout)
	printDiff(out, diff)
	return out.Flush()
}

// policyFile is a valid policy file. The built-in policy has no content.
type policyFile struct {
	*policy.Set
	name    string
	content []byte
}

func readPolicyFile(name string, defaultMode recommender.Mode) (policyFile, error) {
	content, err := readInput(name)
	if err != nil {
		return policyFile{}, err
	}
	set, err := policy.Parse(name, content, defaultMode)
	return policyFile{set, name, content}, err
}

// compare computes the differences between two policy files. Normally the server does that (whatif.Ask). This process reads ClickHouse and
// computes them itself (whatif.Compare) in two cases: the flags name another ClickHouse than the default one, or the call to the server has
// failed.
func (c *policyDiffCmd) compare(ctx context.Context, before, after policyFile, progress func(batch, total int)) (diff *whatif.Diff, err error) {
	var serverErr error
	hasDefaultClickHouse := slices.Equal(c.ClickHouse.Addr, []string{"localhost:9000"}) && c.ClickHouse.Database == "tidemark"
	if hasDefaultClickHouse {
		// BaselineFile must not be nil: an empty file stands for the built-in policy, but nil for the server's own.
		request := &tidemarkv1.DiffPolicyRequest{
			PolicyFile: after.content, BaselineFile: append([]byte{}, before.content...), DefaultMode: string(c.DefaultMode),
		}
		serverErr = c.withClient(ctx, func(client *tidemark.Client) (err error) {
			diff, err = whatif.Ask(ctx, client, request, progress)
			return err
		})
		if serverErr == nil || ctx.Err() != nil {
			return diff, serverErr
		}
	}
	db, err := clickhouse.Open(c.ClickHouse.Config)
	if err == nil {
		defer db.Close()
		diff, err = whatif.Compare(ctx, db, before.Set, after.Set, progress)
	}
	if err != nil {
		return nil, errors.Join(serverErr, err)
	}
	return diff, nil
}

// baseline returns the policies to compare with: the file of --policy, or else the server's file. It returns the built-in policy if the
// server has no file or cannot be asked.
func (c *policyDiffCmd) baseline(ctx context.Context, notes notes) (policyFile, error) {
	if c.Policy != "" {
		return readPolicyFile(c.Policy, c.DefaultMode)
	}
	inForce, err := c.serverPolicy(ctx)
	if ctx.Err() != nil {
		return policyFile{}, ctx.Err()
	}
	// After an error, inForce is nil, and its getters return empty values.
	file := policyFile{name: "the built-in policy, which the server at " + c.Server + " uses", content: inForce.GetContent()}
	if err != nil {
		notes.printf("warning: cannot read the server's policy: %v. To compare with a file, use --policy.", err)
		file.name = "the built-in policy, which may not be the one in force"
	}
	defaultMode := cmp.Or(c.DefaultMode, recommender.Mode(inForce.GetDefaultMode()))
	if len(file.content) == 0 {
		file.Set, err = policy.Load("", defaultMode)
		return file, err
	}
	file.name = "the policy of the server at " + c.Server
	file.Set, err = policy.Parse(file.name, file.content, defaultMode)
	return file, err
}

func (c *policyDiffCmd) serverPolicy(ctx context.Context) (response *tidemarkv1.GetPolicyResponse, err error) {
	err = c.withClient(ctx, func(client *tidemark.Client) error {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		response, err = client.GetPolicy(ctx, &tidemarkv1.GetPolicyRequest{})
		return err
	})
	return response, err
}

func printDiff(stdout io.Writer, d *whatif.Diff) {
	fmt.Fprintf(stdout, "The policy of %s of %s services differs: %s would get smaller, %s would get larger, and %s would keep the same size.\n",
		phrase.Number(d.Affected), phrase.Number(d.Services), phrase.Number(d.Smaller), phrase.Number(d.Larger), phrase.Number(d.Affected-d.Smaller-d.Larger))
	if d.Short > 0 {
		fmt.Fprintf(stdout, "%s of them would get less than they need.\n", phrase.Number(d.Short))
	}
	if len(d.Changes) == 0 {
		return
	}
	fmt.Fprintln(stdout)
	var totals report.Table
	totals.Add("TOTAL", "CURRENT POLICY", "NEW POLICY", "CHANGE")
	add := func(name string, before, after, unit int64) {
		change := fmt.Sprintf("%+.1f %%", 100*float64(after-before)/float64(max(before, 1)))
		totals.Add(name, inUnit(before, unit), inUnit(after, unit), change)
	}
	add("CPU (cores)", d.Before.CPUMillis, d.After.CPUMillis, 1000)
	add("memory (GiB)", d.Before.MemoryBytes, d.After.MemoryBytes, 1<<30)
	add("replicas", d.Before.Replicas, d.After.Replicas, 1)
	fmt.Fprint(stdout, &totals)

	const most = 20
	fmt.Fprintln(stdout)
	var rows report.Table
	rows.Add("SERVICE", "NEW POLICY", "CPU", "MEMORY", "REPLICAS")
	for _, change := range d.Changes[:min(len(d.Changes), most)] {
		row := []string{change.Service, change.Policy}
		for _, r := range size.Resources {
			before, after := size.Size(change.Before), size.Size(change.After)
			text := report.FormatAmount(r, after.Get(r))
			if before.Get(r) != after.Get(r) {
				text = report.FormatAmount(r, before.Get(r)) + "→" + text
			}
			row = append(row, text)
		}
		rows.Add(row...)
	}
	fmt.Fprint(stdout, &rows)
	if more := len(d.Changes) - most; more > 0 {
		fmt.Fprintf(stdout, "and %s more (-o json lists all)\n", phrase.Number(more))
	}
}

// inUnit prints an amount in a larger unit, with decimals while they matter.
func inUnit(amount, unit int64) string {
	if amount < 100*unit {
		return fmt.Sprintf("%.3g", float64(amount)/float64(unit))
	}
	return phrase.Number((amount + unit/2) / unit)
}
