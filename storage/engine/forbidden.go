package engine

import (
	"slices"
	"strings"

	"github.com/ClickHouse/ch-go/proto"
)

// clientFiles need no grant, and the sandbox would allow them on the engine's own files.
var clientFiles = [][]string{{"INTO", "OUTFILE"}, {"FROM", "INFILE"}}

// ungranted are the plain forms of what otherwise only the sandbox stops. SQL in a computed string gets past them.
var ungranted = [][]string{{"FILE", "("}, {"DISK", "("}, {"EMBEDDEDROCKSDB"}, {"HASCOLUMNINTABLE"}, {`\`}}

// checkStatement refuses what grants cannot forbid.
func (s *Server) checkStatement(sql string) error {
	if err := s.refuse(sql, clientFiles, "INTO OUTFILE and FROM INFILE are disabled: read and write files in the client"); err != nil {
		return err
	}
	if s.engine.unconfined() == nil {
		return nil
	}
	return s.refuse(sql, ungranted, "file(), disk(), hasColumnInTable(), EmbeddedRocksDB and backslash commands are disabled")
}

// refuse returns an exception if a statement has one of the sequences of tokens. The engine's lexer tells them from strings and comments.
func (s *Server) refuse(sql string, sequences [][]string, message string) error {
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
