package size

import (
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
)

// The errors of ParseCPU and ParseMemory; each comes wrapped with the text and what would be right.
var (
	// ErrSyntax says that the text is not a quantity.
	ErrSyntax = errors.New("not a quantity")
	// ErrNegative says that the quantity is below zero.
	ErrNegative = errors.New("negative quantity")
	// ErrTooFine says that the quantity is not a whole number of the smallest unit.
	ErrTooFine = errors.New("quantity finer than the smallest unit")
	// ErrTooLarge says that the quantity is beyond MaxCPUMillis or MaxMemoryBytes.
	ErrTooLarge = errors.New("quantity too large")
	// ErrNoUnit says that the memory is less than 1Mi, as when "8" stands for 8Gi.
	ErrNoUnit = errors.New("less than 1Mi")
)

// quantityKind is what differs between a CPU and a memory quantity.
type quantityKind struct {
	name    string
	example string         // of valid input, for errors
	scale   resource.Scale // of the smallest unit
	unit    string         // the smallest unit, in words
	limit   int64          // the largest valid amount
	shown   string         // limit, as errors show it
}

var (
	cpuKind = quantityKind{
		name: "CPU", example: `cores like "2" or "0.5", or millicores like "500m"`,
		scale: resource.Milli, unit: "one millicore (1m)", limit: MaxCPUMillis, shown: "1M cores",
	}
	memoryKind = quantityKind{
		name: "memory", example: `bytes with a unit like "512Mi", "2Gi" or "10G"`,
		scale: 0, unit: "one byte", limit: MaxMemoryBytes, shown: "1Pi",
	}
)

// ParseCPU reads a quantity of CPU ("2", "0.5", "500m") and returns thousandths of a core. Its errors wrap ErrSyntax,
// ErrNegative, ErrTooFine or ErrTooLarge.
func ParseCPU(text string) (int64, error) {
	return cpuKind.parse(text)
}

// ParseMemory reads a quantity of memory ("2Gi", "10G", "1073741824") and returns bytes. Its errors wrap ErrSyntax,
// ErrNegative, ErrTooFine, ErrTooLarge or ErrNoUnit.
func ParseMemory(text string) (int64, error) {
	bytes, err := memoryKind.parse(text)
	if err == nil && bytes > 0 && bytes < 1<<20 {
		return 0, memoryKind.fail(text, ErrNoUnit, "write "+memoryKind.example)
	}
	return bytes, err
}

// parse turns text into a whole number of the kind's smallest unit: millicores or bytes.
func (k quantityKind) parse(text string) (int64, error) {
	parsed, err := quantity.Parse(text)
	if errors.Is(err, quantity.ErrTooLong) {
		return 0, k.fail(text, ErrTooLarge, "write at most "+k.shown)
	}

	if err != nil || !strings.ContainsAny(text, "0123456789") { // Kubernetes reads a bare "Gi" as 0
		return 0, k.fail(text, ErrSyntax, "write "+k.example)
	}

	if parsed.Sign() < 0 {
		return 0, k.fail(text, ErrNegative, "write 0 or more, "+k.example)
	}

	// The comparison comes before the conversion, which wraps around silently.
	if parsed.Cmp(*resource.NewScaledQuantity(k.limit, k.scale)) > 0 {
		return 0, k.fail(text, ErrTooLarge, "write at most "+k.shown)
	}

	amount := parsed.ScaledValue(k.scale)
	// ScaledValue rounds up, so a result that differs from the input shows a fraction of the smallest unit.
	if resource.NewScaledQuantity(amount, k.scale).Cmp(parsed) != 0 {
		return 0, k.fail(text, ErrTooFine, "write a multiple of "+k.unit+k.suffixHint(text))
	}

	return amount, nil
}

// suffixHint points at the usual slip: "m" is a thousandth, so "512m" of memory is half a byte.
func (k quantityKind) suffixHint(text string) string {
	if k.scale == 0 && strings.HasSuffix(text, "m") {
		return `; "m" is a thousandth, mebibytes are "Mi"`
	}

	return ""
}

func (k quantityKind) fail(text string, cause error, remedy string) error {
	return fmt.Errorf("%s %q: %w: %s", k.name, phrase.Shorten(text, 40), cause, remedy)
}
