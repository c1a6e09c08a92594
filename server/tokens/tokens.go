// Package tokens reads and writes the file that says who may call the server. A token has a role, and may be limited to some tenants.
// The server sizes services, which are containers of workloads and are named tenant/name. A tenant is usually a namespace.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package tokens

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"unicode"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

const maxLineBytes = 64 << 10

// Role says what a caller may do.
type Role string

// The roles.
const (
	Viewer   Role = "viewer"   // may read, and evaluate a service
	Source   Role = "source"   // reports workloads: may read, write samples and sizes, and ask for evaluations
	Agent    Role = "agent"    // resizes workloads: may read, and report what it did
	Operator Role = "operator" // may call everything
)

// Roles lists all roles.
var Roles = []Role{Viewer, Source, Agent, Operator}

// Caller is the holder of a token.
type Caller struct {
	Name  string
	Role  Role
	Scope *scope.Scope // nil for all tenants
}

type tokenHash = [sha256.Size]byte

// Callers holds those who may call, by the hashes of their tokens.
type Callers struct {
	path    string
	callers atomic.Pointer[map[tokenHash]Caller]
}

// Load reads a file of callers. Each line has a name, a role and the SHA-256 of a token in hexadecimal, and may go on with
// tenants=a,b, namespaces=c,d and clusters=e,f. A word that begins with # starts a comment.
func Load(path string) (*Callers, error) {
	c := &Callers{path: path}
	return c, c.Reload()
}

// Find returns the holder of a token, and false if the token has no valid line.
func (c *Callers) Find(token string) (Caller, bool) {
	who, ok := (*c.callers.Load())[sha256.Sum256([]byte(token))]
	return who, ok
}

// Reload reads the file again and returns its first error. An invalid line grants nothing while the others take effect, so that
// a typo cannot delay a revocation. A file without any valid line, as while it is being replaced, changes nothing.
func (c *Callers) Reload() error {
	callers, err := readCallers(c.path)
	if len(callers) > 0 {
		c.callers.Store(&callers)
	} else if c.callers.Load() != nil {
		return fmt.Errorf("%w; the previous tokens stay in force", err)
	}
	return err
}

func readCallers(path string) (map[tokenHash]Caller, error) {
	content, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("--tokens: %w", err)
	}
	return parseCallers(path, string(content))
}

// parseCallers returns the callers on valid lines, and the first error. If a hash is on an invalid line, or on two lines that disagree, it
// loses its earlier line too, because that may grant more than was meant.
func parseCallers(path, text string) (callers map[tokenHash]Caller, first error) {
	// Files that were concatenated have byte-order marks in the middle.
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\uFEFF", "").Replace(text)
	callers = map[tokenHash]Caller{}
	lines := map[tokenHash]int{} // the number of the last line that had each token
	number := 0
	var previous tokenHash // the token of the line before
	for line := range strings.Lines(text) {
		number++
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		hash, who, err := parseLine(line)
		hasNoToken := err != nil && hash == (tokenHash{})
		if hasNoToken && strings.HasPrefix(strings.ToLower(line), "tenant") && strings.Contains(line, "=") {
			// A list of tenants on a line of its own also invalidates the previous token, which would otherwise be valid for all tenants.
			hash, err = previous, errors.New("tenants belong on the line of their token")
		}
		if other := callers[hash]; err == nil && lines[hash] > 0 && (other.Role != who.Role || other.Scope.ID() != who.Scope.ID()) {
			err = fmt.Errorf("line %d has the same token with another role or other tenants: remove one of them", lines[hash])
		}
		lines[hash], previous = number, hash
		if err == nil {
			callers[hash] = who
			continue
		}
		delete(callers, hash)
		if first == nil {
			first = fmt.Errorf("%s:%d: %w", path, number, err)
		}
	}
	if len(callers) == 0 {
		return nil, cmp.Or(first, fmt.Errorf("%s has no tokens: add one with `tidemark token NAME ROLE --append-line FILE`", path))
	}
	return callers, first
}

// parseLine reads the line of a caller. Its errors do not quote the line: it may hold a token by mistake, and they show in the status.
func parseLine(line string) (hash tokenHash, who Caller, err error) {
	fields := strings.Fields(line[:min(len(line), maxLineBytes)])
	if i := slices.IndexFunc(fields, func(field string) bool { return field[0] == '#' }); i >= 0 {
		fields = fields[:i]
	}
	switch {
	case strings.ContainsRune(line, 0):
		return hash, who, errors.New("this looks like UTF-16 or binary data: save the file as UTF-8")
	case strings.HasPrefix(line, "Token for "):
		return hash, who, errors.New("this is the whole output of `tidemark token`, with the secret: keep only its last line, or use --append-line")
	case len(fields) < 3:
		return hash, who, errors.New("write a name, a role and the hash of a token, separated by spaces, as `tidemark token` prints them")
	}
	who = Caller{Name: strings.ToValidUTF8(fields[0], "\uFFFD"), Role: Role(strings.ToLower(fields[1]))}
	if !slices.Contains(Roles, who.Role) {
		return hash, who, errors.New("the second word is not a role: write a name without spaces, then viewer, source, agent or operator")
	}
	decoded, err := hex.DecodeString(fields[2])
	if err != nil || len(decoded) != sha256.Size {
		return hash, who, errors.New("the third word is not a SHA-256 of 64 hexadecimal digits: write the hash that `tidemark token` prints, not the token")
	}
	hash = tokenHash(decoded)
	if hash == sha256.Sum256(nil) {
		return hash, who, errors.New("this is the hash of an empty token: create a token with `tidemark token`")
	}
	// This is checked only now, so that the hash is returned with the error, and parseCallers revokes the token.
	if len(line) > maxLineBytes {
		return hash, who, fmt.Errorf("the line is longer than the limit of %d KiB", maxLineBytes>>10)
	}
	if len(fields) > 3 {
		who.Scope, err = parseScope(strings.Join(fields[3:], " "))
	}
	return hash, who, err
}

// spacedSeparator matches a comma or an equals sign with the spaces around it, so that "tenants = a, b" reads as "tenants=a,b".
var spacedSeparator = regexp.MustCompile(` ?([,=]) ?`)

func parseScope(text string) (*scope.Scope, error) {
	var tenants, namespaces, clusters []string
	for option := range strings.FieldsSeq(spacedSeparator.ReplaceAllString(text, "$1")) {
		key, list, _ := strings.Cut(option, "=")
		switch strings.ToLower(key) {
		case "tenants", "tenant":
			tenants = append(tenants, strings.Split(list, ",")...)
		case "namespaces", "namespace":
			namespaces = append(namespaces, strings.Split(list, ",")...)
		case "clusters", "cluster":
			clusters = append(clusters, strings.Split(list, ",")...)
		default:
			return nil, errors.New("unknown text after the hash: write tenants=a,b, namespaces=a,b or clusters=a,b, or begin a comment with #")
		}
	}
	return scope.New(tenants, namespaces, clusters...)
}

// Grant says what the holder of a token may do.
type Grant struct {
	Name       string
	Role       Role
	Tenants    []string // all if empty
	Namespaces []string // of the tenants' workloads; by default the names of the tenants
	// Clusters are those that the workloads may be in. By default that is any cluster. But if Namespaces has "*", a named cluster is by
	// default allowed only if a tenant is named after the cluster, the workload's namespace, or both.
	Clusters []string
}

// Line returns the line for a token in the file that Load reads.
func (g Grant) Line(token string) (string, error) {
	if g.Name == "" || g.Name[0] == '#' || strings.ContainsFunc(g.Name, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }) {
		return "", fmt.Errorf("%.40q is not a valid name: write one word that does not begin with #, such as ci-deploy", g.Name)
	}
	line := fmt.Sprintf("%s %s %x", g.Name, g.Role, sha256.Sum256([]byte(token)))
	if len(g.Tenants)+len(g.Namespaces)+len(g.Clusters) > 0 {
		if _, err := scope.New(g.Tenants, g.Namespaces, g.Clusters...); err != nil {
			return "", err
		}
		line += " tenants=" + strings.Join(g.Tenants, ",")
	}
	if len(g.Namespaces) > 0 {
		line += " namespaces=" + strings.Join(g.Namespaces, ",")
	}
	if len(g.Clusters) > 0 {
		line += " clusters=" + strings.Join(g.Clusters, ",")
	}
	_, _, err := parseLine(line) // Make sure that Load will accept the line.
	return line, err
}
