package csvfile_test

import (
	"bytes"
	"compress/gzip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/input/csvfile"
)

type row struct {
	name   string
	time   int64
	amount float64
}

func read(t *testing.T, content string) ([]row, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file.csv")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	file, err := csvfile.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	table, err := file.Table("name")
	if err != nil {
		return nil, err
	}
	name, time, cores := table.Require("name"), table.Require("time"), table.Require("cpu_cores")
	quantity := &csvfile.Quantity{Units: map[string]float64{"m": 0.001}, Max: 1e6, Remedy: "write cores"}
	var rows []row
	for table.Next() {
		amount, _ := table.Amount(cores, quantity)
		rows = append(rows, row{table.Text(name), table.Time(time), amount})
	}
	return rows, table.Err()
}

const plain = "name,time,cpu_cores\na,1767225600,1.125\nb,1767225600,1234.5\n"

func replace(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(plain) }

func gzipped(content string) string {
	var compressed bytes.Buffer
	writer := gzip.NewWriter(&compressed)
	_, _ = writer.Write([]byte(content))
	_ = writer.Close()
	return compressed.String()
}

func utf16(ascii string) string { return strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }

func variants() []string {
	all := []string{
		plain, gzipped(plain), "\uFEFF" + replace("name", `"name"`), "\xff\xfe" + utf16(replace(",", "\t")),
		replace("\n", "\r\n"), replace("\n", "\r"), replace("\n", ",\n"), replace("\n", "\n,,,\n  \n"),
		replace(",", " , "), replace(",", ";"), "sep=|\n" + replace(",", "|"), replace("1.125", ` "1.125"`),
		"Usage of \"München\"\nExported,today\n\n" + plain, replace("name", "NAME", "cpu_cores", "CPU (cores)"),
		replace(",", ";", ".", ","), replace("1.125", "1125m"), replace("1234.5", "1.2345E+03"), replace("1234.5", `"1,234.5"`),
		replace(",", ";", "1234.5", "1.234,5", ".", ","), replace(",", ";", "1234.5", "1\u00a0234,5", ".", ","),
	}
	for _, time := range []string{
		"1767225600.5", "1767225600000", "1767225600000000", "1767225600000000000", "2026-01-01T00:00:00.000Z", "2026-01-01",
		"2026-01-01 00:00:00", "2026-01-01T05:30:00+05:30", "2025-12-31 19:00:00-05", "2026-01-01 00:00:00 UTC", "01.01.2026 00:00",
	} {
		all = append(all, replace("1767225600", time))
	}
	return all
}

func TestVariantsGiveThePlainResult(t *testing.T) {
	for _, content := range variants() {
		rows, err := read(t, content)
		require.NoError(t, err, content)
		require.Equal(t, []row{{"a", 1767225600, 1.125}, {"b", 1767225600, 1234.5}}, rows, content)
	}
}

func TestErrorsNameTheCause(t *testing.T) {
	for _, test := range []struct{ content, want string }{
		{"", "the file is empty"},
		{"PK\x03\x04\xff", "spreadsheet"},
		{replace("b,", "M\xfcnchen,"), "file.csv:3: the line is not UTF-8: save it as UTF-8"},
		{gzipped(replace("b,", "M\xfcnchen,")), "file.csv:3: the line is not UTF-8"},
		{"\uFEFF" + replace("b,", "\"b\nM\xfcnchen\","), "file.csv:4: the line is not UTF-8"},
		{replace("b,", "M\xfcnchen,", "\n", "\r"), "file.csv:3: the line is not UTF-8"},
		{replace("name", "name\xa0"), "file.csv:1: the line is not UTF-8"},
		{"Usage\nin M\xfcnchen\n" + plain, "file.csv:2: the line is not UTF-8"},
		{plain + "M\xc3", "file.csv:4: the line is not UTF-8"},
		{strings.Repeat(plain, 100_000) + "M\xfcnchen,1767225600,1\n", "file.csv:300001: the line is not UTF-8"},
		{utf16(plain), "UTF-16"},
		{replace(",", " "), `not with "name time cpu_cores"`},
		{replace("time", "time,Time"), "two columns are named time"},
		{replace(".", ","), "file.csv:2: wrong number of fields"},
		{replace(",1.125", ""), "file.csv:2: wrong number of fields"},
		{replace("a,", `"a,`), "file.csv:2: extraneous or missing"},
		{replace("1.125", `"1,125"`), `file.csv:2:14: cpu_cores: "1,125" is wrong: the comma may mark decimals or thousands`},
		{replace("1234.5", `"1234,5"`), "mixes decimal points and decimal commas"},
		{replace("1.125", "12%"), "write cores"},
		{replace("1.125", "Inf"), "write cores"},
		{replace("1767225600", "01/02/2026 00:00"), "write a Unix time or a date"},
		{replace("1767225600", "2026-01-01 00:00:00 CST"), "write a Unix time or a date"},
		{replace("1767225600", "202601010000"), "write a Unix time or a date"},
		{gzipped(plain)[:30], "truncated"},
		{strings.Repeat("\x00", 5<<20), "limit of 4 MiB"},
		{plain + `"` + strings.Repeat(plain, 100_000), "file.csv:4: the row is longer than the limit of 4 MiB"},
		{gzipped(plain + strings.Repeat(strings.Repeat("a", 1000)+",1,1\n", 20_000)), "limit of 100 times its size"},
	} {
		_, err := read(t, test.content)
		require.ErrorContains(t, err, test.want)
	}
}

func FuzzTable(f *testing.F) {
	for _, content := range variants() {
		f.Add(content)
	}
	f.Fuzz(func(t *testing.T, content string) {
		rows, err := read(t, content)
		if err != nil {
			require.ErrorContains(t, err, "file.csv")
			return
		}
		for _, row := range rows {
			require.True(t, row.time > 0 && row.time < 1e10 && row.amount >= 0 && row.amount <= 1e6, row)
		}
	})
}
