package search

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file sorts and pages the results of a search for services, each of which is one container of a workload. A service's Attention says
// why a person should look at it, such as for a crash loop. Lower values are more serious, and 0 means no cause. OpenAttention ignores an
// OOM kill once the service has been given enough memory.

const (
	byName      = tidemarkv1.ServiceOrder_SERVICE_ORDER_NAME
	byAttention = tidemarkv1.ServiceOrder_SERVICE_ORDER_ATTENTION
	byPriority  = tidemarkv1.ServiceOrder_SERVICE_ORDER_PRIORITY
	byChange    = tidemarkv1.ServiceOrder_SERVICE_ORDER_CHANGED

	lastAttention = tidemarkv1.Attention_ATTENTION_MISCONFIGURED // the highest value, which is the least serious
)

// order sorts the results of a search by a key, the largest first, and then by name. A page token holds the key and the name of the last
// row, so it stays valid when that row or others come and go, and on another server.
type order struct {
	by      tidemarkv1.ServiceOrder
	reverse bool
	prices  savings.Prices
	now     time.Time
}

type row struct {
	*summary.Summary
	key float64
}

func (o *order) key(s *summary.Summary) float64 {
	switch o.by {
	case byAttention:
		// Sort by the attention, with none last, and then by the time of the latest OOM kill, which OutOfMemory has in milliseconds. One
		// step of attention outweighs any such time.
		const step = 1 << 44
		return float64(s.OutOfMemory - step*int64(cmp.Or(s.OpenAttention(o.now), lastAttention+1)))
	case tidemarkv1.ServiceOrder_SERVICE_ORDER_CPU:
		return float64(s.Current.CPUMillis)
	case tidemarkv1.ServiceOrder_SERVICE_ORDER_MEMORY:
		return float64(s.Current.MemoryBytes)
	case tidemarkv1.ServiceOrder_SERVICE_ORDER_REPLICAS:
		return float64(s.Current.Replicas)
	case tidemarkv1.ServiceOrder_SERVICE_ORDER_SAVINGS:
		return o.prices.Weight(s.Totals().Freed())
	case byChange:
		return float64(s.Revision) // A revision grows with each change of a recommendation.
	case byPriority:
		return o.priority(s)
	default:
		return 0
	}
}

// priority returns the key for the order by priority. Services that need attention come first, then those that suffer from too small a
// size, then others that should grow, and then the rest. Within each of these classes, the change with the highest price comes first.
func (o *order) priority(s *summary.Summary) float64 {
	class := o.classOf(s)
	weight := o.prices.Weight(s.Totals().Changed())
	return weight/(weight+1000) - float64(class) // The fraction grows with the weight but stays below 1, so the class decides first.
}

func (o *order) classOf(s *summary.Summary) int {
	switch attention := s.OpenAttention(o.now); {
	case attention != tidemarkv1.Attention_ATTENTION_UNSPECIFIED:
		return int(attention)
	case s.IsAtRisk():
		return int(lastAttention) + 1
	case s.Direction() == tidemarkv1.Direction_DIRECTION_UP:
		return int(lastAttention) + 2
	default:
		return int(lastAttention) + 3
	}
}

func (o *order) compare(a, b row) int {
	if o.reverse {
		a, b = b, a
	}
	if a.key != b.key {
		return cmp.Compare(b.key, a.key)
	}
	return strings.Compare(a.Service, b.Service)
}

// rowsAfter returns the rows that follow a page token, unsorted. sidecars has the services that are shown within the row of their pod's
// main container, by the name of that row.
func (o *order) rowsAfter(token string, services []*summary.Summary, sidecars map[string][]*summary.Summary) ([]row, error) {
	last, ok := o.parseToken(token)
	if token != "" && !ok {
		return nil, api.FieldError("page_token", "is not the next_page_token of a search in this order: leave it out to get the first page")
	}
	rows := make([]row, 0, len(services))
	for _, service := range services {
		r := row{service, o.key(service)}
		// A row takes the highest key of its sidecars. Otherwise a healthy main container would hide a sidecar's crash loop.
		if o.by == byAttention || o.by == byChange || o.by == byPriority {
			for _, sidecar := range sidecars[service.Service] {
				r.key = max(r.key, o.key(sidecar))
			}
		}
		if token == "" || o.compare(r, last) > 0 {
			rows = append(rows, r)
		}
	}
	return rows, nil
}

func (o *order) token(last row) string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, "%d %t %g %s", o.by, o.reverse, last.key, last.Service))
}

func (o *order) parseToken(token string) (last row, ok bool) {
	text, err := base64.RawURLEncoding.DecodeString(token)
	fields := strings.SplitN(string(text), " ", 4)
	if err != nil || len(fields) < 4 {
		return row{}, false
	}
	key, err := strconv.ParseFloat(fields[2], 64)
	last = row{&summary.Summary{Service: fields[3]}, key}
	return last, err == nil && o.token(last) == token // The comparison rejects a token from another order.
}
