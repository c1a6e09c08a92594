// Package report has the parts that the reports of several commands share: amounts, paragraphs, and the tables of requests and node pools.
// The arithmetic behind them is in the package savings. A service in a report is one container of a workload.
package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// ProvisionalNote explains the tilde in a table. It marks a provisional size: an estimate for a service that cannot be scaled down yet.
const ProvisionalNote = "Sizes with ~ are provisional: the service is new, its usage has gaps, its memory setting is unknown, or it may not be restarted."

// UnfreedProvisionalNote is like ProvisionalNote, for a table that is followed by sums of the freed requests.
const UnfreedProvisionalNote = ProvisionalNote + " They do not count as freed."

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

// DescribeUnknownSettings returns a paragraph about the services whose memory is not scaled down because the configured size of their heap
// or cache is unknown. It says how much memory they keep, and how to state that size. It returns "" if there is no such service.
func DescribeUnknownSettings(all []*tidemarkv1.Recommendation) string {
	var (
		services []string
		kept     savings.Amount
	)
	for _, r := range all {
		if model.HasReason(r, reason.SettingUnknown) && r.GetProvisional() != nil {
			services, kept = append(services, r.GetService()), kept.Plus(savings.EstimatedTotals(r).Saved())
		}
	}
	if len(services) == 0 {
		return ""
	}
	return fmt.Sprintf("The memory setting of %s is unknown, which keeps up to %s GiB. State it with the annotation %s, or with "+
		"memory_setting in a policy: none, an amount such as 2Gi, or a share such as 50%%.", phrase.List(services, 3), savings.FormatTotal(kept.GiB()), labelname.MemorySetting)
}

// Namespace returns the namespace of a service's workload. Without one, it returns the part of the service's name before the first slash.
func Namespace(r *tidemarkv1.Recommendation) string {
	return cmp.Or(r.GetWorkload().GetNamespace(), model.Tenant(r.GetService()))
}

// IsInNamespaces reports whether a service is in one of the namespaces. Without any, every service is.
func IsInNamespaces(r *tidemarkv1.Recommendation, namespaces []string) bool {
	return len(namespaces) == 0 || slices.Contains(namespaces, Namespace(r))
}
