package worker

import (
	"maps"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file computes the limits of the Brake, which bounds how many services are scaled down within an hour. A budget is such a limit for a
// set of services, and a place is one service that counts against it. With a share of 5 %, a tenant of 1,000 services has 50 places.

// minPlaces is how many services a budget allows within an hour, however few it covers.
const minPlaces = 10

// The names of the budgets that are no tenant's. No tenant has a slash in its name.
const (
	fleetBudget = "/fleet"
	// smallTenantsBudget covers the tenants whose share comes to fewer than minPlaces. Each of them still has minPlaces. Without a common
	// budget, many small tenants could use up the places that a large tenant adds to the fleet's budget.
	smallTenantsBudget = "/small"
)

// budgets limits changes to a share of the services of the fleet, of each tenant, and of the small tenants together.
type budgets struct {
	share    float64
	services map[string]int // by budget
}

// newBudgets returns the budgets for those of the services that count.
func newBudgets(share float64, all []*summary.Summary, counts func(*summary.Summary) bool) budgets {
	tenants := map[string]int{}
	for _, service := range all {
		if counts(service) {
			tenants[model.Tenant(service.Service)]++
		}
	}
	b := budgets{share: share, services: maps.Clone(tenants)}
	for tenant, count := range tenants {
		b.services[fleetBudget] += count
		if b.isSmall(tenant) {
			b.services[smallTenantsBudget] += count
		}
	}
	return b
}

func (b budgets) isSmall(tenant string) bool { return b.share*float64(b.services[tenant]) < minPlaces }

func (b budgets) capacity(budget string) int {
	return max(minPlaces, int(b.share*float64(b.services[budget])))
}

// of returns the budgets that a service counts against, the narrowest first.
func (b budgets) of(service string) []string {
	tenant := model.Tenant(service)
	if b.isSmall(tenant) {
		return []string{tenant, smallTenantsBudget, fleetBudget}
	}
	return []string{tenant, fleetBudget}
}

// use counts a service against its budgets.
func (b budgets) use(used map[string]int, service string) {
	for _, budget := range b.of(service) {
		used[budget]++
	}
}

// short returns the narrowest budget of a service that has fewer unused places than free, if there is one.
func (b budgets) short(used map[string]int, service string, free int) (budget string, ok bool) {
	for _, budget := range b.of(service) {
		if b.capacity(budget)-used[budget] < free {
			return budget, true
		}
	}
	return "", false
}
