package policy

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Each type here is a flag.Value for a single value of the policy file. An error of Set says what is wrong and what would be right.

type cpu int64

func (c *cpu) Set(text string) error { return assign(c, text, ParseCPU) }
func (c *cpu) String() string        { return FormatCPU(int64(*c)) }

type memory int64

func (m *memory) Set(text string) error { return assign(m, text, ParseMemory) }
func (m *memory) String() string        { return size.FormatMemory(int64(*m)) }

// memoryPerCore is an amount, or a range such as 1Gi-6.5Gi.
type memoryPerCore struct{ *recommender.Policy }

// amountRange splits a range at its dash. A dash after an e belongs to an exponent, as in 1e-3.
var amountRange = regexp.MustCompile(`^(.*[^eE\s])\s*-\s*(.+)$`)

func (m memoryPerCore) Set(text string) error {
	ends := amountRange.FindStringSubmatch(text)
	if ends == nil {
		m.MemoryPerCoreRange = [2]int64{}
		return (*memory)(&m.MemoryPerCore).Set(text)
	}
	low, err := ParseMemory(ends[1])
	if err != nil {
		return err
	}
	high, err := ParseMemory(ends[2])
	if err != nil {
		return err
	}
	// In a narrower range, rounding CPU or memory up to get the ratio into the range could take the ratio past the other end.
	if low == 0 || high < 2*low {
		return fmt.Errorf("%.40q is no range of memory for each core: write one whose end is at least twice its beginning, such as 1Gi-6.5Gi, or one amount", text)
	}
	m.MemoryPerCore, m.MemoryPerCoreRange = 0, [2]int64{low, high}
	return nil
}

func (m memoryPerCore) String() string {
	if ends := m.MemoryPerCoreRange; ends != [2]int64{} {
		return size.FormatMemory(ends[0]) + "-" + size.FormatMemory(ends[1])
	}
	return size.FormatMemory(m.MemoryPerCore)
}

// nodeLabel is the name of the label of nodes that tells their pools apart. The default, which the file spells as "by-pool", is stored as
// "".
type nodeLabel string

const byPool = "by-pool"

func (l *nodeLabel) Set(text string) error {
	if len(content.IsLabelKey(text)) > 0 {
		return fmt.Errorf("%.40q is not the name of a label: write one such as node.kubernetes.io/instance-type, or by-pool", text)
	}
	if text == byPool {
		text = ""
	}
	*l = nodeLabel(text)
	return nil
}

func (l *nodeLabel) String() string { return cmp.Or(string(*l), byPool) }

// count is a number of replicas.
type count int64

func (c *count) Set(text string) error { return assign(c, text, parseCount) }
func (c *count) String() string        { return strconv.FormatInt(int64(*c), 10) }

func parseCount(text string) (int64, error) {
	value, err := strconv.ParseInt(text, 10, 64)
	if err != nil || value < 0 || value > size.MaxReplicas {
		return 0, fmt.Errorf("%.40q is not a number of replicas: write a whole number such as 3", text)
	}
	return value, nil
}

// share is a percentage; 1 stands for 100%.
type share float64

func (s *share) Set(text string) error { return assign(s, text, parseShare) }
func (s *share) String() string {
	// Round to ten digits, so that 7% is not printed as 7.000000000000001%. People write fewer digits than that.
	const digits = 1e10
	return strconv.FormatFloat(math.Round(float64(*s)*digits)/(digits/100), 'f', -1, 64) + "%"
}

func parseShare(text string) (float64, error) {
	const most = 100 // 10000%
	number, isPercentage := strings.CutSuffix(text, "%")
	// The exponent divides by 100 without the rounding error of a division.
	value, err := strconv.ParseFloat(strings.TrimSpace(number)+"e-2", 64)
	if err != nil || !isPercentage || value < 0 || value > most {
		return 0, fmt.Errorf("%.40q is not a percentage: write one such as 80%%, up to 10000%%", text)
	}
	return value, nil
}

// factor multiplies an amount. A factor of 1 is stored as 0, so that the zero value changes nothing.
type factor float64

func (f *factor) Set(text string) error { return assign(f, text, parseFactor) }
func (f *factor) String() string        { return strconv.FormatFloat(max(1, float64(*f)), 'f', -1, 64) }

func parseFactor(text string) (float64, error) {
	const most = 100
	value, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil || math.IsNaN(value) || value < 1 || value > most:
		return 0, fmt.Errorf("%.40q is not a factor: write a number from 1 to %d, such as 3", text, most)
	case value == 1:
		return 0, nil
	default:
		return value, nil
	}
}

type duration time.Duration

const day = 24 * time.Hour

func (d *duration) Set(text string) error { return assign(d, text, parseDuration) }
func (d *duration) String() string {
	value := time.Duration(*d)
	if value > 0 && value%day == 0 {
		return fmt.Sprintf("%dd", value/day)
	}
	text := value.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

func parseDuration(text string) (time.Duration, error) {
	const mostYears = 20
	value, err := yamlfile.ParseDuration(text)
	if value > mostYears*365*day {
		return 0, fmt.Errorf("%.40q is too long: write at most %dy", text, mostYears)
	}
	return value, err
}

// memoryWindow is how far back the peak of memory is looked for. The default of 8 days is stored as 0, so that a policy that spells it out
// equals one that does not.
type memoryWindow time.Duration

func (w *memoryWindow) String() string {
	return new(duration(cmp.Or(time.Duration(*w), recommender.Window))).String()
}

func (w *memoryWindow) Set(text string) error {
	value, err := parseDuration(text)
	switch {
	case err != nil:
		return err
	case value < recommender.MinMemoryWindow || value > recommender.MaxMemoryWindow || value%recommender.SlotLength != 0:
		return fmt.Errorf("%.40q is not a memory window: write a multiple of 10m, from 3h to 90d", text)
	case value == recommender.Window:
		value = 0
	}
	*w = memoryWindow(value)
	return nil
}

// clock is a time of the day.
type clock time.Duration

func (c *clock) Set(text string) error { return assign(c, text, parseClock) }
func (c *clock) String() string {
	return time.Time{}.Add(time.Duration(*c)).Format(`"15:04"`)
}

func parseClock(text string) (time.Duration, error) {
	if text == "24:00" {
		return 0, nil // Hours whose end is not after their start end on the next day, so this is the same as 00:00.
	}
	value, err := time.Parse("15:04", text)
	if err != nil {
		return 0, fmt.Errorf(`%.40q is not a time of day: write one from "00:00" to "24:00"`, text)
	}
	return time.Duration(value.Hour())*time.Hour + time.Duration(value.Minute())*time.Minute, nil
}

type zone struct{ to **time.Location }

func (z zone) String() string { return (*z.to).String() }
func (z zone) Set(text string) error {
	location, err := yamlfile.ParseZone(text)
	if err != nil {
		return err
	}
	*z.to = location
	return nil
}

// days are days of the week, Sunday first, written as a list of days and ranges: [mon-thu, sat].
type days [7]bool

var dayNames = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

func (d *days) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	*d = days{}
	for _, item := range r.Items(n) {
		first, last, isRange := strings.Cut(strings.ToLower(item.Value), "-")
		if !isRange {
			last = first
		}
		from, to := slices.Index(dayNames, first), slices.Index(dayNames, last)
		if from < 0 || to < 0 {
			r.Failf(item, "%.40q is not a day: write %s, or a range such as mon-fri", item.Value, yamlfile.OneOf(dayNames))
			continue
		}
		d[to] = true
		for i := from; i != to; i = (i + 1) % len(d) { // a range may go over the end of the week
			d[i] = true
		}
	}
}

func (d *days) String() string {
	var names []string
	for i, name := range dayNames {
		if d[i] {
			names = append(names, name)
		}
	}
	return "[" + strings.Join(names, ", ") + "]"
}

// choice is one of a few words.
type choice[T ~string] struct {
	to    *T
	words []T
}

// target returns the variable behind the field, so that one policy's value can be copied to another.
func (c choice[T]) target() any { return c.to }

func (c choice[T]) String() string { return string(*c.to) }
func (c choice[T]) Set(text string) error {
	if !slices.Contains(c.words, T(text)) {
		words := make([]string, len(c.words))
		for i, word := range c.words {
			words[i] = string(word)
		}
		return fmt.Errorf("unknown value %.40q: %s", text, yamlfile.Suggest(text, words))
	}
	*c.to = T(text)
	return nil
}

// name is the name of a policy or of a template.
type name string

var nameSyntax = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

func (n *name) String() string { return strconv.Quote(string(*n)) }
func (n *name) Set(text string) error {
	if !nameSyntax.MatchString(text) {
		return fmt.Errorf("%.40q is not a name: write up to 63 letters, digits, dots, dashes and underscores", text)
	}
	*n = name(text)
	return nil
}

// assign parses a text into a value.
func assign[T, V interface {
	~int64 | ~float64
}](to *T, text string, parse func(string) (V, error)) error {
	value, err := parse(text)
	if err == nil {
		*to = T(value)
	}
	return err
}
