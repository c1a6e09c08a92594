package nameglob_test

import (
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/text/nameglob"
)

func TestMatch(t *testing.T) {
	services := []string{"prod/db", "prod/web", "eu/prod/db", "eu/test/db", "db"}
	for pattern, want := range map[string][]string{
		"*/*":       services,
		"*":         services,
		"prod/*":    {"prod/db", "prod/web"},
		"eu/*":      {"eu/prod/db", "eu/test/db"},
		"eu/prod/*": {"eu/prod/db"},
		"*/prod/*":  {"eu/prod/db"},
		"*/db":      {"prod/db", "db"},
		"db":        {"prod/db", "db"},
		"eu*/db":    nil,
		"prod/[":    nil,
	} {
		var got []string
		for _, service := range services {
			if nameglob.Match(pattern, service) {
				got = append(got, service)
			}
		}
		require.Equal(t, want, got, pattern)
	}
}

func FuzzMatch(f *testing.F) {
	f.Add("prod/[a-d]?", "prod/db")
	f.Add("prod/*", "eu/prod/db")
	f.Fuzz(func(t *testing.T, pattern, service string) {
		require.True(t, nameglob.Match("*/*", service))
		require.Equal(t, strings.HasPrefix(service, "prod/"), nameglob.Match("prod/*", service))
		matches, resembles := nameglob.Match(pattern, service), nameglob.Resembles(pattern, service)
		if strings.Count(service, "/") == 1 && strings.Contains(pattern, "/") {
			want, _ := path.Match(pattern, service)
			require.Equal(t, want, matches)
			require.False(t, resembles)
		}
	})
}
