package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/report/manifest"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

// exportCmd prints sizes for Git.
type exportCmd struct {
	Services  []string `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*', each with its sidecars. By default all services."`
	Selector  string   `short:"l" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	Cluster   string   `env:"-" placeholder:"NAME" help:"Only the workloads of this cluster."`
	Format    string   `env:"-" default:"kustomize" enum:"kustomize,values" help:"What to print: kustomize (strategic merge patches) or values (resources for Helm)."`
	MinChange percent  `placeholder:"PERCENT" help:"Leave services as they are unless a request or a limit should change by at least this much, such as 20%."`
	All       bool     `env:"-" help:"Also print the services that stay as they are. Use it for a file that replaces the last export."`
	Check     bool     `env:"-" help:"Exit with 1 if a change is due."`

	NoNamespace bool     `env:"-" help:"Leave the namespace out of patches, for manifests that name none."`
	Operator    []string `placeholder:"FILE" help:"Description of an operator that is not built in."`
	scanFlags
	clientFlags
}

// Help implements kong.HelpProvider.
func (*exportCmd) Help() string {
	return `It asks the server, or with --prometheus-url it makes a scan. It includes changes that only wait, as under observe-only or
during a cool-down, and leaves out those that the policy forbids or whose data are in doubt. To use the patches, add their file to
kustomization.yaml: "patches: [{path: tidemark.yaml}]".`
}

// Run prints a YAML document for each object or service that should change.
func (c *exportCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	kustomize := manifest.Kustomize{OmitNamespace: c.NoNamespace}
	for _, name := range c.Operator {
		kind, err := operator.Load(name)
		if err != nil {
			return fmt.Errorf("--operator: %w", err)
		}
		kustomize.Operators = append(kustomize.Operators, kind)
	}
	entries, err := c.read(ctx, notes)
	if err != nil {
		return err
	}
	entries, due := c.choose(entries)
	documents := manifest.Values(entries)
	if c.Format == "kustomize" {
		if err := checkOneCluster(entries); err != nil {
			return err
		}
		var leftOut []string
		documents, leftOut = kustomize.Patches(entries)
		for _, sentence := range leftOut {
			notes.printf("%s", sentence)
		}
	}
	if err := printDocuments(stdout, documents); err != nil {
		return err
	}
	if due == 0 {
		notes.printf("No change is due.")
	} else if c.Check {
		return fmt.Errorf("a change is due for %s of the services", grouped(due))
	}
	return nil
}

// read returns an entry for each selected service. That there is none is an error, or a misspelled name would pass every check.
func (c *exportCmd) read(ctx context.Context, notes notes) (entries []manifest.Entry, err error) {
	list := func(client *tidemark.Client) error {
		for r, err := range client.Recommendations(ctx, &tidemarkv1.Filter{Services: c.Services, LabelSelector: c.Selector, AllContainers: true}) {
			if err != nil {
				return err
			}
			if r.GetCurrentLimits() != nil && r.GetRecommendedLimits() == nil && r.GetRecommended() != nil {
				return fmt.Errorf("the server has no recommended limits for %s: upgrade it, or wait until it has evaluated all services", printable(r.GetService()))
			}
			namespace := cmp.Or(r.GetWorkload().GetNamespace(), savings.Tenant(r.GetService()))
			if (len(c.Namespace) == 0 || slices.Contains(c.Namespace, namespace)) && (c.Cluster == "" || c.Cluster == r.GetWorkload().GetCluster()) {
				entries = append(entries, manifest.NewEntry(r))
			}
		}
		return nil
	}
	if c.URL != nil {
		err = c.scan(ctx, server.Config{}, notes, list)
	} else {
		err = c.withClient(ctx, list)
	}
	if err == nil && len(entries) == 0 {
		err = errors.New("no services match: tidemark list or tidemark scan shows which there are")
	}
	return entries, err
}

// choose returns the entries to print, and how many of them change. Under --all, a change below --min-change is not made.
func (c *exportCmd) choose(entries []manifest.Entry) (chosen []manifest.Entry, due int) {
	for _, entry := range entries {
		switch change := entry.Change(); {
		case change > 0 && 100*change >= float64(c.MinChange):
			chosen, due = append(chosen, entry), due+1
		case c.All:
			chosen = append(chosen, entry.Unchanged())
		}
	}
	return chosen, due
}

// checkOneCluster refuses workloads of several clusters, as a patch does not say which it is for.
func checkOneCluster(entries []manifest.Entry) error {
	var clusters []string
	for _, entry := range entries {
		if w := entry.GetWorkload(); w != nil && !slices.Contains(clusters, w.GetCluster()) {
			clusters = append(clusters, w.GetCluster())
		}
	}
	if len(clusters) > 1 {
		return fmt.Errorf("the services are in the clusters %q: choose one with --cluster or by a pattern", clusters)
	}
	return nil
}

func printDocuments(out io.Writer, documents []manifest.Document) error {
	for i, document := range documents {
		if i > 0 && documents[i-1].Object != nil {
			fmt.Fprintln(out, "---")
		}
		for _, comment := range document.Comments {
			printLine(out, "# %s", comment)
		}
		if document.Object == nil {
			fmt.Fprintln(out)
			continue
		}
		encoded, err := json.Marshal(document.Object)
		if err == nil {
			encoded, err = toYAML(encoded)
		}
		if err == nil {
			_, err = out.Write(encoded)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
