package server

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/server/internal/search"
)

// This file checks the prices in the configuration, and passes them to FleetService, which uses them to show costs and savings.

// maxPrice keeps the cost of any fleet finite.
const maxPrice = 1e9

var currencyCode = regexp.MustCompile(`^[A-Za-z]{3}$`)

func (c *Config) validatePrices() error {
	for flag, price := range map[string]float64{"--cpu-price": c.CPUPrice, "--memory-price": c.MemoryPrice} {
		if math.IsNaN(price) || price < 0 || price > maxPrice {
			return fmt.Errorf("%s %v is out of range: write a monthly price from 0 to %.0f, such as 23.50", flag, price, maxPrice)
		}
	}
	if c.Currency != "" && !currencyCode.MatchString(c.Currency) {
		return fmt.Errorf("--currency %.20q is not a currency code: write three letters, such as USD or EUR", c.Currency)
	}
	return nil
}

func (c *Config) prices() savings.Prices { return savings.Prices{Core: c.CPUPrice, GiB: c.MemoryPrice} }

func (c *Config) currency() string { return strings.ToUpper(cmp.Or(c.Currency, "USD")) }

func (s *Server) fleetService() *search.Service {
	service := &search.Service{State: s.state, History: s.tables, Prices: s.config.prices()}
	if service.Prices != (savings.Prices{}) {
		service.Currency = s.config.currency()
	}
	return service
}
