package csvfile

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Quantity describes a column of amounts.
type Quantity struct {
	Units  map[string]float64 // the factor of each suffix
	Max    float64
	Remedy string // what to write instead of a wrong value
}

// missing is how exports say that there is no value, in lower case.
var missing = []string{"", "nan", "null", "none", "undefined", "na", "n/a", "#n/a", `\n`, "-"}

// Amount returns the number in a column of the current row, multiplied by the factor of its unit. It returns false if the value is missing.
// If the value is malformed, negative or above q.Max, it also records an error for Table.Err.
func (t *Table) Amount(column int, q *Quantity) (float64, bool) {
	digits, unit := splitUnit(t.Text(column))
	if digits == "" && t.Missing(column) {
		return 0, false
	}
	value, ok := t.number(column, digits)
	if ok && unit != "" {
		var factor float64
		factor, ok = q.Units[unit]
		value *= factor
	}
	if !ok || value < 0 || value > q.Max {
		t.Fail(column, q.Remedy)
		return 0, false
	}
	return value, true
}

// Unit returns what follows the number in a field.
func (t *Table) Unit(column int) string {
	_, unit := splitUnit(t.Text(column))
	return unit
}

// Missing reports whether a field is empty or says that it has no value.
func (t *Table) Missing(column int) bool {
	return slices.Contains(missing, strings.ToLower(t.Text(column)))
}

func splitUnit(text string) (digits, unit string) {
	end := strings.LastIndexFunc(text, func(r rune) bool { return r >= '0' && r <= '9' || r == '.' }) + 1
	return text[:end], strings.TrimSpace(text[end:])
}

var (
	// These match numbers with thousands separators: 1 234,5 or 1'234.5, then 1,234.5, and then 1.234,5.
	groupedBySpaces = regexp.MustCompile(`^[1-9]\d{0,2}([\pZ'’]\d{3})+([.,]\d+)?$`)
	groupedByCommas = regexp.MustCompile(`^[1-9]\d{0,2}(,\d{3})+(\.\d+)?$`)
	groupedByPoints = regexp.MustCompile(`^[1-9]\d{0,2}(\.\d{3})+(,\d+)?$`)
	groupingSpace   = regexp.MustCompile(`[\pZ'’]`)
)

// number reads a number with a decimal point or comma, and any thousands separator. All numbers of a file must use the same decimal mark,
// because only the other numbers can show whether 1,234 is about one or about a thousand.
func (t *Table) number(column int, text string) (float64, bool) {
	if value, err := strconv.ParseFloat(text, 64); err == nil {
		if t.decimalMark != '.' && strings.Contains(text, ".") {
			t.setDecimalMark(column, '.')
		}
		return value, true
	}
	switch {
	case groupedBySpaces.MatchString(text):
		return t.number(column, groupingSpace.ReplaceAllString(text, ""))
	case groupedByCommas.MatchString(text) && len(text) <= len("999,999") && !strings.Contains(text, "."):
		// A number such as 1,234 is read as a decimal for now. Table.Next reports this error after the last row, unless another number has
		// shown that the file uses decimal commas.
		if t.ambiguous == nil {
			t.ambiguous = t.fieldError(column, "the comma may mark decimals or thousands: write a decimal point and no thousands separator")
		}
	case groupedByCommas.MatchString(text):
		t.setDecimalMark(column, '.')
		text = strings.ReplaceAll(text, ",", "")
	case groupedByPoints.MatchString(text):
		t.setDecimalMark(column, ',')
		text = strings.ReplaceAll(text, ".", "")
	case strings.Count(text, ",") == 1 && !strings.ContainsAny(text, " :."):
		t.setDecimalMark(column, ',')
	}
	value, err := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64)
	return value, err == nil
}

func (t *Table) setDecimalMark(column int, mark byte) {
	if t.decimalMark != 0 && t.decimalMark != mark {
		t.Fail(column, "the file mixes decimal points and decimal commas: use one of them, and no thousands separator")
	}
	t.decimalMark = mark
}

// timeLayouts leaves out 01/02/2006, where day and month cannot be told apart, and names of zones, which are not unique.
var timeLayouts = func() []string {
	layouts := []string{time.DateOnly}
	for _, date := range []string{"2006-01-02T", "2006-01-02 ", "2006/1/2 ", "2.1.2006 "} {
		for _, zone := range []string{"Z07:00", "", "Z0700", "Z07", " Z07:00", " Z0700", " UTC", " +0000 UTC"} {
			layouts = append(layouts, date+"15:04:05"+zone, date+"15:04"+zone)
		}
	}
	return layouts
}()

// Time returns a field in seconds since 1970. It reads Unix times, and dates, which are in UTC unless they have an offset.
func (t *Table) Time(column int) int64 {
	text := t.Text(column)
	if strings.Contains(text, ":") || strings.Contains(text, "-") {
		if date, ok := t.date(text); ok && date.Unix() >= 1 && date.Unix() < maxUnixSeconds {
			return date.Unix()
		}
	} else if number, ok := t.number(column, text); ok {
		if number != math.Trunc(number) && number > firstSerialDate && number < lastSerialDate {
			t.Fail(column, "this is a spreadsheet's serial date: format the column as dates such as 2026-01-31 14:00:00")
			return 0
		}
		if seconds, ok := UnixSeconds(number); ok {
			return seconds
		}
	}
	t.Fail(column, "write a Unix time or a date such as 2026-01-31T14:00:00Z, within the limit of the years 1970 to 2286")
	return 0
}

// date parses a text with any of timeLayouts. It begins with the layout that worked last, since a file usually has only one.
func (t *Table) date(text string) (time.Time, bool) {
	for range timeLayouts {
		if date, err := time.Parse(timeLayouts[t.timeLayout], text); err == nil {
			return date, true
		}
		t.timeLayout = (t.timeLayout + 1) % len(timeLayouts)
	}
	return time.Time{}, false
}

const (
	maxUnixSeconds = 1e10

	// Spreadsheets count days from 1900, with the time as a fraction. These are the years 2000 and 2100.
	firstSerialDate, lastSerialDate = 36526, 73051
)

// UnixSeconds converts a Unix time of up to 10 digits (seconds), or of 13, 16 or 19 (milli-, micro- or nanoseconds).
// Other lengths are something else, such as 202601311400.
func UnixSeconds(number float64) (int64, bool) {
	for _, perSecond := range []float64{1e3, 1e6, 1e9} {
		if seconds := number / perSecond; seconds >= 1e9 && seconds < maxUnixSeconds {
			return int64(seconds), true
		}
	}
	return int64(number), number >= 1 && number < maxUnixSeconds
}
