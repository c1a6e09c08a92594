package tokens

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"
)

func hashOf(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }

var hashes = strings.NewReplacer("ANN", hashOf("ann"), "BOB", hashOf("bob"))

func write(t *testing.T, path, content string) string {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(hashes.Replace(content)), 0o600))
	return path
}

func TestFilesAsPeopleWriteThem(t *testing.T) {
	const plain = "ann viewer ANN tenants=a,b\nci#1 agent BOB\n"
	path := filepath.Join(t.TempDir(), "tokens")
	want, err := readCallers(write(t, path, plain))
	require.NoError(t, err)
	require.Len(t, want, 2)
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(hashes.Replace(plain))
	require.NoError(t, err)
	for _, content := range []string{
		utf16,
		"\uFEFF# people\n" + plain + "\uFEFF# again\n" + plain,
		"  # indented\n\n \t\n" + strings.TrimSpace(plain),
		strings.ReplaceAll(plain, "\n", " # tenants=c\r\n"),
		strings.ReplaceAll(plain, "\n", "\r"),
		strings.ReplaceAll(plain, " ", "\t\u00a0"),
		"ann Viewer ANN tenants = b, a\nci#1 AGENT " + strings.ToUpper(hashOf("bob")),
		"ann viewer ANN tenant=a tenant=b\nci#1 agent BOB",
	} {
		got, err := readCallers(write(t, path, content))
		require.NoError(t, err, content)
		require.Equal(t, want, got, content)
	}
}

func TestInvalidLineGrantsNothingAndNamesItsCause(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens")
	for line, cause := range map[string]string{
		"ann viewer SECRET":                  ":2: the third word is not a SHA-256",
		"ann SECRET viewer":                  "not a role",
		"Ann Lee viewer ANN":                 "a name without spaces",
		"ann,viewer,ANN":                     "separated by spaces",
		"ann viewer ANN SECRET":              "unknown text after the hash",
		"ann viewer ANN tenants=a b":         "unknown text after the hash",
		"ann viewer ANN tenants=":            "not a tenant",
		"ann viewer ANN tenants":             "not a tenant",
		"ann viewer ANN tenants=a/*":         "not a tenant",
		"ann viewer ANN namespaces=a":        "only to a token with tenants",
		"ann viewer " + hashOf(""):           "empty token",
		"a\x00n\x00n\x00":                    "UTF-16",
		"Token for ann, to be kept secret:":  "--append-line",
		"ann viewer ANN\nroot operator ANN":  ":3: line 2 has the same token",
		"a agent ANN tenants=a\na agent ANN": "the same token",
		"a agent ANN tenants=\na agent ANN":  "not a tenant",
		"ann viewer ANN\n  tenants=a":        "on the line of their token",
	} {
		callers, err := Load(write(t, path, "ann operator ANN"))
		require.NoError(t, err)
		_, err = Load(write(t, path, "bob agent BOB\n"+line))
		require.ErrorContains(t, err, cause)
		require.NotContains(t, err.Error(), "SECRET")
		require.ErrorContains(t, callers.Reload(), cause)
		require.Equal(t, map[tokenHash]Caller{sha256.Sum256([]byte("bob")): {Name: "bob", Role: Agent}}, *callers.callers.Load(), line)
	}
}

func TestFileWithoutAValidLineChangesNothing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens")
	callers, err := Load(write(t, path, "ann viewer ANN\nann viewer BOB # her next token"))
	require.NoError(t, err)
	for _, content := range []string{"", "# people\n", "ann vie"} {
		write(t, path, content)
		require.ErrorContains(t, callers.Reload(), "the previous tokens stay in force")
		require.Len(t, *callers.callers.Load(), 2)
	}
}

// Whatever follows a list of tenants, the token never gets all of them.
func FuzzTokens(f *testing.F) {
	for _, seed := range []string{"a,b", " # none", "a namespaces=*\r\nbob agent BOB", "\nann viewer ANN", "\x00\xff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		callers, err := parseCallers("tokens", hashes.Replace("ann viewer ANN tenants="+rest))
		require.True(t, err != nil || len(callers) > 0)
		if ann, ok := callers[sha256.Sum256([]byte("ann"))]; ok {
			require.Equal(t, Viewer, ann.Role)
			require.True(t, strings.Contains(rest, "z") || !ann.Scope.Contains("z/db"))
		}
	})
}
