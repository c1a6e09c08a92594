package quantity_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/text/quantity"
)

func FuzzParse(f *testing.F) {
	for _, text := range []string{"500m", "2Gi", "1E", "1e99", "1e-999999999"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parsed, err := quantity.Parse(text)
		if err == nil {
			require.Zero(t, parsed.Cmp(resource.MustParse(text)))
			require.Less(t, len(parsed.AsDec().String()), 200)
		}
	})
}
