package main

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/internal/text/nameglob"
)

// namespaceFlag is the flag -n, for commands whose first argument names services. A service is named tenant/name, and its tenant is by
// default its namespace. The flag rewrites that argument before the command runs, so `tidemark get -n shop db` means shop/db.
type namespaceFlag struct {
	Namespace string `short:"n" env:"-" config:"-" placeholder:"TENANT" help:"Only the services of this tenant, which by default is their namespace."`
}

// AfterApply is called by kong, the parser of the command line, once all values are set. It rewrites the command's first argument through
// reflection. That argument is a []string in some commands, and a string in others.
func (f *namespaceFlag) AfterApply(command *kong.Context) error {
	if f.Namespace == "" {
		return nil
	}
	argument := command.Selected().Positional[0]
	if services, ok := argument.Target.Addr().Interface().(*[]string); ok {
		restricted, err := f.restrict(*services)
		*services = restricted
		return err
	}
	service := argument.Target.String()
	if service == "" && !argument.Required {
		service = "*"
	}
	restricted, err := f.restrict([]string{service})
	if err != nil {
		return err
	}
	argument.Target.SetString(restricted[0])
	return nil
}

// restrict narrows names and patterns to the namespace. For the namespace shop, "db" and "*/db" both become "shop/db", and "prod/db" is
// dropped. It returns an error if nothing is left.
func (f *namespaceFlag) restrict(services []string) ([]string, error) {
	if len(services) == 0 {
		return []string{f.Namespace + "/*"}, nil
	}
	var restricted []string
	for _, service := range services {
		tenant, name, hasTenant := strings.Cut(service, "/")
		switch {
		case !hasTenant:
			restricted = append(restricted, f.Namespace+"/"+service)
		case strings.HasPrefix(service, f.Namespace+"/"):
			restricted = append(restricted, service)
		case nameglob.MatchValue(tenant, f.Namespace):
			restricted = append(restricted, f.Namespace+"/"+name)
		}
	}
	if len(restricted) == 0 {
		return nil, fmt.Errorf("%q is not in --namespace %s: leave out the flag, or the part before the slash", services[0], f.Namespace)
	}
	return restricted, nil
}
