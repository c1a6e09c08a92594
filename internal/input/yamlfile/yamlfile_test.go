package yamlfile_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
)

type settings struct {
	hold       yamlfile.Bool
	name, tier string
}

func read(text string) (settings, error) {
	var s settings
	r := yamlfile.NewReader("f")
	if top, ok := r.Document([]byte(text)); ok {
		r.Read(top, yamlfile.Fields{
			{Name: "hold", To: &s.hold},
			{Name: "service", To: yamlfile.Fields{{Name: "name", To: &s.name}, {Name: "tier", To: &s.tier}}},
		})
	}
	return s, r.Err()
}

const plain = "hold: true\nservice:\n  name: café\n  tier: 007\n"

func utf16(order unicode.Endianness, mark unicode.BOMPolicy) string {
	text, _ := unicode.UTF16(order, mark).NewEncoder().String(plain)
	return text
}

var spellings = []string{
	plain,
	"\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"),
	utf16(unicode.LittleEndian, unicode.UseBOM),
	utf16(unicode.BigEndian, unicode.UseBOM),
	"---\n# “comment”\n---\n" + plain + "---\n",
	strings.ReplaceAll(plain, " true", "\tYes"),
	"{\n\t\"hold\":true,\n\t\"service\":{\"name\":\"caf\\u00e9\",\"tier\":\"007\"}\n}",
	"x-a: &a {name: café, tier: 007}\nhold: True\nservice: *a",
	"x-a: &a {name: a, tier: 007}\nx-b: &b {<<: *a}\nhold: ON\nservice: {name: café, <<: [*b, {tier: later}]}",
}

func TestSpellingsGiveThePlainResult(t *testing.T) {
	for _, text := range spellings {
		got, err := read(text)
		require.NoError(t, err, text)
		require.Equal(t, settings{true, "café", "007"}, got, text)
	}
}

// bomb returns a file in which each level refers ten times to the one before.
func bomb() string {
	text := "x-0: &a0 {k: v}\n"
	for i := range 12 {
		text += fmt.Sprintf("x-%d: &a%[1]d [%s]\n", i+1, strings.Repeat(fmt.Sprintf("*a%d,", i), 10))
	}
	return text
}

var mistakes = []struct{ text, want string }{
	{"hold: true\n---\nhold: false", "f:2:1: a second document"},
	{"hold: true\nhold: false", "f:2:1: hold: is given twice, first in line 1"},
	{"<<: {hold: true, hold: false}", "is given twice"},
	{"<<: {}\n<<: {}", "f:2:1: << is given twice"},
	{"```yaml\nhold: true\n```", "f:1:1: not YAML: found character that cannot start any token"},
	{"<<: base", "cannot merge a single value"},
	{"servise: {}", "f:1:1: servise: unknown field: did you mean service?"},
	{`"a\n\e": b`, `f:1:1: a\n\x1b: unknown field`},
	{"service:\n\tname: a", "f:2:1: not YAML: found character"},
	{"service:\n  name: a\n\ttier: b", "f:3:1: not YAML: found a tab"},
	{"service: {name: “a”}", "f:1:17: found a typographic quote"},
	{"service: {name: orders–db}", "typographic dash"},
	{"service:\n\u00a0\u00a0name: a", "f:2:1: found a non-breaking"},
	{"hold:\u00a0true\nservice: {}", "f:2:8: not YAML: mapping values"},
	{"service: {name: a\nhold: true", "that begins in line 1"},
	{"hold: true\nservice: {name: caf\xe9}\n\n", "f:2:21: not YAML: invalid trailing UTF-8 octet (value: 125): save the file as UTF-8"},
	{"service: {name: a\u200b}", "invisible character"},
	{"service:\n  tier: !gold", "tags are not supported"},
	{"service: {tier:gold}", "a space after the colon"},
	{"service: {{ .Values.service }}", "render the template"},
	{utf16(unicode.LittleEndian, unicode.IgnoreBOM), "save the file as UTF-8"},
	{"service: &a {<<: *a}", "its own alias"},
	{strings.Repeat("[", 100), "max depth of 32"},
}

func TestMistakesAreNamed(t *testing.T) {
	for _, test := range mistakes {
		_, err := read(test.text)
		require.ErrorContains(t, err, test.want, test.text)
	}
}

func TestOversizedInputIsRefusedWithItsLimit(t *testing.T) {
	for text, want := range map[string]string{
		bomb(): "limit of 2 MiB",
		"x-a: &a {k: " + strings.Repeat("v", 3000) + "}\n<<: [" + strings.Repeat("*a,", 1000) + "]": "limit of 2 MiB",
		strings.Repeat("#", 1<<20+1):     "limit of 1 MiB",
		strings.Repeat("a: b\n", 10_001): "at most 10000",
		strings.Repeat("a: b\n", 200):    "and 100 more",
	} {
		_, err := read(text)
		require.ErrorContains(t, err, want)
	}
	file := filepath.Join(t.TempDir(), "large.yaml")
	require.NoError(t, os.WriteFile(file, make([]byte, 2<<20), 0o600))
	_, err := yamlfile.ReadFile(file)
	require.ErrorContains(t, err, "large.yaml is larger than the limit of 1 MiB")
}

func FuzzEveryProblemHasAPosition(f *testing.F) {
	for _, text := range spellings {
		f.Add(text)
	}
	for _, test := range mistakes {
		f.Add(test.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := read(text); err != nil {
			for line := range strings.Lines(err.Error()) {
				require.Regexp(t, `^(f:[1-9]\d*:[1-9]\d*: \S|and \d+ more)`, line)
			}
		}
	})
}

func TestDurationMayMixBothSyntaxes(t *testing.T) {
	got, err := yamlfile.ParseDuration("1w1d1.5h")
	require.NoError(t, err)
	require.Equal(t, 193*time.Hour+30*time.Minute, got)
	for _, text := range []string{"", "5", "d", "-1h", "1d-1h", "1h1d", "292y9999h"} {
		_, err := yamlfile.ParseDuration(text)
		require.Error(t, err, text)
	}
}

func FuzzDurationsOfGoAndPrometheusKeepTheirMeaning(f *testing.F) {
	for _, text := range []string{"0", "1.5h", "30m1h", "10us", "1y2w3d4h5m6s7ms"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := yamlfile.ParseDuration(text)
		require.GreaterOrEqual(t, got, time.Duration(0))
		want, wantErr := time.ParseDuration(text)
		if duration, err := model.ParseDuration(text); err == nil {
			want, wantErr = time.Duration(duration), nil
		}
		if wantErr == nil && want >= 0 {
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	})
}
