package engines

import (
	"cmp"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/BurntSushi/toml"
	"github.com/stretchr/testify/require"
)

// These patterns say briefly what the readers do. They are too slow for the product.
var (
	commentPattern    = regexp.MustCompile(`(?m)(?:^|[ \t])#.*$|^[ \t]*;.*$|(?s:<!--.*?-->)`)
	referencePattern  = regexp.MustCompile(`\$(\w+|\(\w+\)|\{\w+\})`)
	assignmentPattern = regexp.MustCompile(`^[\\"']*\s*(?:[=:>,]|- )?[\s\\"']*((?:\$\(\w+\)|\$\{\w+\}|,\d|[^\s"',;<)}\]\\#&|])*)` +
		`(?:[ \t]+((?i:[kmgt]i?b?|b|%|\d+))(?:[\s"'<]|$))?`)
	amountLikePattern = regexp.MustCompile(`^(?:[\d.$].{0,40}|off)$`)
	hintPattern       = regexp.MustCompile(`(?:(?:heap|buffer.?pool|max.?mem|mem(?:ory)?.?(?:limit|size|max|quota|budget|ratio|percent|mb)|cache.?(?:size|mem|capacity))` +
		`[a-z.-]*[= ]+|-(?:memory|cache)[= ]+|-xms|[a-z]-xmx=)["']?(\$|0?\.?[1-9][\d.]{0,20}(?:%|[kmgt]i?b?)?)`)
)

func FuzzReadersAgreeWithTheirPatterns(f *testing.F) {
	for _, text := range []string{
		"a #b\n  ; c\n<!-- d\n--> e <!-- #\n<!-->", `" = '256 MB'`, "\n- $(A)m", ">1,024 k<", " off", "$A ${A} $(A $$(B)",
		"--max-memory=5g JAVA_XMX=2g -Xms1g buffer pool size '$A' heapheap 0 --cache 25% memory_limit_mb=10",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		require.Equal(t, commentPattern.ReplaceAllString(text, ""), withoutComments(text))

		values := map[string]string{"A": "$A 1"}
		expanded := referencePattern.ReplaceAllStringFunc(text, func(ref string) string { return cmp.Or(values[strings.Trim(ref, "$(){}")], ref) })
		require.Equal(t, expanded, expand(text, func(name string) string { return values[name] }))

		if strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII || r == '\v' }) {
			return // The patterns count characters, and the readers bytes.
		}
		parts := assignmentPattern.FindStringSubmatch(text)
		require.Equal(t, amountLikePattern.FindString(strings.TrimSpace(parts[1]+" "+parts[2])), assignedAmount(text))

		var hints []string
		for _, match := range hintPattern.FindAllStringSubmatch(strings.ReplaceAll(normalize(text), "\n", " "), 10) {
			hints = append(hints, match[1])
		}
		require.Equal(t, hints, hintsIn(text))
	})
}

func FuzzDeepKeysNeverReachTheParser(f *testing.F) {
	f.Add("[a.b]\nc = { d = \"\"\"]\"\"\"\", e = ['\\', {f.g = 1}] }# \"\n")
	f.Add("a = [']]]', [[[[[{b = 1}]]]]]]")
	f.Fuzz(func(t *testing.T, text string) {
		if !hasSimpleKeys(text) {
			return
		}
		metadata, err := toml.Decode(text, &map[string]any{})
		if err != nil {
			return
		}
		for _, key := range metadata.Keys() {
			require.LessOrEqual(t, len(key), 6*6)
		}
	})
}
