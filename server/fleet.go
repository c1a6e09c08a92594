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

func (s *Server) fleetService() *search.Service {
	service := &search.Service{State: s.state, History: s.tables, Prices: savings.Prices{Core: s.config.CPUPrice, GiB: s.config.MemoryPrice}}
	if service.Prices != (savings.Prices{}) {
		service.Currency = strings.ToUpper(cmp.Or(s.config.Currency, "USD"))
	}
	return service
}
