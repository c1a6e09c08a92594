package policy

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file reads the amounts that people type: in a policy file, in an annotation or in a flag.

// unlikelyCPUMillis is 100 cores. Whoever writes that many cores or more has probably forgotten the m of millicores.
const unlikelyCPUMillis = 100_000

// ParseCPU reads an amount of CPU, and returns millicores. It refuses 100 cores or more unless they are written as millicores, since
// whoever writes 500 nearly always means 500m.
func ParseCPU(text string) (int64, error) { return parseCPU(text, 0) }

// parseCPU is like ParseCPU, but also accepts 100 cores or more, up to allowedMillis. The caller passes a maximum that a policy spells out.
func parseCPU(text string, allowedMillis int64) (int64, error) {
	amount, err := size.ParseCPU(text)
	switch {
	case err != nil:
		return 0, fmt.Errorf(`%.40q is no amount of CPU: write millicores such as 500m, or cores such as "2"`, text)
	case amount < unlikelyCPUMillis, amount <= allowedMillis, strings.HasSuffix(text, "m"):
		return amount, nil
	default:
		return 0, fmt.Errorf("%q means %d cores: did you mean %[2]dm? For that many cores, write %s", text, amount/1000, FormatCPU(amount))
	}
}

// FormatCPU prints millicores so that ParseCPU reads them.
func FormatCPU(millis int64) string {
	if millis >= unlikelyCPUMillis {
		return fmt.Sprintf("%dm", millis)
	}
	return size.FormatCPU(millis)
}

// ParseMemory reads an amount of memory, and returns bytes. Its error suggests the unit that is missing or misspelled.
func ParseMemory(text string) (int64, error) {
	amount, err := size.ParseMemory(text)
	if err == nil {
		return amount, nil
	}
	remedy := "write one such as 512Mi or 2Gi"
	switch number, unit := cutUnit(text); {
	case number == "", errors.Is(err, size.ErrTooLarge): // No other unit would help, so the general remedy stays.
	case errors.Is(err, size.ErrTooFine) && strings.HasSuffix(unit, "i"): // such as 1.1Gi
		return 0, fmt.Errorf("%q is no whole number of bytes: write it without a fraction, such as 1200Mi", text)
	case errors.Is(err, size.ErrNoUnit) && strings.HasSuffix(unit, "i"): // such as 0.5Mi
		remedy = "write at least 1Mi"
	case unit == "":
		remedy = fmt.Sprintf("did you mean %sMi or %[1]sGi?", number)
	case strings.ContainsAny(unit[:1], "mMgG"): // such as 512mb or 2GB
		remedy = fmt.Sprintf("did you mean %s%si?", number, strings.ToUpper(unit[:1]))
	}
	return 0, fmt.Errorf("%.40q is no amount of memory: %s", text, remedy)
}

func cutUnit(text string) (number, unit string) {
	unit = strings.TrimLeft(text, "0123456789.")
	return strings.TrimSuffix(text, unit), strings.TrimSpace(unit)
}
