package sizing_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

func amount(request, limit int64) sizing.Amount { return sizing.Amount{Request: request, Limit: limit} }

func TestLimitFollowsItsRequest(t *testing.T) {
	for name, test := range map[string]struct{ has, target, resized, moved sizing.Amount }{
		"without a target":           {amount(100, 200), amount(0, 0), amount(100, 200), amount(100, 200)},
		"both are given":             {amount(100, 200), amount(150, 400), amount(150, 400), amount(150, 400)},
		"it keeps its ratio":         {amount(100, 250), amount(101, 0), amount(101, 253), amount(101, 253)},
		"none is added":              {amount(100, 0), amount(200, 400), amount(200, 0), amount(200, 0)},
		"only the limit changes":     {amount(100, 200), amount(100, 400), amount(100, 200), amount(100, 400)},
		"it falls with its request":  {amount(100, 200), amount(50, 80), amount(50, 80), amount(50, 80)},
		"a raise has a lower limit":  {amount(100, 400), amount(150, 200), amount(150, 400), amount(150, 200)},
		"there was no request to it": {amount(0, 200), amount(300, 0), amount(300, 300), amount(300, 300)},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, test.resized, test.has.Resized(test.target))
			require.Equal(t, test.moved, test.has.MovedTo(test.target))
		})
	}
}
