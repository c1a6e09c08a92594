package policy

import (
	"reflect"

	"github.com/tidemark-project/tidemark/recommender"
)

// Profile returns the rule of a profile such as "lean", or nil if there is none of that name. A rule is a method of computing sizes from
// usage, and a profile is a rule with preset parameters, which a policy file can choose by name.
func Profile(name string) recommender.Rule {
	for _, profile := range profiles {
		if profile.name == name {
			return profile.rule
		}
	}
	return nil
}

// ProfileOf returns the name of the profile that equals a rule, or "" if the rule has parameters of its own.
func ProfileOf(rule recommender.Rule) string {
	for _, profile := range profiles {
		if reflect.DeepEqual(profile.rule, rule) {
			return profile.name
		}
	}
	return ""
}
