package policy_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/policy"
)

func TestAmountWithoutItsUnitIsRefusedInEveryField(t *testing.T) {
	slips := map[string]string{
		"cpu: 500":     `"500" means 500 cores: did you mean 500m? For that many cores, write 500000m`,
		`cpu: "100"`:   "did you mean 100m?",
		"cpu: 1e3":     "means 1000 cores",
		"memory: 512":  "did you mean 512Mi or 512Gi?",
		"memory: 512m": "did you mean 512Mi?",
	}
	for _, place := range []string{
		"min: {%s}", "max: {%s}", "step: {%s}", "catalogue: [{%s}]", "min_hours: [{%s}]", "teams: {up_to: {min: {%s}}}",
		"groups: {templates: [{name: large, %s}]}",
	} {
		for amount, want := range slips {
			text := "defaults: {" + fmt.Sprintf(place, amount) + "}"
			_, err := policy.Parse("file", []byte(text), "")
			require.ErrorContains(t, err, want, text)
		}
	}
	_, err := policy.Parse("file", []byte("defaults: {startup_boost: {cpu: 500}}"), "")
	assert.ErrorContains(t, err, "did you mean 500m?")
}

func TestManyCoresAreWrittenAndShownAsMillicores(t *testing.T) {
	set, err := policy.Parse("file", []byte("defaults: {min: {cpu: 99.5}, max: {cpu: 128000m}}"), "")
	require.NoError(t, err)
	p := set.ForMain("prod/db", "", nil)
	require.EqualValues(t, 99_500, p.Min.CPUMillis)
	require.EqualValues(t, 128_000, p.Max.CPUMillis)
	require.Contains(t, fileOf(set.ExplainMain("prod/db", "", nil)), "cpu: 128000m")
}
