// Package report has what the reports of several commands say alike: amounts, paragraphs and the table of node pools. The
// arithmetic behind them is in the package savings.
package report

import (
	"math"
	"strconv"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// ProvisionalNote explains the tilde in a table.
const ProvisionalNote = "Sizes with ~ are provisional: the service is too new to be scaled down, its usage has gaps, or its memory setting is unknown."

// FormatAmount prints an amount for people: memory has at most two decimals, as in "6.5Gi".
func FormatAmount(resource size.Resource, amount int64) string {
	switch {
	case amount == 0: // not known
		return "-"
	case resource == size.Memory && amount >= 1<<30:
		return strconv.FormatFloat(math.Round(100*float64(amount)/(1<<30))/100, 'f', -1, 64) + "Gi"
	case resource == size.Memory && amount >= 1<<20:
		return strconv.FormatFloat(math.Round(float64(amount)/(1<<20)), 'f', -1, 64) + "Mi"
	default:
		return resource.Format(amount)
	}
}

// FormatLimit prints a limit, "none" if there is none, or a dash if that is not known.
func FormatLimit(resource size.Resource, limits *tidemarkv1.Limits) string {
	amount := model.LimitsFromAPI(limits).Get(resource)
	if limits != nil && amount == 0 {
		return "none"
	}
	return FormatAmount(resource, amount)
}
