package scope

import "strings"

// Tenants returns the names of the tenants, or none for the unrestricted scope.
func (s *Scope) Tenants() (tenants []string) {
	if s == nil {
		return nil
	}
	for _, prefix := range s.prefixes {
		tenants = append(tenants, strings.TrimSuffix(prefix, "/"))
	}
	return tenants
}
