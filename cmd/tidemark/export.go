package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/clients/export"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/server"
)

// exportCmd is `tidemark export`, which turns the recommended sizes into patches, Helm values or edits of a Git repository. The sizes come
// from a server or from a scan, which reads a Prometheus once and needs no server.
type exportCmd struct {
	Services  []string `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*', each with its sidecars. By default all services."`
	Selector  string   `short:"l" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	Cluster   string   `env:"-" config:"-" placeholder:"NAME" help:"Only the workloads of this cluster."`
	Format    string   `env:"-" default:"kustomize" enum:"kustomize,values,advice" help:"What to print: kustomize (strategic merge patches), values (resources for Helm) or advice (patches for autoscalers)."`
	MinChange percent  `placeholder:"PERCENT" help:"Leave services as they are unless a request or a limit should change by at least this much, such as 20%."`
	All       bool     `env:"-" help:"Also print the services that stay as they are. Use it for a file that replaces the last export."`
	Check     bool     `env:"-" help:"Exit with 1 if a change is due. With --write, change no file, and exit with 1 if one would change or a service is left out."`
	Write     string   `env:"-" config:"-" placeholder:"DIR" help:"Change the amounts in the YAML files below this directory, and print the text for a pull request."`
	DryRun    bool     `env:"-" config:"-" help:"With --write, change no file, and print the diff."`

	Environment string   `env:"-" config:"-" placeholder:"NAME" help:"With --write, what the repository calls the cluster: prod for values-prod.yaml or overlays/prod."`
	Root        []string `env:"-" config:"-" placeholder:"PATH" help:"With --write, a file or directory from which the cluster is deployed, such as clusters/prod. All others only keep what they share from being edited."`
	NoNamespace bool     `env:"-" help:"Leave the namespace out of patches, for manifests that name none."`
	Operator    []string `placeholder:"FILE" help:"Description of an operator that is not built in."`
	scanFlags
	clientFlags
}

// Help implements kong.HelpProvider.
func (*exportCmd) Help() string {
	return `It asks the server, or with --prometheus-url or --prometheus-service it makes a scan. It includes changes that only wait, as under
observe-only or during a cool-down, and leaves out those that the policy forbids or whose data are in doubt. To use the patches, add
their file to kustomization.yaml: "patches: [{path: tidemark.yaml}]".

--write renders the whole Git repository as Helm, Kustomize, Flux and Argo CD would, and makes an edit only if that changes nothing but the
service's container, and if the rendering had the amounts of the cluster. It names what it leaves out. A comment such as
"# tidemark: shop/cart" marks a block or an amount that it does not find. Only the files that Git tracks are read.`
}

// Run prints a YAML document for each object or service that should change.
func (c *exportCmd) Run(ctx context.Context, command *kong.Context, stdout io.Writer, notes notes) error {
	if err := c.chooseSource(command); err != nil {
		return err
	}
	// The package export does the work. This file only checks the flags, and chooses where the sizes come from.
	sizes := export.Export{
		Services: c.Services, Selector: c.Selector, Namespaces: c.Namespace, Cluster: c.Cluster,
		MinChangePercent: float64(c.MinChange), All: c.All, Check: c.Check, OmitNamespace: c.NoNamespace,
		Stdout: stdout, Stderr: notes.stderr,
	}
	// A description says where an operator's custom resource has the requests and limits of its pods.
	for _, name := range c.Operator {
		kind, err := operator.Load(name)
		if err != nil {
			return fmt.Errorf("--operator: %w", err)
		}
		sizes.Operators = append(sizes.Operators, kind)
	}
	if err := c.checkWriteFlags(command); err != nil {
		return err
	}
	return c.withSource(ctx, notes, func(client *tidemark.Client) error {
		switch {
		case c.Write != "":
			return sizes.Write(ctx, client, export.Target{Path: c.Write, Environment: c.Environment, Roots: c.Root, Engines: c.Engine, DryRun: c.DryRun})
		case c.Format == "values":
			return sizes.PrintValues(ctx, client)
		case c.Format == "advice":
			return sizes.PrintAdvice(ctx, client)
		default:
			return sizes.PrintPatches(ctx, client)
		}
	})
}

// checkWriteFlags finds mistakes before a scan, which may take minutes.
func (c *exportCmd) checkWriteFlags(command *kong.Context) error {
	if !isTyped(command, "write") {
		if c.Environment != "" {
			return errors.New("--environment says which files --write may change: add --write DIR")
		}
		if len(c.Root) > 0 {
			return errors.New("--root says which files --write may change: add --write DIR")
		}
		if c.DryRun {
			return errors.New("--dry-run shows what --write would change: add --write DIR")
		}
		return nil
	}
	for _, flag := range []string{"format", "no-namespace"} {
		if isTyped(command, flag) {
			return fmt.Errorf("--%s cannot be combined with --write, which prints no patches", flag)
		}
	}
	if _, err := os.Stat(c.Write); err != nil {
		return fmt.Errorf("--write: %w", err)
	}
	return nil
}

// chooseSource decides whether the export asks a server or makes a scan. It makes a scan only if --prometheus-url or --prometheus-service
// is typed on the command line (isTyped). The decision is kept in c.URL and c.Service, the values of those two flags: withSource asks the
// server if both are empty.
//
// A Prometheus URL may also come from the environment or a config file. It is then probably meant for `tidemark source prometheus`, and is
// dropped. A scan that nobody has asked for would be harmful: it knows neither the server's policy, nor for which services people have
// stopped all changes.
func (c *exportCmd) chooseSource(command *kong.Context) error {
	given := slices.DeleteFunc([]string{"server", "prometheus-url", "prometheus-service"}, func(flag string) bool { return !isTyped(command, flag) })
	if len(given) > 1 {
		return fmt.Errorf("--%s cannot be combined with --%s: export either asks a server or makes a scan", given[0], given[1])
	}
	if len(given) == 1 && given[0] != "server" {
		return c.chooseCluster(command) // A scan. This only resolves conflicts between the flags that say where Prometheus is.
	}
	// The server is asked, so the flags that only a scan uses are refused.
	c.URL = nil
	for _, flag := range command.Flags() {
		if flag.Name == "engine" && c.Write != "" {
			// --engine describes a database or runtime, such as a JVM. --write needs that to read manifests, also without a scan.
			continue
		}
		if flag.Group != nil && flag.Group.Key == "Prometheus" && isTyped(command, flag.Name) {
			return fmt.Errorf("--%s is only for a scan: add --prometheus-url or --prometheus-service, or leave it out to ask the server", flag.Name)
		}
	}
	return nil
}

// withSource calls use with a client of the server, or of a scan.
func (c *exportCmd) withSource(ctx context.Context, notes notes, use func(*tidemark.Client) error) error {
	if c.URL == nil && c.Service == "" { // neither --prometheus-url nor --prometheus-service
		return c.withClient(ctx, use)
	}
	// The scan has to read labels, because a label may put a service on hold, which stops all its changes.
	const needsLabels = true
	input, err := c.prometheusInput(ctx, needsLabels, notes)
	if err != nil {
		return err
	}
	return runScan(ctx, input, server.Config{Policy: c.Policy}, notes, use)
}
