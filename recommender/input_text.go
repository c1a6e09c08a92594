package recommender

import (
	"math"
	"strconv"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file formats amounts and times for the messages that explain a decision, so that all rules write them alike.

// Cores formats CPU usage, rounded: "4.1 cores", "40 millicores".
func Cores(millis int64) string {
	return cores(millis, 1)
}

// GiB formats memory usage, rounded: "3.9 GiB", "640 MiB".
func GiB(bytes int64) string {
	return memory(bytes, 1)
}

// Amount formats a request, a limit or a number of replicas: "4.75 cores", "4.5 GiB", "3 replicas".
func Amount(r size.Resource, amount int64) string {
	switch {
	case r == size.CPU:
		return cores(amount, 2)
	case r == size.Memory:
		return memory(amount, 2)
	case amount == 1:
		return "1 replica"
	default:
		return strconv.FormatInt(amount, 10) + " replicas"
	}
}

func cores(millis int64, decimals int) string {
	switch {
	case millis == 1:
		return "1 millicore"
	case millis > 0 && millis < 100: // In cores, these would be rounded beyond recognition.
		return strconv.FormatInt(millis, 10) + " millicores"
	}
	text := number(float64(millis)/1000, decimals)
	if text == "1" {
		return "1 core"
	}
	return text + " cores"
}

func memory(bytes int64, decimals int) string {
	const mebibyte = 1 << 20
	if bytes < 1000*mebibyte {
		return number(float64(bytes)/mebibyte, 0) + " MiB"
	}
	return number(float64(bytes)/(1024*mebibyte), decimals) + " GiB"
}

// number formats a number with at most the given decimals. A number below 1 gets one more.
func number(x float64, decimals int) string {
	if x < 1 {
		decimals++
	}
	unit := math.Pow10(decimals)
	return strconv.FormatFloat(math.Round(x*unit)/unit, 'f', -1, 64)
}

// Date formats a time: "3 May 10:12 UTC".
func Date(t time.Time) string {
	return t.UTC().Format("2 Jan 15:04 UTC")
}

// DescribeWindow formats the length of a window that ends now: "8 days", "36 hours", "40 minutes". If the service's usage begins later than
// the window, it gives only the time since then.
func (h *History) DescribeWindow(window time.Duration) string {
	// Usage comes in slots of ten minutes, so it may begin that much after the window does and still cover it. Window is 8 days.
	precision := SlotLength
	if window > Window { // Of older days, only the daily peaks are known.
		precision = 24 * time.Hour
	}
	if covered := h.Now.Sub(h.firstUsage(h.Now.Add(-window))); covered < window-precision {
		window = max(covered, SlotLength)
	}
	switch {
	case window < 2*time.Hour:
		return number(window.Minutes(), 0) + " minutes"
	case window < 48*time.Hour:
		return number(window.Hours(), 1) + " hours"
	default:
		return number(window.Hours()/24, 1) + " days"
	}
}
