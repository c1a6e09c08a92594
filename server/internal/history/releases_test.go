package history_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/server"
)

// withReleases returns the row of the service orders with some memory and a label of releases.
func withReleases(at time.Time, memory int64, format string, amounts ...any) model.Service {
	row := allocation(at, sized(4000, memory))
	row.Labels = map[string]string{labelname.Releases: fmt.Sprintf(format, amounts...)}
	return row
}

// releaseRaises returns what the history of the service lists, and checks that the list for a pattern has the same.
func (s *stack) releaseRaises() (lines []string) {
	describe := func(raises []*tidemarkv1.ReleaseRaise) (lines []string) {
		for _, raise := range raises {
			lines = append(lines, raise.GetAuthor().String()+": "+raise.GetSentence())
		}
		return lines
	}
	history, err := s.GetHistory(s.t.Context(), &tidemarkv1.GetHistoryRequest{Service: orders})
	require.NoError(s.t, err)
	listed, err := tidemarkv1.NewResizeServiceClient(s.Dial(s.t)).ListResizes(s.t.Context(), &tidemarkv1.ListResizesRequest{})
	require.NoError(s.t, err)
	slices.Reverse(listed.GetReleaseRaises())
	require.Equal(s.t, describe(history.GetReleaseRaises()), describe(listed.GetReleaseRaises()))
	return describe(history.GetReleaseRaises())
}

func TestRaiseThatReachedOnlyACanaryIsListedAlsoAfterTheRollback(t *testing.T) {
	s := start(t, server.Config{})
	s.saveSizes(withReleases(time.Now().Add(-time.Minute), 4*gib, "a,b=%d", 4*gib))
	s.killOrders()
	raised := s.evaluateOrders().GetTargetLimits().GetMemoryBytes()
	s.saveSizes(withReleases(time.Now(), 4*gib, "a,b=%d~0^%d", 4*gib, raised))
	s.saveSizes(withReleases(time.Now().Add(time.Second), 4*gib, "a"))
	s.evaluateOrders()
	require.Equal(t, []string{
		"AUTHOR_TIDEMARK: Raised the memory limit from 4Gi to 4928Mi only for the pods of the release b, because they ran short of memory.",
	}, s.releaseRaises())
}

func TestRaisesOfAReleaseFollowFromItsKillsUnlessAllPodsGotThem(t *testing.T) {
	s := start(t, server.Config{})
	minute := func(n int) time.Time { return time.Now().Add(time.Duration(n-50) * time.Minute) }
	s.saveSizes(
		withReleases(minute(0), 4*gib, "a,b=%d", 4*gib),
		withReleases(minute(1), 4*gib, "a,b=%d~0^%d", 4*gib, 5*gib),
		withReleases(minute(2), 5*gib, "a,b=%d~0^%d", 4*gib, 5*gib), // The other pods get the first raise too.
		withReleases(minute(10), 5*gib, "a,b=%d~0^%d", 8*gib, 16*gib),
		withReleases(minute(20), 5*gib, "a,b=%d~0^%d", 16*gib, 16*gib),
	)
	s.evaluateOrders()
	require.Equal(t, []string{
		"AUTHOR_UNSPECIFIED: Raised the memory limit from 5Gi to 8Gi only for the pods of the release b, because they ran short of memory.",
		"AUTHOR_UNSPECIFIED: Raised the memory limit from 8Gi to 16Gi only for the pods of the release b, because they ran short of memory.",
	}, s.releaseRaises())
}
