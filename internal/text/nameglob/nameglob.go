// Package nameglob matches service names and label values against the patterns of policies, filters and schedules. A service is one
// container of a workload, and is usually named like "prod/db".
//
// Patterns have the syntax of path.Match. The tenant of a service is what precedes the first slash of its name. No wildcard matches
// that slash, but wildcards do match later ones: "eu/*" matches "eu/prod/db". A name without a slash has an empty tenant, so "*/db"
// matches "db". A pattern without a slash applies to every tenant.
package nameglob

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Wildcards are the characters that have a special meaning in a pattern.
const Wildcards = `*?[\`

// Check returns an error if a pattern is malformed. Such a pattern matches nothing.
func Check(pattern string) error {
	if _, err := path.Match(pattern, ""); err != nil {
		return fmt.Errorf(`%.40q is not a glob: close each [ with ], and put \ in front of a literal character`, pattern)
	}
	return nil
}

// CheckService is like Check, but stricter. It is for a pattern of services in a configuration file, where a pattern that matches nothing
// would go unnoticed. So it also rejects the usual mistakes, such as a list or a regular expression.
func CheckService(pattern string) error {
	switch {
	case !strings.Contains(pattern, "/"):
		return fmt.Errorf(`%.40q has no tenant: write tenant/name, such as "prod/orders-*", or "*/orders" for any tenant`, pattern)
	case strings.Contains(pattern, "{"), strings.ContainsAny(pattern, ",;| \n") && strings.Count(pattern, "/") > 1:
		return fmt.Errorf(`%.40q matches no service: for several names write a list, such as ["prod/orders", "prod/users"]`, pattern)
	case strings.Trim(pattern, "/, \t\n\u00a0") != pattern:
		return fmt.Errorf(`%.40q begins or ends with a slash, comma or space: write tenant/name, such as "prod/*"`, pattern)
	case strings.HasPrefix(pattern, "^"), strings.HasPrefix(pattern, "!"), strings.HasSuffix(pattern, "$"), slices.Contains(strings.Split(pattern, "/"), ".*"):
		return fmt.Errorf(`%.40q looks like a regular expression or a negation: write a glob, such as "prod/*"`, pattern)
	}
	return Check(pattern)
}

// Match reports whether a pattern matches the name of a service.
func Match(pattern, service string) bool {
	if !strings.Contains(pattern, "/") {
		pattern = "*/" + pattern
	}
	switch strings.Count(service, "/") {
	case 0:
		return match(pattern, "/"+service)
	case 1:
		return match(pattern, service)
	}
	tenantPattern, namePattern, _ := strings.Cut(pattern, "/")
	tenant, name, _ := strings.Cut(service, "/")
	return match(tenantPattern, tenant) && MatchValue(namePattern, name)
}

// MatchValue reports whether a pattern matches text in which a slash is an ordinary character, such as the value of a label. The wildcards
// of path.Match stop at a slash, so each slash is first replaced with a NUL byte.
func MatchValue(pattern, value string) bool {
	return match(strings.ReplaceAll(pattern, "/", "\x00"), strings.ReplaceAll(value, "/", "\x00"))
}

// Resembles reports whether a pattern may have been meant for a service whose name has another form than the pattern's author expected. For
// example, "prod/*" may be meant for "eu/prod/db" or "prod-db". It is false for all names of the form tenant/name, and for names with as
// many slashes as the pattern.
func Resembles(pattern, service string) bool {
	slashes := strings.Count(service, "/")
	if slashes == 1 || slashes == strings.Count(pattern, "/") {
		return false
	}
	if slashes == 0 { // the tenant is unknown, and may be any part of the name
		return match("*"+path.Base(pattern)+"*", service)
	}
	segments := strings.Split(service, "/")
	for part := range strings.SplitSeq(pattern, "/") {
		if !slices.ContainsFunc(segments, func(segment string) bool { return match(part, segment) }) {
			return false
		}
	}
	return true
}

func match(pattern, text string) bool {
	matched, _ := path.Match(pattern, text)
	return matched
}
