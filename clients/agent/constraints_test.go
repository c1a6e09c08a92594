package agent_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

func TestConstraintIsNamedDuringTheCoolDownOfThePartThatWasApplied(t *testing.T) {
	refusal := &agent.Error{Err: errors.New("it keeps its CPU"), Outcome: refused, Constraint: "LimitRange floor", RetryAfter: time.Hour}
	step := &agent.Error{Err: errors.New("lowered its memory"), Outcome: deferred, RetryAfter: time.Hour, Remainder: refusal}
	named := []string{"2 LimitRange floor: it keeps its CPU", "3 LimitRange floor: it keeps its CPU"}
	for name, test := range map[string]struct {
		answer  error
		takes   time.Duration
		earlier *tidemarkv1.ScalingReport
		want    []string
	}{
		"after the refusal":     {answer: refusal, want: named},
		"before the last step":  {answer: step, want: named},
		"during the first step": {answer: step, takes: 90 * time.Second, want: named},
		"after a restart": {
			earlier: &tidemarkv1.ScalingReport{Revision: 1, Outcome: refused, Constraint: "LimitRange floor", Message: "it keeps its CPU"}, want: named,
		},
		"not after a whole change": {},
	} {
		t.Run(name, func(t *testing.T) {
			actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
				time.Sleep(test.takes)
				return test.answer
			}}
			s := run(t, actuator, nil, func(_ *testing.T, s *server, _ *agent.Agent) {
				if test.earlier == nil {
					s.recommend(advice("prod/db", 1, 2000, 150))
				}
				for i, code := range []string{reason.CoolDown, reason.CoolDown, reason.Hold, reason.CoolDown} {
					time.Sleep(time.Minute)
					r := advice("prod/db", int64(2+i), 2000, 2000)
					r.Reasons = []*tidemarkv1.Reason{{Code: code}}
					if i == 0 {
						r.ScalingReport = test.earlier
					}
					s.recommend(r)
				}
			})
			var got []string
			for _, report := range s.reports {
				if report.GetRevision() > 1 {
					require.Equal(t, refused, report.GetOutcome())
					got = append(got, fmt.Sprintf("%d %s: %s", report.GetRevision(), report.GetConstraint(), report.GetMessage()))
				}
			}
			require.Equal(t, test.want, got)
		})
	}
}
