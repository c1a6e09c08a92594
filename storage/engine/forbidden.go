package engine

import (
	"slices"
	"strings"

	"github.com/ClickHouse/ch-go/proto"
)

// SQL from clients must not reach files outside the data, programs or other hosts. The grants in config.xml and the kernel's sandbox do
// most of that. This file refuses the statements that neither of them stops, by looking for sequences of tokens.

// clientFiles are the clauses that read or write a file. They need no grant, and the sandbox would allow them on the engine's own files.
var clientFiles = [][]string{{"INTO", "OUTFILE"}, {"FROM", "INFILE"}}

// sandboxOnlyTokens are features that need no grant, so that only the sandbox stops them. They are refused where the sandbox is incomplete.
// That catches only their plain forms: SQL in a computed string is not detected.
var sandboxOnlyTokens = [][]string{{"FILE", "("}, {"DISK", "("}, {"EMBEDDEDROCKSDB"}, {"HASCOLUMNINTABLE"}, {`\`}}

// checkStatement refuses what grants cannot forbid.
func (s *Server) checkStatement(sql string) error {
	if err := s.refuseTokens(sql, clientFiles, "INTO OUTFILE and FROM INFILE are disabled: read and write files in the client"); err != nil {
		return err
	}
	if s.engine.unconfined() == nil {
		return nil
	}
	return s.refuseTokens(sql, sandboxOnlyTokens, "file(), disk(), hasColumnInTable(), EmbeddedRocksDB and backslash commands are disabled")
}

// refuseTokens returns an exception with the message if a statement contains one of the sequences of tokens. It uses the engine's lexer, so
// that the same words in a string or a comment do not count.
func (s *Server) refuseTokens(sql string, sequences [][]string, message string) error {
	upper := strings.ToUpper(sql)
	var conditions []string
	for _, tokens := range sequences {
		if !slices.ContainsFunc(tokens, func(token string) bool { return !strings.Contains(upper, token) }) {
			conditions = append(conditions, "hasSubstr(words, splitByChar(' ', "+quote(strings.Join(tokens, " "))+"))")
		}
	}
	if len(conditions) == 0 {
		return nil
	}
	found, err := s.adminQuery(`SELECT ` + strings.Join(conditions, " OR ") + ` FROM (
		WITH ` + quote(sql) + ` AS text
		SELECT groupArray(upper(trimBoth(substring(text, token.1 + 1, token.2 - token.1), '"\x60'))) AS words
		FROM system.one ARRAY JOIN tokenizeQuery(text) AS token WHERE token.3 NOT IN ('Whitespace', 'Comment'))`)
	if err == nil && found != "0\n" {
		return newException(proto.ErrSupportIsDisabled, message)
	}
	return err
}
