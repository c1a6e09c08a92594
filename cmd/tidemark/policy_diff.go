package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/worker"
)

// policyDiffCmd compares what services get under two policy files.
type policyDiffCmd struct {
	File       string            `arg:"" help:"New policy file."`
	Policy     string            `placeholder:"FILE" help:"Policy file to compare with. By default the server's policy, or the built-in one if no server provides it."`
	Output     string            `short:"o" default:"table" enum:"table,json" help:"Output format: table, or json with every service that changes."`
	ClickHouse clickhouse.Config `embed:"" group:"ClickHouse"`
	clientFlags
}

// Run reads the history of all services that get another policy, and decides for each under both files.
func (c *policyDiffCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	after, err := policy.Load(c.File)
	if err != nil {
		return err
	}
	before, baseline, err := c.baseline(ctx, notes)
	if err != nil {
		return err
	}
	db, err := clickhouse.Open(c.ClickHouse)
	if err != nil {
		return err
	}
	defer db.Close()
	diff, err := comparePolicies(ctx, db, before, after)
	if err != nil {
		return err
	}
	diff.Baseline = baseline
	if c.Output == "json" {
		return json.NewEncoder(stdout).Encode(diff)
	}
	heading := stdout
	if c.Policy != "" {
		heading = notes.stderr // scripts that name both files rely on the output
	}
	printLine(heading, "Comparing %s with %s.", c.File, baseline)
	return diff.print(stdout)
}

// baseline returns the policies to compare with, and says which they are.
func (c *policyDiffCmd) baseline(ctx context.Context, notes notes) (*policy.Set, string, error) {
	if c.Policy != "" {
		set, err := policy.Load(c.Policy)
		return set, c.Policy, err
	}
	content, err := c.serverPolicy(ctx)
	switch {
	case ctx.Err() != nil:
		return nil, "", ctx.Err()
	case err != nil:
		notes.printf("warning: cannot read the server's policy: %v. To compare with a file, use --policy.", err)
		return policy.Default(), "the built-in policy, which may not be the one in force", nil
	case len(content) == 0:
		return policy.Default(), "the built-in policy, which the server at " + c.Server + " uses", nil
	}
	name := "the policy of the server at " + c.Server
	set, err := policy.Parse(name, content)
	return set, name, err
}

func (c *policyDiffCmd) serverPolicy(ctx context.Context) (content []byte, err error) {
	err = c.withClient(ctx, func(client *tidemark.Client) error {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		response, err := client.GetPolicy(ctx, &tidemarkv1.GetPolicyRequest{})
		if status.Code(err) == codes.Unimplemented {
			return fmt.Errorf("the server at %s is too old to provide it", c.Server)
		}
		content = response.GetContent()
		return err
	})
	return content, err
}

// policyDiff is what changes in a fleet under other policies.
type policyDiff struct {
	Baseline string         `json:"baseline"` // what the new file is compared with
	Services int            `json:"services"` // of the fleet
	Affected int            `json:"affected"` // that get another policy
	Smaller  int            `json:"smaller"`
	Larger   int            `json:"larger"` // in at least one resource
	Short    int            `json:"short"`  // get less than they need, and did not before
	Before   amounts        `json:"before"` // of all that are affected, with all their replicas
	After    amounts        `json:"after"`
	Changes  []policyChange `json:"changes"` // the largest first
}

// policyChange is what one service gets under two policies.
type policyChange struct {
	Service string  `json:"service"`
	Policy  string  `json:"policy"` // the new one
	Before  amounts `json:"before"`
	After   amounts `json:"after"`
	Short   bool    `json:"short"`
}

// amounts is a size with names for JSON.
type amounts struct {
	CPUMillis   int64 `json:"cpu_millis"`
	MemoryBytes int64 `json:"memory_bytes"`
	Replicas    int64 `json:"replicas"`
}

// comparePolicies reads the services whose policy differs and decides under both.
func comparePolicies(ctx context.Context, db *clickhouse.DB, before, after *policy.Set) (*policyDiff, error) {
	services, err := db.Services(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	services = slices.DeleteFunc(services, func(s clickhouse.Service) bool { return s.Size.Replicas == 0 })
	diff := &policyDiff{Services: len(services)}
	var affected []string
	for _, service := range services {
		old := worker.PolicyFor(before, service.Name, service.Workload, service.Labels)
		if before.Hold != after.Hold || !sameRules(old, worker.PolicyFor(after, service.Name, service.Workload, service.Labels)) {
			affected = append(affected, service.Name)
		}
	}

	const batchSize, readers = 200, 4
	now := time.Now()
	progress := newProgressBar(len(affected))
	defer progress.Close()
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(readers)
	for batch := range slices.Chunk(affected, batchSize) {
		group.Go(func() error {
			histories, err := db.Histories(ctx, batch, now)
			if err != nil {
				return err
			}
			changes := make([]policyChange, 0, len(histories))
			for service, history := range histories {
				changes = append(changes, compareService(service, history, before, after))
			}
			mu.Lock()
			defer mu.Unlock()
			diff.add(changes)
			_ = progress.Add(len(batch))
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	slices.SortFunc(diff.Changes, func(a, b policyChange) int {
		return cmp.Or(cmp.Compare(b.weight(), a.weight()), cmp.Compare(a.Service, b.Service))
	})
	return diff, nil
}

// sameRules reports whether two policies differ in their name at most.
func sameRules(a, b *recommender.Policy) bool {
	renamed := *a
	renamed.Name = b.Name
	return reflect.DeepEqual(&renamed, b)
}

func compareService(service string, history *clickhouse.History, before, after *policy.Set) policyChange {
	old, wasShort := lastingSize(before, service, history)
	got, isShort := lastingSize(after, service, history)
	return policyChange{
		Service: service, Policy: worker.PolicyFor(after, service, history.Workload, history.Labels).Name,
		Before: amounts(old), After: amounts(got), Short: isShort && !wasShort,
	}
}

// lastingSize returns the size that a service ends up with: the recommended one, as far as the policy allows applying it.
// Cool-downs, hours and the like only say when. It also reports whether the policy allows less than the service needs.
func lastingSize(set *policy.Set, service string, history *clickhouse.History) (size.Size, bool) {
	p := worker.PolicyFor(set, service, history.Workload, history.Labels)
	decision := recommender.Decide(p, &history.History)
	lasting := decision.Recommended
	for _, r := range size.Resources {
		current := history.Current.Get(r)
		switch mode := p.Modes.Of(r); {
		case set.Hold || mode == recommender.ModeOff || mode == recommender.ModeObserveOnly:
			lasting.Set(r, current)
		case mode == recommender.ModeUpOnly:
			lasting.Set(r, max(current, lasting.Get(r)))
		}
	}
	return lasting, decision.State == recommender.StateLimited
}

// add counts what some services get, and keeps those that change.
func (d *policyDiff) add(changes []policyChange) {
	for _, change := range changes {
		d.Affected++
		d.Before.add(change.Before)
		d.After.add(change.After)
		if change.Short {
			d.Short++
		}
		if change.Before == change.After {
			continue
		}
		if change.After.CPUMillis > change.Before.CPUMillis || change.After.MemoryBytes > change.Before.MemoryBytes ||
			change.After.Replicas > change.Before.Replicas {
			d.Larger++
		} else {
			d.Smaller++
		}
		d.Changes = append(d.Changes, change)
	}
}

// add adds the CPU and memory of all replicas.
func (a *amounts) add(service amounts) {
	a.CPUMillis += service.CPUMillis * service.Replicas
	a.MemoryBytes += service.MemoryBytes * service.Replicas
	a.Replicas += service.Replicas
}

// weight says how large a change is for the whole fleet. A core counts as much as 8 GiB, which is about what they cost.
func (c policyChange) weight() float64 {
	var before, after amounts
	before.add(c.Before)
	after.add(c.After)
	return math.Abs(float64(after.CPUMillis-before.CPUMillis))/1000 + math.Abs(float64(after.MemoryBytes-before.MemoryBytes))/(8<<30)
}

func (d *policyDiff) print(stdout io.Writer) error {
	fmt.Fprintf(stdout, "The policy of %s of %s services differs: %s get smaller, %s get larger, %s keep their size.\n",
		grouped(d.Affected), grouped(d.Services), grouped(d.Smaller), grouped(d.Larger), grouped(d.Affected-d.Smaller-d.Larger))
	if d.Short > 0 {
		fmt.Fprintf(stdout, "%s of them would get less than they need.\n", grouped(d.Short))
	}
	if len(d.Changes) == 0 {
		return nil
	}
	fmt.Fprintln(stdout)
	var totals table
	totals.add("TOTAL", "CURRENT POLICY", "NEW POLICY", "CHANGE")
	for _, row := range []struct {
		name                string
		before, after, unit int64
	}{
		{"CPU (cores)", d.Before.CPUMillis, d.After.CPUMillis, 1000},
		{"memory (GiB)", d.Before.MemoryBytes, d.After.MemoryBytes, 1 << 30},
		{"replicas", d.Before.Replicas, d.After.Replicas, 1},
	} {
		change := fmt.Sprintf("%+.1f %%", 100*float64(row.after-row.before)/float64(max(row.before, 1)))
		totals.add(row.name, inUnit(row.before, row.unit), inUnit(row.after, row.unit), change)
	}
	if err := totals.flush(stdout); err != nil {
		return err
	}

	const most = 20
	fmt.Fprintln(stdout)
	var rows table
	rows.add("SERVICE", "NEW POLICY", "CPU", "MEMORY", "REPLICAS")
	for _, change := range d.Changes[:min(len(d.Changes), most)] {
		row := []string{change.Service, change.Policy}
		for _, r := range size.Resources {
			before, after := size.Size(change.Before), size.Size(change.After)
			text := formatAmount(r, after.Get(r))
			if before.Get(r) != after.Get(r) {
				text = formatAmount(r, before.Get(r)) + "→" + text
			}
			row = append(row, text)
		}
		rows.add(row...)
	}
	if err := rows.flush(stdout); err != nil {
		return err
	}
	if more := len(d.Changes) - most; more > 0 {
		fmt.Fprintf(stdout, "and %s more (-o json lists all)\n", grouped(more))
	}
	return nil
}

// inUnit prints an amount in a larger unit, with decimals while they matter.
func inUnit(amount, unit int64) string {
	if amount < 100*unit {
		return fmt.Sprintf("%.3g", float64(amount)/float64(unit))
	}
	return grouped((amount + unit/2) / unit)
}
