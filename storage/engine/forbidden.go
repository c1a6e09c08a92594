package engine

import (
	"slices"
	"strings"

	"github.com/ClickHouse/ch-go/proto"
)

// SQL that clients send to the engine (the embedded ClickHouse) must not reach files outside the data, programs or other hosts. The grants
// in config.xml and the kernel's sandbox do most of that. This file refuses the statements that neither of them stops, by looking for
// sequences of tokens.

// clientFiles are the clauses that read or write a file. They need no grant, and the sandbox would allow them on the engine's own files.
var clientFiles = [][]string{{"INTO", "OUTFILE"}, {"FROM", "INFILE"}}

// sandboxOnlyTokens are features that need no grant, so that only the sandbox stops them. The backslash begins commands of ClickHouse's own
// command line. They are refused where the sandbox is incomplete, as on macOS or an old kernel. That catches only their plain forms: SQL in
// a computed string is not detected.
var sandboxOnlyTokens = [][]string{{"FILE", "("}, {"DISK", "("}, {"EMBEDDEDROCKSDB"}, {"HASCOLUMNINTABLE"}, {`\`}}

// checkStatement refuses what grants cannot forbid.
func (s *Server) checkStatement(sql string) error {
	if err := s.refuseTokens(sql, clientFiles, "INTO OUTFILE and FROM INFILE are disabled: read and write files in the client"); err != nil {
		return err
	}
	hasFullSandbox := s.engine.unconfined() == nil
	if hasFullSandbox {
		return nil
	}
	return s.refuseTokens(sql, sandboxOnlyTokens, "file(), disk(), hasColumnInTable(), EmbeddedRocksDB and backslash commands are disabled")
}

// refuseTokens returns an exception with the message if a statement contains one of the sequences of tokens. It uses the engine's lexer, so
// that the same words in a string or a comment do not count.
func (s *Server) refuseTokens(sql string, sequences [][]string, message string) error {
	// Asking the lexer costs a query. So first rule out each sequence with a token that does not occur in the text at all. For most
	// statements, no sequence remains.
	upper := strings.ToUpper(sql)
	var conditions []string
	for _, tokens := range sequences {
		isAbsent := func(token string) bool { return !strings.Contains(upper, token) }
		if !slices.ContainsFunc(tokens, isAbsent) {
			conditions = append(conditions, "hasSubstr(words, splitByChar(' ', "+quote(strings.Join(tokens, " "))+"))")
		}
	}
	if len(conditions) == 0 {
		return nil
	}
	// tokenizeQuery returns a tuple for each token: its start, its end and its type. words is the list of the tokens' texts, in upper case
	// and without the double quotes or backticks (\x60) around a name. hasSubstr looks for consecutive elements in that list.
	found, err := s.adminQuery(`SELECT ` + strings.Join(conditions, " OR ") + ` FROM (
		WITH ` + quote(sql) + ` AS text
		SELECT groupArray(upper(trimBoth(substring(text, token.1 + 1, token.2 - token.1), '"\x60'))) AS words
		FROM system.one ARRAY JOIN tokenizeQuery(text) AS token WHERE token.3 NOT IN ('Whitespace', 'Comment'))`)
	if err == nil && found != "0\n" { // The result is a line of text, with 0 for false.
		return newException(proto.ErrSupportIsDisabled, message)
	}
	return err
}
