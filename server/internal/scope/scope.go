// Package scope restricts an API caller to the services of some tenants. A service is one container of a workload. It is named tenant/name,
// where the tenant is usually a namespace.
//
// A Scope comes from the caller's token, and is used in three ways:
//
//   - Contains and Check say whether the caller may access a service. The tenant "shop" may access "shop/web".
//   - CheckNamespace and CheckCluster say where the tenants' workloads may be. A source, the program that reports workloads, says which
//     workload each service stands for. Without these checks, it could report "shop/web" as a Deployment in another team's namespace, and
//     have that resized.
//   - Qualify and Reveal keep apart the names that callers choose freely, such as that of an agent. The name "cron" of the tenant "shop" is
//     stored as "cron (tenants shop)".
//
// One thing is not hidden: the revision numbers of recommendations are shared by all tenants. A watch can thus tell that some
// recommendation of another tenant has changed, but not which.
package scope

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// marker begins the list of tenants that Qualify appends to a name, as in "source cron (tenants shop,search)".
	marker = " (tenants "
	// maxOwnerBytes is the longest list of tenants in a name. A longer one is replaced by its fingerprint.
	maxOwnerBytes = 42
	// maxNameLength keeps a qualified name within the 253 characters of the API.
	maxNameLength = 200
)

// ErrDenied is returned for what lies outside a scope, whether or not it exists.
var ErrDenied = errors.New("the token is not scoped to it")

// ErrNameTooLong is returned for a name that leaves no room for its tenants.
var ErrNameTooLong = fmt.Errorf("must be at most %d characters for a token with tenants", maxNameLength)

// namePattern matches the name of a tenant or a namespace. isValidName checks the length, because a limit such as {0,252} on these Unicode
// classes would compile to megabytes.
var namePattern = regexp.MustCompile(`^[\pL\pN_][\pL\pM\pN_.:@+-]*$`)

func isValidName(name string) bool {
	return utf8.RuneCountInString(name) <= 253 && namePattern.MatchString(name)
}

// Scope is a set of tenants. The nil Scope is unrestricted.
type Scope struct {
	prefixes   []string // "tenant/", sorted
	namespaces []string
	clusters   []string // as given
	owner      string   // the tenants as "shop,search", or "#" and a fingerprint if that is too long
	id         string   // a fingerprint of the tenants, namespaces and clusters
}

// New returns the scope of tenants whose workloads are in the given namespaces and clusters; "*" stands for any. If no namespaces are
// given, each tenant has the namespace of its own name. If no clusters are given, CheckCluster infers the allowed ones.
func New(tenants, namespaces []string, clusters ...string) (*Scope, error) {
	if len(tenants) == 0 {
		return nil, errors.New("namespaces and clusters apply only to a token with tenants")
	}
	if len(namespaces) == 0 {
		namespaces = tenants
	}
	tenants, namespaces, clusters = sortedSet(tenants), sortedSet(namespaces), sortedSet(clusters)
	// The ID must be the same on every server, because the resume tokens of watches and forwarded calls carry it from one to another.
	id := fmt.Sprint(tenants, namespaces)
	if len(clusters) > 0 {
		id += fmt.Sprint(clusters)
	}
	s := &Scope{namespaces: namespaces, clusters: clusters, owner: strings.Join(tenants, ","), id: fingerprint(id)}
	for _, tenant := range tenants {
		if !isValidName(tenant) {
			return nil, fmt.Errorf("%.20q is not a tenant: write the part of a service's name before the first slash, without wildcards", tenant)
		}
		s.prefixes = append(s.prefixes, tenant+"/")
	}
	slices.Sort(s.prefixes)
	for _, namespace := range namespaces {
		if namespace != "*" && !isValidName(namespace) {
			return nil, fmt.Errorf("%.20q is not a namespace: write its name, or * for any", namespace)
		}
	}
	if slices.Contains(clusters, "") {
		return nil, errors.New("a cluster has no name: write its name, or * for any")
	}
	if len(s.owner) > maxOwnerBytes {
		s.owner = "#" + fingerprint(s.owner)
	}
	return s, nil
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

func fingerprint(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

type contextKey struct{}

// NewContext returns a context that carries the scope of a caller.
func NewContext(ctx context.Context, s *Scope) context.Context {
	return context.WithValue(ctx, contextKey{}, s)
}

// FromContext returns the scope of the caller.
func FromContext(ctx context.Context) *Scope {
	s, _ := ctx.Value(contextKey{}).(*Scope)
	return s
}

type tokenKey struct{}

// WithToken returns a context that carries the name of the caller's token.
func WithToken(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, tokenKey{}, name)
}

// Token returns the name of the caller's token, or "" if it has none.
func Token(ctx context.Context) string {
	name, _ := ctx.Value(tokenKey{}).(string)
	return name
}

// ID is the same for equal scopes, on every server. It is empty for the unrestricted scope.
func (s *Scope) ID() string {
	if s == nil {
		return ""
	}
	return s.id
}

// Tenants returns the names of the tenants, or none for the unrestricted scope.
func (s *Scope) Tenants() (tenants []string) {
	if s == nil {
		return nil
	}
	for _, prefix := range s.prefixes {
		tenants = append(tenants, strings.TrimSuffix(prefix, "/"))
	}
	return tenants
}

// Contains reports whether a service belongs to one of the tenants. A name without a slash belongs to none.
func (s *Scope) Contains(service string) bool {
	if s == nil {
		return true
	}
	prefix := service[:strings.IndexByte(service, '/')+1]
	_, found := slices.BinarySearch(s.prefixes, prefix)
	return found && service != prefix
}

// Check returns ErrDenied unless the scope contains the service.
func (s *Scope) Check(service string) error {
	if s.Contains(service) {
		return nil
	}
	return fmt.Errorf("no access to the service %.100q: %w (tenants: %s)", service, ErrDenied, s.owner)
}

// CheckNamespace returns ErrDenied unless the tenants may have workloads in a namespace.
func (s *Scope) CheckNamespace(namespace string) error {
	if s == nil || slices.Contains(s.namespaces, namespace) || slices.Contains(s.namespaces, "*") {
		return nil
	}
	return fmt.Errorf("no access to the namespace %.63q: %w; see `tidemark token --workload-namespace`", namespace, ErrDenied)
}

// ListsClusters reports whether the scope says in which clusters its workloads are.
func (s *Scope) ListsClusters() bool { return s != nil && len(s.clusters) > 0 }

// CheckCluster returns ErrDenied unless the tenants may have workloads in a namespace of a cluster, which is "" if it has no name.
//
//   - If the scope lists clusters, only those are allowed.
//   - If it lists none, but is limited to some namespaces, any cluster is allowed. The namespaces are enough of a limit.
//   - If it lists none and allows all namespaces, the names of its tenants are the only limit. The namespace "shop" in the cluster "eu"
//     then needs a tenant named "eu", "shop" or "eu-shop". A cluster without a name is allowed.
func (s *Scope) CheckCluster(cluster, namespace string) error {
	isTenant := func(name string) bool { return slices.Contains(s.prefixes, name+"/") }
	switch {
	case s == nil || slices.Contains(s.clusters, cluster) || slices.Contains(s.clusters, "*"):
		return nil
	case len(s.clusters) > 0 && cluster == "":
		return fmt.Errorf("workload.cluster is missing, which could mean any cluster: %w; give the source a --cluster-name", ErrDenied)
	case len(s.clusters) > 0: // The cluster is not among the listed ones, so it is denied below.
	case cluster == "" || !slices.Contains(s.namespaces, "*") || isTenant(cluster) || isTenant(namespace) || isTenant(cluster+"-"+namespace):
		return nil
	}
	return fmt.Errorf("no access to the cluster %.63q: %w; see `tidemark token --workload-cluster`", cluster, ErrDenied)
}

// CheckWholeCluster returns ErrDenied unless the tenants have all namespaces of a cluster.
func (s *Scope) CheckWholeCluster(cluster string) error {
	if s != nil && cluster == "" {
		return fmt.Errorf("a cluster without a name could be anybody's: %w; give the source a --cluster-name", ErrDenied)
	}
	if err := s.CheckNamespace("*"); err != nil {
		return err
	}
	return s.CheckCluster(cluster, "*")
}

// Seek is for paging through the sorted names of all services. It moves a position forward past the names of other tenants, and returns
// false if none of the scope's tenants follows.
func (s *Scope) Seek(after string) (string, bool) {
	if s == nil {
		return after, true
	}
	for _, prefix := range s.prefixes {
		if prefix > after || strings.HasPrefix(after, prefix) {
			return max(prefix, after), true
		}
	}
	return "", false
}

// Qualify returns the name under which the server stores something that the caller has named, such as its agent or a schedule. Callers
// choose these names freely, so Qualify appends the caller's tenants. Otherwise one tenant could overwrite the entry of another.
func (s *Scope) Qualify(name string) string {
	if s == nil || name == "" {
		return name
	}
	return name + marker + s.owner + ")"
}

// CheckName returns ErrNameTooLong if a name cannot be qualified.
func (s *Scope) CheckName(name string) error {
	if s != nil && utf8.RuneCountInString(name) > maxNameLength {
		return fmt.Errorf("%.40q %w", name, ErrNameTooLong)
	}
	return nil
}

// Reveal returns a stored name as the caller knows it, and whether the caller may see it. That is so only if the caller has all tenants
// that Qualify has appended to the name. If the caller has more tenants than those, the suffix stays, to show whose entry it is.
func (s *Scope) Reveal(stored string) (string, bool) {
	if s == nil {
		return stored, true
	}
	name, owner := Split(stored)
	if owner == s.owner {
		return name, true
	}
	for tenant := range strings.SplitSeq(owner, ",") {
		if !slices.Contains(s.prefixes, tenant+"/") {
			return "", false
		}
	}
	return stored, true
}

// Split undoes Qualify. The owner is the appended list of tenants. It is empty for the name of an unrestricted caller.
func Split(stored string) (name, owner string) {
	name, rest, _ := strings.CutLast(stored, marker)
	owner, ok := strings.CutSuffix(rest, ")")
	if !ok {
		return stored, ""
	}
	return name, owner
}
