package yamlfile

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // time zones must be the same on every machine

	"github.com/prometheus/common/model"
)

// Bool is a flag.Value that takes the booleans of YAML 1.1, in any case.
type Bool bool

func (b *Bool) String() string { return strconv.FormatBool(bool(*b)) }

// Set implements flag.Value.
func (b *Bool) Set(text string) error {
	switch strings.ToLower(text) {
	case "true", "yes", "y", "on":
		*b = true
	case "false", "no", "n", "off":
		*b = false
	default:
		return fmt.Errorf("%.40q is not a boolean: write true or false", text)
	}
	return nil
}

// Count is a whole number of 0 or more.
type Count int32

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Count) UnmarshalText(text []byte) error {
	count, err := strconv.ParseUint(string(text), 10, 31)
	if err != nil {
		return fmt.Errorf("%.40q is no count: write a whole number such as 2", text)
	}
	*c = Count(count)
	return nil
}

// Percent is a share from 0 to 1, written as a percentage.
type Percent float64

// UnmarshalText reads a text such as "25%".
func (p *Percent) UnmarshalText(text []byte) error {
	digits, ok := strings.CutSuffix(string(text), "%")
	if percent, err := strconv.ParseFloat(strings.TrimSpace(digits), 64); ok && err == nil && percent >= 0 && percent <= 100 {
		*p = Percent(percent / 100)
		return nil
	}
	return fmt.Errorf("%.40q is no percentage: write one from 0%% to 100%%, such as 25%%", text)
}

// ParseDuration reads a duration of 0 or more in a file or a flag. It takes those of Prometheus ("2w"), of Go ("1.5h") and both ("1d1.5h").
func ParseDuration(text string) (time.Duration, error) {
	// Only Prometheus' parser knows years, weeks and days, and only Go's knows fractions. So each gets its part of the text. A negative sum
	// below is an overflow.
	split := strings.LastIndexAny(text, "ywd") + 1
	days, daysErr := model.ParseDuration(cmp.Or(text[:split], "0"))
	rest, restErr := time.ParseDuration(cmp.Or(text[split:], "0"))
	sum := time.Duration(days) + rest
	if text == "" || daysErr != nil || restErr != nil || rest < 0 || sum < 0 {
		return 0, fmt.Errorf("%.40q is not a duration: write one such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w, y)", text)
	}
	return sum, nil
}

// ParsePositiveDuration is like ParseDuration, but refuses 0.
func ParsePositiveDuration(text string) (time.Duration, error) {
	duration, err := ParseDuration(text)
	if err == nil && duration == 0 {
		return 0, fmt.Errorf("%.40q is too short: write a duration above 0, such as 90s or 10m", text)
	}
	return duration, err
}

// ParseZone reads the name of a time zone.
func ParseZone(text string) (*time.Location, error) {
	location, err := time.LoadLocation(text)
	if err != nil || text == "" || text == "Local" { // "Local" differs from machine to machine.
		return nil, fmt.Errorf("%.40q is not a time zone: write UTC or one such as Europe/Berlin", text)
	}
	return location, nil
}

// Suggest says what to write in place of a word that is not among the known ones.
func Suggest(word string, known []string) string {
	if nearest := Nearest(word, known); nearest != "" {
		return "did you mean " + nearest + "?"
	}
	return "write " + OneOf(known)
}

// Nearest returns the known word of which a word is probably a misspelling, or "".
func Nearest(word string, known []string) string {
	// A misspelling may differ in a third of its letters, and at least in one. least is the distance that a candidate must stay below.
	nearest, least := "", max(len(word)/3, 1)+1
	word = strings.ToLower(word)
	for _, candidate := range known {
		if len(word)-len(candidate) >= least { // The distance is at least the difference in length.
			continue
		}
		if distance := editDistance(word, candidate); distance < least {
			nearest, least = candidate, distance
		}
	}
	return nearest
}

// OneOf joins words as "a, b or c".
func OneOf(words []string) string {
	last := len(words) - 1
	if last == 0 {
		return words[0]
	}
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

// editDistance returns how many letters must be inserted, deleted or replaced to turn one word into the other (Levenshtein).
func editDistance(a, b string) int {
	// After i rounds, row[j] is the distance between a[:i] and b[:j]. diagonal keeps row[j] of the round before.
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replaced := diagonal
			if a[i] != b[j] {
				replaced++
			}
			diagonal = row[j+1]
			row[j+1] = min(replaced, diagonal+1, row[j]+1)
		}
	}
	return row[len(b)]
}
