package labelname_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestOnlyOurOwnLabelsAreSettingsOfATeam(t *testing.T) {
	for label, want := range map[string]struct{ isSetting, isDerived bool }{
		"mode":                        {},
		"example.com/backup-policy":   {},
		"tidemark.dev/tier":           {},
		"tidemark.dev/mode":           {isSetting: true},
		"tidemark.dev/namespace.mode": {isSetting: true, isDerived: true},
	} {
		_, _, isSetting := labelname.CutTeamSetting(label)
		assert.Equal(t, want.isSetting, isSetting, label)
		assert.Equal(t, want.isDerived, labelname.IsDerived(label), label)
	}
}
