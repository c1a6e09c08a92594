package savings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// This file divides the requests of services into three parts: what they use, what the recommended sizes would free, and what stays idle.
// It divides the idle part further by the cause that keeps it, such as a page cache. A group here is the services of one namespace, or
// those with one value of a label. A service is one container of a workload.

// maxGroups is how many groups a breakdown lists. The smaller ones count together as otherGroups.
const maxGroups, otherGroups = 1000, "(others)"

// Account is what a breakdown needs to know of a service. Its amounts are those of all replicas.
type Account struct {
	Service, Group string
	Totals         Totals // its requests, now and as recommended
	Used           Amount // on average
	HasUsage       bool
	Kept           []Kept // the causes of its idle requests, each with the most that it can account for
}

// sum adds up services.
type sum struct {
	name                             string
	services                         int32
	requested, used, freed, notFreed Amount
}

func (s *sum) add(other sum) {
	s.services += other.services
	s.requested, s.used = s.requested.Plus(other.requested), s.used.Plus(other.used)
	s.freed, s.notFreed = s.freed.Plus(other.freed), s.notFreed.Plus(other.notFreed)
}

// split divides the requests of a service into used, freed and idle ones, and then divides the idle ones among their causes. Usage counts
// only as far as the requests that stay cover it.
//
// The causes take their amounts in turn, until nothing is left. First comes what init containers keep reserved, then the account's own
// causes, and last the ordinary headroom above the usage. Codes with the same remedy are merged, so that each cause appears once.
//
// For example, a service requests 10 GiB, is recommended 6, and uses 2. So 4 GiB are freed, and 4 stay idle. If a page cache accounts for
// up to 3 GiB, it gets those, and the last GiB is headroom.
func (a *Account) split() (s sum, parts []Kept) {
	s = sum{services: 1, requested: a.Totals.Current, freed: a.Totals.Freed()}
	staying := s.requested.minus(s.freed)
	s.used = a.Used.atMost(staying)
	s.notFreed = staying.minus(s.used)

	rest := Kept{Code: headroom, Amount: s.notFreed}
	if !a.HasUsage {
		rest.Code = reason.NoData
	}
	left := s.notFreed
	for _, part := range slices.Concat([]Kept{{Code: reason.InitFollows, Amount: a.Totals.Reserved}}, a.Kept, []Kept{rest}) {
		// The first code of a cause stands for all codes with the same remedy.
		part.Code, part.Amount = causeOf(part.Code).codes[0], part.Amount.atMost(left)
		left = left.minus(part.Amount)
		if i := slices.IndexFunc(parts, func(other Kept) bool { return other.Code == part.Code }); i >= 0 {
			parts[i].Amount = parts[i].Amount.Plus(part.Amount)
		} else if part.Amount != (Amount{}) {
			part.NextStep = a.nextStep(part.Code)
			parts = append(parts, part)
		}
	}
	return s, parts
}

// nextStep returns the advice on freeing a cause's requests that is specific to this service, or "" if the general advice applies.
func (a *Account) nextStep(code string) string {
	for _, kept := range a.Kept {
		if kept.Code == code && kept.NextStep != "" {
			return kept.NextStep
		}
	}
	return ""
}

// causeSum adds up what one cause keeps.
type causeSum struct {
	amount   Amount
	services int32
	service  string // the service of which it keeps most
	largest  Kept   // what it keeps of that service
}

// Breakdown divides the requests of services into what they use, what the recommended sizes free, and what stays idle.
type Breakdown struct {
	prices   Prices
	currency string
	all      sum
	groups   map[string]*sum
	causes   map[string]*causeSum
}

// NewBreakdown returns a breakdown without services. The currency is empty without prices.
func NewBreakdown(prices Prices, currency string) *Breakdown {
	return &Breakdown{prices: prices, currency: currency, groups: map[string]*sum{}, causes: map[string]*causeSum{}}
}

// Add counts a service.
func (b *Breakdown) Add(a *Account) {
	own, parts := a.split()
	b.all.add(own)
	if b.groups[a.Group] == nil {
		b.groups[a.Group] = &sum{name: a.Group}
	}
	b.groups[a.Group].add(own)
	for _, part := range parts {
		if b.causes[part.Code] == nil {
			b.causes[part.Code] = &causeSum{service: a.Service, largest: part}
		}
		c := b.causes[part.Code]
		c.amount, c.services = c.amount.Plus(part.Amount), c.services+1
		// Of services with equal amounts, the first by name wins, so that the order of the calls does not matter.
		if cmp.Or(b.compare(part.Amount, c.largest.Amount), cmp.Compare(c.service, a.Service)) > 0 {
			c.service, c.largest = a.Service, part
		}
	}
}

func (b *Breakdown) compare(x, y Amount) int {
	return cmp.Compare(b.prices.Weight(x), b.prices.Weight(y))
}

// ToAPI returns the message for the services that have been added.
func (b *Breakdown) ToAPI() *tidemarkv1.Breakdown {
	message := &tidemarkv1.Breakdown{Sentence: b.sentence(), Total: b.encodeSum(&b.all), Currency: b.currency}
	groups := slices.SortedFunc(maps.Values(b.groups), func(x, y *sum) int {
		return cmp.Or(b.compare(y.requested, x.requested), cmp.Compare(x.name, y.name))
	})
	if len(groups) > maxGroups {
		others := &sum{name: otherGroups}
		for _, group := range groups[maxGroups-1:] {
			others.add(*group)
		}
		groups = append(groups[:maxGroups-1], others)
	}
	for _, group := range groups {
		message.Groups = append(message.Groups, b.encodeSum(group))
	}
	for _, code := range slices.SortedFunc(maps.Keys(b.causes), func(x, y string) int {
		return cmp.Or(b.compare(b.causes[y].amount, b.causes[x].amount), cmp.Compare(x, y))
	}) {
		c, words := b.causes[code], causeOf(code)
		message.Causes = append(message.Causes, &tidemarkv1.IdleCause{
			Code: code, Title: words.title, Idle: b.encodeAmount(c.amount), Services: c.services, LargestService: c.service,
			NextStep: cmp.Or(c.largest.NextStep, words.nextStep),
		})
	}
	return message
}

func (b *Breakdown) encodeSum(s *sum) *tidemarkv1.RequestSum {
	return &tidemarkv1.RequestSum{
		Name: s.name, Services: s.services,
		Requested: b.encodeAmount(s.requested), Used: b.encodeAmount(s.used), Freed: b.encodeAmount(s.freed), NotFreed: b.encodeAmount(s.notFreed),
	}
}

func (b *Breakdown) encodeAmount(a Amount) *tidemarkv1.PricedResources {
	return &tidemarkv1.PricedResources{CpuCores: a.Cores(), MemoryGib: a.GiB(), MonthlyWorth: b.prices.Cost(a)}
}

// sentence compares the requests with the recommended ones. It does not speak of a saving, because the bill falls only when a node goes.
func (b *Breakdown) sentence() string {
	now, then := b.all.requested, b.all.requested.minus(b.all.freed)
	if b.currency == "" {
		return fmt.Sprintf("The services request %s cores and %s GiB, and would request %s cores and %s GiB with the recommended sizes.",
			FormatTotal(now.Cores()), FormatTotal(now.GiB()), FormatTotal(then.Cores()), FormatTotal(then.GiB()))
	}
	return fmt.Sprintf("The requests are worth %s %s a month, and would be worth %s with the recommended sizes.",
		FormatTotal(b.prices.Cost(now)), b.currency, FormatTotal(b.prices.Cost(then)))
}

// FormatTotal prints cores, GiB or their worth, with decimals where they matter.
func FormatTotal(amount float64) string {
	switch {
	case amount <= -0.005:
		return "-" + FormatTotal(-amount)
	case amount < 100:
		return fmt.Sprintf("%.2f", max(amount, 0))
	default:
		return phrase.Number(int64(amount + 0.5))
	}
}
