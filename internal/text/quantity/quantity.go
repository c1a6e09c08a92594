// Package quantity reads amounts in the notation of Kubernetes, from text that no API server has checked.
package quantity

import (
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// ErrTooLong says that a number or its exponent has more digits than any real amount.
var ErrTooLong = errors.New("no usable quantity")

// Parse is like resource.ParseQuantity. It refuses long numbers, and exponents such as that of 1e-999999999, which take minutes and
// gigabytes to parse or to compare.
func Parse(text string) (resource.Quantity, error) {
	const longestText, longestExponent = 40, 2
	exponent := ""
	if at := strings.LastIndexAny(text, "eE"); at >= 0 {
		exponent = strings.TrimLeft(text[at+1:], "+-")
	}
	if len(text) > longestText || len(exponent) > longestExponent {
		return resource.Quantity{}, fmt.Errorf("%.40q is %w: write one such as 500m or 2Gi", text, ErrTooLong)
	}
	return resource.ParseQuantity(text)
}
