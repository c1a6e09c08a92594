package yamledit_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

var resources = yamledit.Field{Key: "r", Fields: []yamledit.Field{
	{Key: "requests", Fields: []yamledit.Field{{Key: "cpu", Value: "2"}, {Key: "memory", Value: "1Gi"}}},
}}

// edit sets the resources in the last document, in the string under its key values, or in its first item.
func edit(content string) (string, error) {
	f, err := yamledit.Parse([]byte(content))
	if err != nil || len(f.Documents) == 0 {
		return content, err
	}
	top := f.Documents[len(f.Documents)-1]
	for yamledit.Get(top, "values") != nil && f.Inner(yamledit.Get(top, "values")) != nil {
		top = f.Inner(yamledit.Get(top, "values"))[0]
	}
	change, err := f.NewEdit(append(yamledit.Items(top), top)[0], resources)
	if err != nil {
		return "", err
	}
	result, err := f.With(change)
	return string(result), err
}

var layouts = map[string]string{
	"r:\n  requests:\n    memory:   64Mi   # ünï\n\n    cpu: 100m\n":   "r:\n  requests:\n    memory:   1Gi   # ünï\n\n    cpu: \"2\"\n",
	"r: {ü: ü, requests: {cpu: 0.5, memory: '64Mi'}}":                  "r: {ü: ü, requests: {cpu: 2, memory: '1Gi'}}",
	"a: 1\n---\nr:\n    requests:\n        cpu: \"1\" # one":           "a: 1\n---\nr:\n    requests:\n        cpu: \"2\" # one\n        memory: 1Gi",
	"r: {} # mine\n  # limits: {}\nz: 1\n":                             "r: # mine\n  requests:\n    cpu: \"2\"\n    memory: 1Gi\n  # limits: {}\nz: 1\n",
	"r:\nz: 1\n":                                                       "r:\n  requests:\n    cpu: \"2\"\n    memory: 1Gi\nz: 1\n",
	"r:\n  requests:\n    cpu:\n    memory: ~\n":                       "r:\n  requests:\n    cpu: \"2\"\n    memory: 1Gi\n",
	"r:\n  # generous\n  limits:\n    cpu: 4\n":                        "r:\n  requests:\n    cpu: \"2\"\n    memory: 1Gi\n  # generous\n  limits:\n    cpu: 4\n",
	"r: {limits: {cpu: 4}}\n":                                          "r: {requests: {cpu: \"2\", memory: 1Gi}, limits: {cpu: 4}}\n",
	"r: {requests: {cpu: 4}}\n":                                        "r: {requests: {cpu: 2, memory: 1Gi}}\n",
	"{r: {}}\n":                                                        "{r: {requests: {cpu: \"2\", memory: 1Gi}}}\n",
	"- name: a\n  args: |\n    x\n":                                    "- name: a\n  r:\n    requests:\n      cpu: \"2\"\n      memory: 1Gi\n  args: |\n    x\n",
	`{"r": {"requests": {"cpu": 1}}}`:                                  `{"r": {"requests": {"cpu": 2, "memory": "1Gi"}}}`,
	"values: |\n\n    ü: ü\n    r: {} # mine\nz: 1\n":                  "values: |\n\n    ü: ü\n    r: # mine\n      requests:\n        cpu: \"2\"\n        memory: 1Gi\nz: 1\n",
	"values: |-\n  values: |\n    r: {requests: {cpu: 1}}":             "values: |-\n  values: |\n    r: {requests: {cpu: 2, memory: 1Gi}}",
	"r: {requests: {cpu: &n 1, memory: &m 2Gi}, limits: {memory: *m}}": "r: {requests: {cpu: &n 2, memory: &m 1Gi}, limits: {memory: *m}}",
	"r: &unused\n  requests: {cpu: 1, memory: 2Gi}\n":                  "r: &unused\n  requests: {cpu: 2, memory: 1Gi}\n",
}

func TestOnlyTheValuesChange(t *testing.T) {
	utf16 := func(text string) string {
		encoded, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		require.NoError(t, err)
		return encoded
	}
	for name, save := range map[string]func(string) string{
		"as it is": func(text string) string { return text },
		"CRLF":     strings.NewReplacer("\n", "\r\n").Replace,
		"CR":       strings.NewReplacer("\n", "\r").Replace,
		"Latin-1":  strings.NewReplacer("ü", "\xfc", "ï", "\xef").Replace,
		"BOM":      func(text string) string { return "\ufeff" + text },
		"UTF-16":   utf16,
	} {
		for before, after := range layouts {
			got, err := edit(save(before))
			require.NoError(t, err, "%s: %q", name, before)
			require.Equal(t, save(after), got, name)
		}
	}
}

func TestWhatAChangeCouldDamageIsRefused(t *testing.T) {
	for content, want := range map[string]string{
		"big: &big {requests: {cpu: 1}}\nr: *big":         "line 2 is shared",
		"r: {limits: {cpu: &n 1}, requests: {cpu: *n}}":   "line 1 is shared",
		"a: 1\nvalues: >\n  r: {requests: {cpu: 1}}\n":    "line 2 has it inside a string that does not begin with |",
		"values: 'r: {requests: {cpu: 1}}'":               "line 1 has it inside a string",
		"a: &a [*a]":                                      "more than 200 levels",
		"a: [" + strings.Repeat("1,", 300_000) + "]":      "more than 250,000 keys and values",
		"big: &big {requests: {cpu: 1}}\nr:\n  <<: *big":  "line 3 merges",
		"r: {{ toYaml .Values.resources }}":               "line 1 is a template",
		"r:\n  requests: {cpu: 1}\n  requests: {cpu: 3}":  "line 3 repeats a key",
		"r:\n  requests:\n    cpu: >\n      1\n":          "line 3 has a value that is not one word",
		"r:\n  requests:\n    cpu: !secret x\n    a: b\n": "line 3 has a value that is not one word",
		"r: small": "line 1 is not a map",
	} {
		_, err := edit(content)
		require.ErrorContains(t, err, want, content)
	}
}

func TestWhatAnAliasRepeatsIsShared(t *testing.T) {
	f, err := yamledit.Parse([]byte("a: &big {requests: {cpu: 1}}\nb: *big\nc: &unused {requests: {cpu: 1}}"))
	require.NoError(t, err)
	require.True(t, f.IsShared(yamledit.Get(f.Documents[0], "a", "requests", "cpu")))
	require.False(t, f.IsShared(yamledit.Get(f.Documents[0], "c", "requests", "cpu")))
}

func FuzzEdit(f *testing.F) {
	for before := range layouts {
		f.Add(before)
	}
	f.Fuzz(func(t *testing.T, content string) {
		once, err := edit(content)
		if err != nil {
			return
		}
		twice, err := edit(once)
		require.NoError(t, err)
		require.Equal(t, once, twice)
	})
}
