package clickhouse

import (
	"errors"
	"regexp"
	"strings"
)

// This file splits the input of `tidemark sql` into statements. It knows only as much of ClickHouse's syntax as it needs to find the
// semicolons that are outside of strings and comments.

var (
	// sqlToken matches the first token of a text. In order, the alternatives are: a text in single quotes, double quotes or backticks
	// (\x60), an unclosed comment, the tag of a heredoc such as $tag$, a word, and any other character. An unclosed quote or comment runs
	// to the end.
	sqlToken    = regexp.MustCompile(`^(?s:'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?|\x60(?:[^\x60\\]|\\.)*\x60?|/\*.*|\$\w*\$|\w[\w$]*|.)`)
	lineComment = regexp.MustCompile(`^(?:--|//|#[ !])[^\n]*`)
	// formatName matches the beginning of the name of a data format. The word FORMAT begins a clause only if such a name follows, because
	// it can also be the name of a column.
	formatName = regexp.MustCompile(`^(?:JSON|CSV|TSV|TSKV|TABSEPARATED|VALUES|PRETTY|VERTICAL|MARKDOWN|NATIVE|PARQUET|ROWBINARY|LINEASSTRING|NULL$)`)
)

var errNoRows = errors.New("the INSERT has no rows: write them after VALUES, or on the lines after FORMAT")

// Statement is one statement of a script, without the comments around it.
type Statement struct {
	Text string
	Line int // where it begins, from 1

	keyword    string // its first token, in upper case
	unbalanced bool   // it closes a parenthesis that it has not opened, so it cannot be wrapped in a subquery
}

// SplitScript splits SQL at its semicolons, because ClickHouse takes one statement at a time. Everything after INSERT ... FORMAT NAME is
// data.
func SplitScript(script string) ([]Statement, error) {
	var statements []Statement
	for line := 1; script != ""; {
		// Each round consumes length bytes: white space, a comment, a semicolon, or else a whole statement.
		length := spaceLength(script)
		if script[0] == ';' {
			length = 1
		}
		if length == 0 {
			statement, err := firstStatement(script)
			if err != nil {
				return nil, err
			}
			statement.Line, length = line, len(statement.Text)
			statements = append(statements, statement)
		}
		line += strings.Count(script[:length], "\n")
		script = script[length:]
	}
	if len(statements) == 0 {
		return nil, errors.New("there is no statement to run")
	}
	return statements, nil
}

// firstStatement returns the first statement of a script. The script must not begin with white space or a comment.
func firstStatement(script string) (Statement, error) {
	var statement Statement
	var previous string // the token before the current one
	depth := 0          // of parentheses
	for at := 0; at < len(script) && script[at] != ';'; {
		if length := spaceLength(script[at:]); length > 0 {
			at += length
			continue
		}
		length := tokenLength(script[at:])
		token := strings.ToUpper(script[at : at+length])
		if at == 0 {
			statement.keyword = token
		}
		at += length
		statement.Text = script[:at]
		if previous == "FORMAT" && formatName.MatchString(token) {
			if statement.keyword != "INSERT" {
				return statement, errors.New("remove the FORMAT clause, and choose the format with --output")
			}
			if strings.Trim(script[at:], "; \t\r\n") == "" {
				return statement, errNoRows
			}
			statement.Text = script // The rest of the script is the rows, which may contain semicolons.
			return statement, nil
		}
		switch token {
		case "(":
			depth++
		case ")":
			depth--
		}
		statement.unbalanced = statement.unbalanced || depth < 0
		previous = token
	}
	if statement.keyword == "INSERT" && previous == "VALUES" {
		return statement, errNoRows
	}
	return statement, nil
}

// tokenLength returns the length of the first token. A heredoc, which is a string written as $tag$text$tag$, counts as one token.
func tokenLength(sql string) int {
	token := sqlToken.FindString(sql)
	if len(token) > 1 && token[0] == '$' { // a heredoc
		if end := strings.Index(sql[len(token):], token); end >= 0 {
			return end + 2*len(token)
		}
	}
	return len(token)
}

// spaceLength returns the length of the white space or comment that sql begins with, or 0.
func spaceLength(sql string) int {
	if !strings.HasPrefix(sql, "/*") {
		return max(len(sql)-len(strings.TrimLeft(sql, " \t\r\n\ufeff")), len(lineComment.FindString(sql)))
	}
	// In ClickHouse, block comments can be nested.
	for at, depth := 0, 0; at+1 < len(sql); at++ {
		switch sql[at : at+2] {
		case "/*":
			at, depth = at+1, depth+1
		case "*/":
			at, depth = at+1, depth-1
		}
		if depth == 0 {
			return at + 1
		}
	}
	return 0 // An unclosed comment becomes a part of the statement, so that ClickHouse reports it.
}
