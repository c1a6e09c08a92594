package worker

import (
	"maps"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file computes the limits of the Brake, which bounds how many services are scaled down within an hour. A budget is such a limit for a
// set of services, and a place is one service that counts against it. With a share of 5 %, a tenant of 1,000 services has 50 places.
//
// A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. The fleet is all services.

// minPlaces is how many services a budget allows within an hour, however few it covers.
const minPlaces = 10

// The names of the budgets that are no tenant's. No tenant has a slash in its name.
const (
	fleetBudget = "/fleet"
	// smallTenantsBudget is shared by the tenants whose share comes to fewer than minPlaces. Each of them also has its own budget of
	// minPlaces. Without the shared budget, a hundred tiny tenants could together take all the places of the fleet, most of which are due
	// to the services of a large tenant.
	smallTenantsBudget = "/small"
)

// budgets limits changes to a share of the services of the fleet, of each tenant, and of the small tenants together.
type budgets struct {
	share    float64
	services map[string]int // how many services each budget covers; a tenant's budget has the tenant's name
}

// newBudgets returns the budgets for the services for which counts returns true.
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

// short returns the narrowest budget of a service that has fewer than needed places left, and whether there is one.
func (b budgets) short(used map[string]int, service string, needed int) (budget string, ok bool) {
	for _, budget := range b.of(service) {
		if b.capacity(budget)-used[budget] < needed {
			return budget, true
		}
	}
	return "", false
}
