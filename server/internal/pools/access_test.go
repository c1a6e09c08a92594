package pools_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/server/internal/pools"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

func TestTenantReportsOnlyAClusterThatIsAllItsOwn(t *testing.T) {
	s := start(t)
	service := pools.New(s.DB, nil, savings.Prices{}, "")
	write := func(cluster string, namespaces ...string) error {
		tenant, err := scope.New([]string{"eu"}, namespaces)
		require.NoError(t, err)
		_, err = service.WriteNodes(scope.NewContext(t.Context(), tenant), report(cluster, "kubernetes", pool("web", 4, 6)))
		return err
	}
	require.ErrorIs(t, write("eu", "shop"), scope.ErrDenied)
	require.ErrorIs(t, write("us", "*"), scope.ErrDenied)
	require.ErrorIs(t, write("", "*"), scope.ErrDenied)
	require.Empty(t, list(t, s).GetPools())
	require.NoError(t, write("eu", "*"))
	require.Len(t, list(t, s).GetPools(), 1)
}
