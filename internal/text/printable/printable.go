// Package printable escapes what a terminal would obey or hide. Names, labels and messages come from outside, so all text for
// people, and all JSON and YAML that a command prints, goes through this package.
package printable

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	yamlnode "go.yaml.in/yaml/v4"
	"sigs.k8s.io/yaml"
)

// Text escapes what a terminal would obey or hide, as Go does: \n, \x1b, \u202e. Backslashes stay as they are, so text
// that is already quoted is not escaped twice.
func Text(text string) string {
	var escaped strings.Builder
	for text != "" {
		r, length := utf8.DecodeRuneInString(text)
		char := text[:length]
		if !unicode.IsGraphic(r) || r == utf8.RuneError {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		escaped.WriteString(char)
		text = text[length:]
	}
	return escaped.String()
}

// Line formats, escapes and prints one line.
func Line(out io.Writer, format string, args ...any) {
	fmt.Fprintln(out, Text(fmt.Sprintf(format, args...)))
}

// unsafeInYAML matches what JSON may contain unescaped, but JSONToYAML refuses or takes for a line break.
var unsafeInYAML = regexp.MustCompile(`[\x7f-\x9f\x{2028}\x{2029}\x{fffe}\x{ffff}]`)

// YAML converts JSON to YAML, with its keys sorted.
func YAML(encoded []byte) ([]byte, error) {
	encoded = unsafeInYAML.ReplaceAllFunc(encoded, func(char []byte) []byte { return fmt.Appendf(nil, `\u%04x`, bytes.Runes(char)[0]) })
	document, err := yaml.JSONToYAML(encoded)
	if err != nil {
		return nil, err
	}
	return escapeYAML(document)
}

// isHidden reports whether a terminal would obey or hide a character of JSON or YAML. Their line breaks are part of the syntax.
func isHidden(r rune) bool { return !unicode.IsGraphic(r) && r != '\n' }

// escapeYAML escapes the characters that YAML allows as they are, but a terminal would obey or hide, such as U+202E. YAML reads escapes
// only within double quotes. So it first puts each value with such a character into double quotes, and then escapes the document line by
// line.
func escapeYAML(document []byte) ([]byte, error) {
	if !bytes.ContainsFunc(document, isHidden) {
		return document, nil
	}
	var root yamlnode.Node
	if err := yamlnode.Unmarshal(document, &root); err != nil {
		return nil, err
	}
	quoteHidden(&root)
	document, err := yamlnode.Dump(&root)
	var escaped bytes.Buffer
	for line := range strings.Lines(string(document)) {
		Line(&escaped, "%s", strings.TrimSuffix(line, "\n"))
	}
	return escaped.Bytes(), err
}

func quoteHidden(node *yamlnode.Node) {
	if Text(node.Value) != node.Value {
		node.Style = yamlnode.DoubleQuotedStyle
	}
	for _, child := range node.Content {
		quoteHidden(child)
	}
}

// JSONWriter escapes the JSON that is written to it. Each write must be whole values, as those of json.Encoder and slog are.
type JSONWriter struct{ Out io.Writer }

func (w JSONWriter) Write(encoded []byte) (int, error) {
	if _, err := w.Out.Write(AppendJSON(nil, string(encoded))); err != nil {
		return 0, err
	}
	return len(encoded), nil
}

// AppendJSON appends JSON, and escapes what a terminal would obey or hide. For JSON from ClickHouse, it also writes bytes that
// are not UTF-8 as the text \xff, and unescapes the slashes in the names of services.
func AppendJSON(out []byte, text string) []byte {
	for text != "" {
		r, length := utf8.DecodeRuneInString(text)
		switch {
		case strings.HasPrefix(text, `\\`): // Copy an escaped backslash whole, so that a slash after it is not taken for an escaped one.
			out, length = append(out, `\\`...), 2
		case strings.HasPrefix(text, `\/`):
			out, length = append(out, '/'), 2
		case r == utf8.RuneError && length == 1:
			out = fmt.Appendf(out, `\\x%02x`, text[0])
		case isHidden(r):
			for _, unit := range utf16.AppendRune(nil, r) {
				out = fmt.Appendf(out, `\u%04x`, unit)
			}
		default:
			out = append(out, text[:length]...)
		}
		text = text[length:]
	}
	return out
}
