package external

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// quantity returns a JSON string or number as the text of a Kubernetes quantity, and "0" for a missing value. A recommender often computes
// its numbers, as in 0.30000000000000004, so they are rounded to the given number of decimals. A number that is too small for those
// decimals is left as it is, because 0 would mean that the answer has no such amount.
func quantity(value json.RawMessage, decimals int) string {
	var text string
	if len(value) == 0 || json.Unmarshal(value, &text) == nil {
		if text = strings.TrimSpace(text); text == "" {
			return "0"
		}
		return text
	}
	if number, err := strconv.ParseFloat(string(value), 64); err == nil && number >= math.Pow10(-decimals) {
		return strconv.FormatFloat(number, 'f', decimals, 64)
	}
	return string(value)
}

// parseSize reads the amounts in an outside recommender's answer. Plain numbers are cores and bytes. A missing amount is 0.
func parseSize(cpu, memory, replicas json.RawMessage) (size.Size, error) {
	millis, err := size.ParseCPU(quantity(cpu, 3))
	if err != nil {
		return size.Size{}, fmt.Errorf(`"cpu" in the answer: %w`, err)
	}
	bytes, err := size.ParseMemory(quantity(memory, 0))
	if err != nil {
		return size.Size{}, fmt.Errorf(`"memory" in the answer: %w`, err)
	}
	count, err := strconv.ParseFloat(quantity(replicas, 6), 64) // Six decimals turn 2.9999999999 into 3, but leave 2.5 invalid.
	if err != nil || count != math.Trunc(count) || count < 0 || count > float64(size.MaxReplicas) {
		return size.Size{}, fmt.Errorf("the answer has %.40s replicas: it must be a whole number up to %d", replicas, size.MaxReplicas)
	}
	return size.Size{CPUMillis: millis, MemoryBytes: bytes, Replicas: int64(count)}, nil
}
